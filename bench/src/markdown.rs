//! Tables and figures as the manual shows them.

use crate::figures::{RunSummary, Spread};

/// A table of one column of names and then figures. In `head` and in each row, ` | ` separates the cells.
pub(crate) fn table(head: &str, rows: impl IntoIterator<Item = String>) -> String {
    let rule = "---:|".repeat(head.matches('|').count());
    let rows = rows.into_iter().map(|row| format!("| {row} |\n"));
    std::iter::once(format!("| {head} |\n|---|{rule}\n")).chain(rows).collect()
}

/// A whole number from 10 up, with commas between thousands; below that, two significant digits.
pub(crate) fn figure(value: f64) -> String {
    match value {
        ..0.0995 => format!("{value:.3}"),
        0.0995..0.995 => format!("{value:.2}"),
        0.995..9.95 => format!("{value:.1}"),
        _ => {
            let mut digits = format!("{value:.0}");
            for position in (1..digits.len().saturating_sub(2)).rev().step_by(3) {
                digits.insert(position, ',');
            }
            digits
        }
    }
}

/// The median, with the least and the greatest figure in parentheses.
pub(crate) fn range(spread: Spread) -> String {
    format!("{} ({} to {})", figure(spread.median), figure(spread.min), figure(spread.max))
}

/// Like `range`, with two decimals: for ratios in which a few percent matter.
pub(crate) fn fine_range(spread: Spread) -> String {
    format!("{:.2} ({:.2} to {:.2})", spread.median, spread.min, spread.max)
}

impl RunSummary {
    /// For a table: thousands of operations per second, and the servers' CPU µs for each.
    pub(crate) fn throughput(&self) -> String {
        let (thousands, cpu_us) = (self.ops_per_s.median / 1e3, self.server_cpu_s_per_mop.median);
        format!("{} ({})", figure(thousands), figure(cpu_us))
    }

    /// For a table: p50 and p99 in milliseconds.
    pub(crate) fn latency(&self) -> String {
        format!("{} / {}", figure(self.p50_us.median / 1e3), figure(self.p99_us.median / 1e3))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_rounded_and_grouped() {
        let values = [0.0912, 0.456, 0.996, 2.54, 9.96, 999.4, 999.6, 123_456.0, 1_234_567.0];
        let shown = ["0.091", "0.46", "1.0", "2.5", "10", "999", "1,000", "123,456", "1,234,567"];
        assert_eq!(values.map(figure), shown);
    }

    #[test]
    fn a_table_aligns_its_figures_to_the_right() {
        let table = table("Name | A | B", ["x | 1 | 2".to_owned()]);
        assert_eq!(table, "| Name | A | B |\n|---|---:|---:|\n| x | 1 | 2 |\n");
    }
}

//! Formats lists and sizes for the plan's messages.

use std::fmt::Display;

const SHOWN_ITEMS_MAX: usize = 6;

/// Formats items as a comma-separated list, such as `n1,n2`.
pub(super) fn join(items: impl IntoIterator<Item = impl Display>) -> String {
    join_truncated(items.into_iter().map(|item| item.to_string()), ",")
}

pub(super) fn join_truncated(items: impl Iterator<Item = String>, separator: &str) -> String {
    let items: Vec<_> = items.collect();
    let first = items[..items.len().min(SHOWN_ITEMS_MAX)].join(separator);
    match items.len().saturating_sub(SHOWN_ITEMS_MAX) {
        0 => first,
        others => format!("{first} and {others} more"),
    }
}

/// Formats a size for humans, such as `0.3 MiB`.
pub fn format_mebibytes(bytes: u64) -> String {
    let tenths = bytes.saturating_mul(10).div_ceil(1 << 20);
    format!("{}.{} MiB", tenths / 10, tenths % 10)
}

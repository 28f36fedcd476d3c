//! Draws numbers as a bar chart in ASCII, for `LATENCY GRAPH`.

/// The height of the chart in lines.
const GRAPH_HEIGHT: usize = 4;

/// The characters for the top of a bar, from a barely filled character cell to a full one.
const FILL_CHARS: [u8; 3] = *b"_o#";

const COLUMNS_MAX: usize = 80;

/// Draws a column for each number, with its label written vertically below. The largest number fills its column.
pub(super) fn draw_graph(numbers: &[(u64, String)]) -> String {
    let values = || numbers.iter().map(|(value, _)| *value);
    let (min, max) = (values().min().unwrap_or(0), values().max().unwrap_or(0));
    let bar_height = move |value: u64| scale_to_bar_height(value - min, max - min);
    let chart = numbers.chunks(COLUMNS_MAX).flat_map(|columns| {
        let labels = columns.iter().map(|(_, label)| label.len()).max().unwrap_or(0);
        (0..GRAPH_HEIGHT + 1 + labels).map(move |line| {
            let column = |(value, label): &(u64, String)| match line.checked_sub(GRAPH_HEIGHT) {
                None => cell_char(bar_height(*value), GRAPH_HEIGHT - line - 1),
                Some(0) => b' ',
                Some(at) => label.as_bytes().get(at - 1).copied().unwrap_or(b' '),
            };
            let line: Vec<u8> = columns.iter().map(column).chain(*b"\n").collect();
            String::from_utf8(line).expect("labels are plain")
        })
    });
    chart.collect()
}

/// Scales `height`, out of `max`, to a zero-based fill level. Each line of the chart has three levels.
fn scale_to_bar_height(height: u64, max: u64) -> usize {
    let parts = (GRAPH_HEIGHT * FILL_CHARS.len()) as u128;
    let filled = u128::from(height) * parts / u128::from(max.max(1));
    usize::try_from(filled.min(parts - 1)).expect("few")
}

/// Returns the character of a column with fill level `filled`, `above` lines from the bottom.
fn cell_char(filled: usize, above: usize) -> u8 {
    match filled.checked_sub(above * FILL_CHARS.len()) {
        None => b' ',
        Some(rest) => FILL_CHARS.get(rest).copied().unwrap_or(b'|'),
    }
}

#[cfg(test)]
mod tests {
    use super::draw_graph;

    #[test]
    fn the_maximum_fills_its_column_and_labels_are_below() {
        let numbers = [(101, "1h"), (200, "5m"), (300, "3m"), (400, "12s"), (500, "2s")];
        let numbers = numbers.map(|(value, label)| (value, label.to_owned()));
        let expected = ["    #", "   #|", "  #||", "_#|||", "     ", "15312", "hmm2s", "   s "];
        assert_eq!(draw_graph(&numbers), expected.map(|line| format!("{line}\n")).concat());
        assert_eq!(draw_graph(&[(7, "1s".to_owned())]), " \n \n \n_\n \n1\ns\n");
        assert_eq!(draw_graph(&[]), "");
    }
}

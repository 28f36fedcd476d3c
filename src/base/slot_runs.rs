//! Parses and formats slot ranges, such as `0-99,200`.

use super::collections::ColdSort;
use super::{SLOT_COUNT, runs};

/// An inclusive range of slots.
pub type Run = (u16, u16);

/// Parses a list of slot ranges, such as `0-99,200`, and [merges](merge) them.
///
/// # Errors
/// A message that names the invalid part and the expected format.
pub fn parse(text: &str) -> Result<Vec<Run>, String> {
    text.split(',').map(parse_range).collect::<Result<_, _>>().map(merge)
}

/// Sorts ranges and joins those that overlap, so that a slot costs the same however often it is named.
pub fn merge(mut runs: Vec<Run>) -> Vec<Run> {
    runs.cold_sort();
    runs.dedup_by(|next, kept| {
        let overlaps = next.0 <= kept.1;
        if overlaps {
            kept.1 = kept.1.max(next.1);
        }
        overlaps
    });
    runs
}

fn parse_range(text: &str) -> Result<Run, String> {
    let wrong = || {
        let last = SLOT_COUNT - 1;
        format!("`{text}` is no run of slots: write such as 0-99 or 200, up to {last}")
    };
    let (first, last) = text.trim().split_once('-').unwrap_or((text.trim(), text.trim()));
    let number = |text: &str| text.trim().parse::<u16>().map_err(|_| wrong());
    let (first, last) = (number(first)?, number(last)?);
    if first <= last && last < SLOT_COUNT { Ok((first, last)) } else { Err(wrong()) }
}

/// Formats slot ranges like `0-99,200`, or as `-` if there are none.
pub fn format(runs: &[Run]) -> String {
    if runs.is_empty() { "-".to_owned() } else { runs::format(runs) }
}

/// Returns the total number of slots in `runs`.
pub fn count(runs: &[Run]) -> u32 {
    runs.iter().map(|&(first, last)| u32::from(last - first) + 1).sum()
}

/// Returns the upper half of the slots in `runs`, rounded down. The ranges must be ascending.
pub fn upper_half(runs: &[Run]) -> Vec<Run> {
    let mut wanted = count(runs) / 2;
    let mut half = Vec::new();
    for &(first, last) in runs.iter().rev() {
        if wanted == 0 {
            break;
        }
        let taken = wanted.min(u32::from(last - first) + 1);
        let skipped = u16::try_from(taken - 1).expect("within a run of slots");
        half.push((last - skipped, last));
        wanted -= taken;
    }
    half.reverse();
    half
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slot_ranges_round_trip() {
        let cases = [("0-99,200", vec![(0, 99), (200, 200)]), ("16383", vec![(16_383, 16_383)])];
        for (text, runs) in cases {
            assert_eq!(parse(text), Ok(runs.clone()));
            assert_eq!(format(&runs), text);
        }
        assert_eq!(format(&[]), "-");
        for wrong in ["", "a", "9-1", "0-16384", "1-2-3", "-5", "70000"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_slot_that_is_named_again_is_listed_once() {
        assert_eq!(parse(&vec!["0-16383"; 4_000].join(",")), Ok(vec![(0, 16_383)]));
        assert_eq!(parse("30,5-20,0-9,7,20-21,30"), Ok(vec![(0, 21), (30, 30)]));
    }

    #[test]
    fn upper_half_returns_the_highest_slots() {
        assert_eq!(upper_half(&[(0, 99)]), [(50, 99)]);
        assert_eq!(upper_half(&[(0, 9), (20, 24), (30, 30)]), [(8, 9), (20, 24), (30, 30)]);
        assert_eq!(upper_half(&[(5, 5), (7, 8)]), [(8, 8)]);
        assert!(upper_half(&[(5, 5)]).is_empty() && upper_half(&[]).is_empty());
    }
}

//! Lists and sizes, as the plan says them.

use std::fmt::Display;

/// Items that a sentence names.
const NAMED_MAX: usize = 6;

/// `n1,n2`.
pub(super) fn named(items: impl IntoIterator<Item = impl Display>) -> String {
    listed(items.into_iter().map(|item| item.to_string()), ",")
}

pub(super) fn listed(items: impl Iterator<Item = String>, separator: &str) -> String {
    let items: Vec<_> = items.collect();
    let first = items[..items.len().min(NAMED_MAX)].join(separator);
    match items.len().saturating_sub(NAMED_MAX) {
        0 => first,
        others => format!("{first} and {others} more"),
    }
}

/// Bytes for people: `0.3 MiB`.
pub fn mebibytes(bytes: u64) -> String {
    let tenths = bytes.saturating_mul(10).div_ceil(1 << 20);
    format!("{}.{} MiB", tenths / 10, tenths % 10)
}

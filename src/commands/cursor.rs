//! Parses scan cursors: on gateways for `SCAN`, and in groups for the scans of collections.

use sunstar_base::decimal;

/// Reads a cursor as Redis 7.4 does: a plain integer must not be negative, and any other text goes to C's `strtoull`.
pub fn parse_strict(text: &[u8]) -> Option<u64> {
    decimal::read(text)
        .map_or_else(|| parse_wrapping_u64(text.trim_ascii_start()), |it| it.try_into().ok())
}

/// Parses a cursor as Redis 7.2 does: negative numbers wrap, and an empty cursor is 0.
pub fn parse_lenient(text: &[u8]) -> Option<u64> {
    if text.is_empty() { Some(0) } else { parse_wrapping_u64(text) }
}

fn parse_wrapping_u64(text: &[u8]) -> Option<u64> {
    let text = str::from_utf8(text).ok()?;
    match text.strip_prefix('-') {
        Some(digits) => digits.parse().ok().map(u64::wrapping_neg),
        None => text.parse().ok(),
    }
}

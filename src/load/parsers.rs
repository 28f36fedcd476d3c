//! The load engine's private parsers, for the fuzz targets in `tools/fuzz`.

use std::time::Duration;

use sunstar_base::Slot;

use super::resp::slots::{parse_slots, read_moved};

/// The address of the server that the fuzzed replies are assumed to come from.
const SERVER_ADDRESS: &str = "asked:1";

/// Parses a duration such as `500ms`.
pub fn parse_duration(text: &str) -> Option<Duration> {
    sunstar_cli::seconds::parse_duration(text).ok()
}

/// Parses a reply to `CLUSTER SLOTS` into the first and last slot of each range.
pub fn parse_slot_ranges(reply: &[u8]) -> Option<Vec<(u16, u16)>> {
    Some(parse_slots(reply, SERVER_ADDRESS).ok()?.iter().map(|run| (run.first, run.last)).collect())
}

/// The slot and the server in a `MOVED` error.
pub fn parse_moved(error: &[u8]) -> Option<(Slot, String)> {
    read_moved(error, SERVER_ADDRESS)
}

//! The load engine's private parsers, for the fuzz targets in `tools/fuzz`.

use std::time::Duration;

use sunstar_base::Slot;

use super::resp::slots::{read_moved, read_runs};

/// The server that replies.
const ASKED: &str = "asked:1";

/// A duration such as `500ms`.
pub fn duration(text: &str) -> Option<Duration> {
    sunstar_cli::seconds::duration(text).ok()
}

/// The first and last slot of each run in a reply to `CLUSTER SLOTS`.
pub fn cluster_slots(reply: &[u8]) -> Option<Vec<(u16, u16)>> {
    Some(read_runs(reply, ASKED).ok()?.iter().map(|run| (run.first, run.last)).collect())
}

/// The slot and the server in a `MOVED` error.
pub fn moved(error: &[u8]) -> Option<(Slot, String)> {
    read_moved(error, ASKED)
}

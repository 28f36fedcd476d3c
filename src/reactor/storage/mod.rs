//! The core's log: making entries durable, reading them back, and freeing their memory and segments.

mod disk_full;
mod durable;
pub(crate) mod old_entries;
pub(crate) mod persistence;
mod rewriting;
mod segment_waits;
pub(crate) mod trailing;

use sunstar_base::GroupId;
use sunstar_wal::{BatchNumber, EntryRecord, SegmentId};

/// The segment being freed by copies.
#[derive(Debug)]
pub(crate) struct Rewriting {
    segment: SegmentId,
    /// The batches before this one were read.
    next: BatchNumber,
    /// Whether a read waits or is under way.
    reads: bool,
    /// What was read and is not staged yet.
    found: Vec<(GroupId, EntryRecord)>,
}

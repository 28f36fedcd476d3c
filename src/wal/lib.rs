//! One core's write-ahead log, and the superblock and snapshot formats. Performs no I/O.
//!
//! # The problem
//! All Raft groups of a core share one log, so that an event-loop turn costs one durable write whatever the number of
//! groups. Several writes are in flight, and a power loss keeps any subset of their 512-byte sectors. After it,
//! everything acknowledged must be found again, and what is damaged must be told apart from what was merely never
//! finished.
//!
//! # The model
//! ```text
//! segment 7 (sequence 12)                    segment 2 (sequence 13)
//! ┌────────┬──────────┬─────┬─────┬───────┐  ┌────────┬──────────┬─────┬── ─ ─
//! │ header │ preamble │ 801 │ 802 │ unused│  │ header │ preamble │ 804 │ ...
//! │  salt  │ = b. 800 │     │     │       │  │  salt  │ = b. 803 │     │
//! └────────┴──────────┴─────┴─────┴───────┘  └────────┴──────────┴─────┴── ─ ─
//!               ◀─chain──◀──chain──◀────────────chain─────┘ ◀─chain─┘
//! ```
//! - A *batch* holds the records of one turn: entries, hard states, log resets. Batches are numbered from 1 over the
//!   log's whole life, and each carries the checksum of the header before it (the chain), the number up to which all
//!   batches were durable when it was made (`durable_upto`), and the number of the oldest batch still needed
//!   (`log_start_batch`).
//! - A *segment* is a preallocated file. It begins with a header and a preamble: a batch that repeats the hard state of
//!   every group, so that every older segment can be released as soon as its entries are covered by snapshots. Segments
//!   are released oldest first, and reused.
//! - A group that is written rarely would keep old segments for a few entries: these are written again at the head, as
//!   *copies*. [`Log`] knows where each entry lies, so that those no longer in memory can be read back ([`SegmentReadRange`]),
//!   for a copy or for a follower that is behind.
//! - [`Log`] writes, [`Recovery`] reads. Let W be the highest `durable_upto` found anywhere: a bad batch with a number
//!   up to W is damaged. It is never truncated: recovery continues past it, and reports which groups have lost what
//!   ([`DamagedRange`], [`RecoveredGroup`]). Above W it is a write that never finished, and the log ends before it, unless it
//!   shows that it was finished.
//! - The [`EndMark`] keeps a recent W outside the segments, so that a log cannot lose its end together with all
//!   evidence of that end.
//! - A group that lost data is *in doubt*, which the log records ([`LossRecord`]), until its peers have repaired it:
//!   what is repaired is written at the head, like anything else.
//!
//! A stale batch is never taken for a new one: one of a recycled segment has another salt; one that an earlier process
//! left behind its own unfinished write chains to a batch that no longer exists, and its `restart_count` is lower than
//! that of the batches before it.
//!
//! The byte tables are in `schema/log.md`, `schema/snapshot.md`, `schema/superblock.md` and
//! `schema/map-file.md`.
//!
//! Deliberately absent: files, syncing and repair from peers; the caller stops the process when a write fails.
//!
//! Sources: "Protocol-Aware Recovery for Consensus-Based Storage" (FAST '18) for telling damage from
//! unfinished writes; "Can Applications Recover from fsync Failures?" (ATC '20).

mod batch;
mod batch_chain;
mod builder;
mod config;
mod damage;
mod end_mark;
mod error;
mod field;
mod inspect;
mod locations;
mod log;
mod map_file;
mod payload_budget;
mod pool;
mod read_span;
mod record;
mod recovery;
mod reserve;
mod rewrites;
mod segment;
mod segment_index;
mod snapshot;
mod superblock;
pub mod testing;
mod window;

#[cfg(test)]
mod tests;

pub use builder::{BuildStep, LogBuilder};
pub use config::LogConfig;
pub use damage::DamagedRange;
pub use end_mark::{EndMark, EndMarkFault, EndMarkWrite};
pub use error::LogError;
pub use inspect::{BatchView, LogView, RecordView, SegmentHeaderView, SegmentView};
pub use log::{Log, SegmentWrite};
pub use map_file::{MapFileError, ShardMapFile};
pub use payload_budget::PayloadBudget;
pub use read_span::SegmentReadRange;
pub use record::{EntryRecord, HardStateRecord, LossRecord, ReplicaRecord, SnapshotPosition};
pub use recovery::{LogState, RecoveredGroup, RecoveredLog, Recovery};
pub use reserve::DiskSpaceTracker;
pub use segment_index::GroupPinningOldestSegment;
pub use snapshot::{SnapshotError, SnapshotHeader, SnapshotReader, SnapshotWriter, read_snapshot};
pub use superblock::{Superblock, SuperblockCopyState, SuperblockError};

use std::fmt;

use sunstar_base::limits::PEER_FRAME_BODY_MAX;
use sunstar_base::{ClusterId, CoreId, Incarnation, NodeId};

/// The alignment of every write's offset and length. A block that holds acknowledged bytes is never rewritten.
pub const BLOCK: usize = 4096;

/// The approximate size limit of a batch. A batch with a single record may exceed it.
pub const BATCH_BYTES_MAX: usize = 4 << 20;

/// The minimum segment size in production. It fits the largest entry that a peer can send, plus the per-group state
/// that starts every segment, for 100,000 groups (removed ones count). [`Log`] accepts less, for tests.
pub const SEGMENT_BYTES_MIN: u64 = 2 * PEER_FRAME_BODY_MAX as u64;

/// Identifies the file `segment-<id>.log` of one core's log. Ids are unrelated to the order of segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentId(pub u32);

/// Identifies a log write. Ids increase in the order of issue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub u64);

/// A batch's sequence number, consecutive from 1 over the log's lifetime. Zero precedes the first batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchNumber(pub u64);

impl BatchNumber {
    /// Returns the next batch number.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl fmt::Display for BatchNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "segment-{}", self.0)
    }
}

/// The owner of a log or snapshot. Written into every segment and snapshot, and checked on reading.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogOwner {
    /// The ID of the owner's cluster.
    pub cluster: ClusterId,
    /// The ID of the owning node.
    pub node: NodeId,
    /// Changes whenever the node's data directory is formatted.
    pub incarnation: Incarnation,
    /// The CPU core that writes the log or snapshot.
    pub core: CoreId,
}

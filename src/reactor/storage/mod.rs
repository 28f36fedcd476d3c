//! The core's log: making entries durable, reading them back, and freeing their memory and segments.
//!
//! Owns the log (`persistence`), the core's [`Retention`] and each replica's [`Durable`] indices. Offers to stage and issue
//! writes, to release what waited for them (`durable`), to read entries back (`old_entries`) and to free segments
//! (`rewriting`). `disk_full` says what goes on without room.

pub(crate) mod disk_full;
pub(crate) mod durable;
pub(crate) mod old_entries;
pub(crate) mod persistence;
pub(crate) mod rewriting;
mod segment_waits;
mod trailing;

use sunstar_base::{GroupId, Index};
use sunstar_raft::{self as raft, Raft};
use sunstar_wal::{BatchNumber, EntryRecord, SegmentId};

use self::old_entries::{OldEntries, Wanted};
use self::trailing::Trailing;

/// Applied entries that the core still keeps, in memory or in old segments.
#[derive(Default)]
pub(crate) struct Retention {
    /// Applied entries in memory.
    trailing: Trailing,
    /// Entries being read back from the log.
    old_entries: OldEntries,
    /// The segment being freed by copies.
    rewriting: Option<Rewriting>,
    /// A segment that cannot be read back: only snapshots can free it.
    unreadable: Option<SegmentId>,
}

impl Retention {
    /// Entries of `group` up to `upto` were applied, which take `bytes` of memory.
    pub(crate) fn applied(&mut self, group: GroupId, upto: Index, bytes: u64) {
        self.trailing.applied(group, upto, bytes);
    }

    /// Queues reads of the entries that Raft wants for followers and no longer has in memory.
    pub(crate) fn read_back(&mut self, group: GroupId, output: &mut raft::Output) {
        for raft::EntriesRequest { to, from, .. } in output.entries_wanted.drain(..) {
            self.old_entries.want(Wanted::Entries { group, from, to });
        }
    }

    /// Bytes of applied entries in memory.
    pub(crate) fn applied_bytes(&self) -> u64 {
        self.trailing.bytes()
    }

    /// Reads of the log since start.
    pub(crate) fn reads(&self) -> u64 {
        self.old_entries.count
    }
}

/// How much of one replica's log and state is on the disk.
pub(crate) struct Durable {
    /// The index the newest durable snapshot covers.
    snapshot_index: Index,
    /// Everything up to here is durable here, as entries or in a snapshot. Never falls.
    index: Index,
}

impl Durable {
    /// `raft`: as it was recovered, so that all it has is durable.
    pub(crate) fn new(raft: &Raft) -> Self {
        Self { snapshot_index: raft.applied_index(), index: raft.last_index() }
    }

    pub(crate) fn snapshot_index(&self) -> Index {
        self.snapshot_index
    }

    /// A received snapshot up to `index` has replaced the state.
    pub(crate) fn installed(&mut self, index: Index) {
        self.snapshot_index = index;
    }
}

/// The segment being freed by copies.
#[derive(Debug)]
struct Rewriting {
    segment: SegmentId,
    /// The batches before this one were read.
    next: BatchNumber,
    /// Whether a read waits or is under way.
    reads: bool,
    /// What was read and is not staged yet.
    found: Vec<(GroupId, EntryRecord)>,
}

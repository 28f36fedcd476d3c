//! The core's log, and the applied entries that it still keeps.

pub(crate) mod old_entries;
pub(crate) mod persistence;
mod segment_waits;
pub(crate) mod stall;
mod trailing;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId};
use sunstar_raft::{self as raft, Raft};
use sunstar_wal::{BatchNumber, EntryRecord, LogError, SegmentId};

use self::old_entries::{OldEntries, Wanted};
use self::trailing::Trailing;

/// Applied entries that the core still keeps, in memory or in old segments.
#[derive(Default)]
pub(crate) struct Retention {
    /// Applied entries in memory.
    pub trailing: Trailing,
    /// Entries being read back from the log.
    pub old_entries: OldEntries,
    /// The segment being freed by copies.
    pub rewriting: Option<Rewriting>,
    /// A segment that cannot be read back: only snapshots can free it.
    pub unreadable: Option<SegmentId>,
    /// Instructions that entries have taken since the cost of a replay was last added up.
    pub recent_work: u64,
    /// Whether the volume has room for long logs beside the node's snapshots (`storage::length`); not until that is known.
    pub has_disk_room: bool,
    /// The followers that are catching up, each with the first entry that is kept for it (`storage::laggards`).
    pub laggards: VecMap<(GroupId, NodeId), Index>,
    /// Whether the log has yet to be told of one of those.
    pub has_new_laggard: bool,
    /// The positions of the replicas whose payloads recovery has left on the disk (`storage::loading`).
    pub unloaded: Vec<usize>,
    /// Whether a read of those payloads is in flight.
    pub is_loading: bool,
    /// Why such payloads cannot be read, until the driver is told.
    pub failure: Option<LogError>,
}

impl Retention {
    /// Notes that entries of `group` up to `upto` were applied, which take `bytes` of memory.
    pub(crate) fn applied(&mut self, group: GroupId, upto: Index, bytes: u64) {
        self.trailing.applied(group, upto, bytes);
    }

    /// Queues reads of the entries that Raft wants for followers and no longer has in memory.
    pub(crate) fn read_back(&mut self, group: GroupId, output: &mut raft::Output) {
        for raft::EntriesRequest { to, from, .. } in output.entries_wanted.drain(..) {
            self.old_entries.want(Wanted::Entries { group, from, to });
            if !self.laggards.contains_key(&(group, to)) {
                self.keep_for(group, to, from);
            }
        }
    }

    /// Has the log keep the entries of `group` from `from` on, until the follower `to` has them.
    pub(crate) fn keep_for(&mut self, group: GroupId, to: NodeId, from: Index) {
        self.laggards.insert((group, to), from);
        self.has_new_laggard = true;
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
    /// The last entry that the newest durable snapshot covers.
    pub snapshot_index: Index,
    /// The last entry that is durable here, in the log or in a snapshot. Never falls.
    pub index: Index,
    /// Entries up to this one are not read back for followers (`storage::skipped`). At most
    /// `snapshot_index`.
    pub withheld: Index,
    /// Instructions that entries have taken since the replica's last snapshot began. A restart
    /// would take them again.
    pub replay_work: u64,
}

impl Durable {
    /// The durable positions of a `raft` that was just recovered, so that all it has is durable.
    pub(crate) fn new(raft: &Raft) -> Self {
        Self {
            snapshot_index: raft.applied_index(),
            index: raft.last_index(),
            withheld: Index::ZERO,
            replay_work: 0,
        }
    }

    pub(crate) fn snapshot_index(&self) -> Index {
        self.snapshot_index
    }

    /// Notes that a received snapshot up to `index` has replaced the state.
    pub(crate) fn installed(&mut self, index: Index) {
        (self.snapshot_index, self.replay_work) = (index, 0);
    }
}

/// The segment being freed by copies.
#[derive(Debug)]
pub(crate) struct Rewriting {
    pub segment: SegmentId,
    /// The next batch of the segment to be read.
    pub next: BatchNumber,
    /// Whether a read of the segment waits or is in flight.
    pub reads: bool,
    /// The entries that were read and are not staged yet.
    pub found: Vec<(GroupId, EntryRecord)>,
}

//! The core's log, and the applied entries that it still keeps.

mod entry_cache;
pub(crate) mod old_entries;
pub(crate) mod persistence;
mod segment_waits;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId};
use sunstar_raft::{self as raft, Raft};
use sunstar_wal::{BatchNumber, EntryRecord, LogError, SegmentId};

use self::entry_cache::EntryCache;
use self::old_entries::{LogReadQueue, ReadPurpose};

use crate::state::ReplicaIndex;

/// Applied entries that the core still keeps, in memory or in old segments.
#[derive(Default)]
pub(crate) struct LogRetention {
    /// Applied entries in memory.
    pub cached_entries: EntryCache,
    /// Entries being read back from the log.
    pub log_read_queue: LogReadQueue,
    /// The segment being freed by copying its live entries to the head of the log.
    pub segment_rewrite: Option<SegmentRewrite>,
    /// A log segment that cannot be read. Its entries cannot be copied elsewhere, so only snapshots can free it.
    pub unreadable_segment: Option<SegmentId>,
    /// The instructions spent applying entries since the last check of whether a restart would replay for too long.
    pub instructions_since_check: u64,
    /// Whether the disk has space for long logs as well as snapshots (`storage::size_limit`); false until known.
    pub has_disk_space: bool,
    /// The bytes of a segment that hold no entry, as last measured.
    pub padding_per_segment: u64,
    /// The followers that are catching up, each with the first entry kept for it (`storage::lagging_followers`).
    pub lagging_followers: VecMap<(GroupId, NodeId), Index>,
    /// Whether a lagging follower was added whose entries the log has not yet been told to retain.
    pub has_new_laggard: bool,
    /// The indices of the replicas with log entries whose payloads were not loaded at startup (`storage::loading`).
    pub replicas_with_unloaded_payloads: Vec<ReplicaIndex>,
    /// Whether a read of the payloads that recovery left on disk is in flight.
    pub is_reading_entry_payloads: bool,
    /// The error from reading the payloads that recovery left on disk, until it is reported to the driver.
    pub load_error: Option<LogError>,
}

impl LogRetention {
    /// Queues reads of the entries that Raft wants for followers and no longer has in memory.
    pub(crate) fn queue_reads_for_followers(&mut self, group: GroupId, output: &mut raft::Output) {
        for raft::EntriesRequest { to, from, .. } in output.entries_wanted.drain(..) {
            self.log_read_queue.enqueue(ReadPurpose::FollowerEntries {
                group,
                first_index: from,
                to,
            });
            if !self.lagging_followers.contains_key(&(group, to)) {
                self.retain_for_follower(group, to, from);
            }
        }
    }

    /// Keeps `group`'s log entries from index `from` on from being compacted, until the follower `to` has them.
    pub(crate) fn retain_for_follower(&mut self, group: GroupId, to: NodeId, from: Index) {
        self.lagging_followers.insert((group, to), from);
        self.has_new_laggard = true;
    }
}

/// How much of one replica's log and state is on the disk.
pub(crate) struct DurableProgress {
    /// The last entry that the newest durable snapshot covers.
    pub snapshot_index: Index,
    /// The last entry that is durable here, in the log or in a snapshot. Never falls.
    pub index: Index,
    /// Followers get a snapshot instead of the entries up to this index, because one of them has a command that the
    /// operator told this node to skip (`storage::skipped`). At most `snapshot_index`.
    pub last_unsendable_log_index: Index,
    /// The instructions executed for entries since the replica's last snapshot began, which a restart would repeat.
    pub instructions_since_snapshot: u64,
}

impl DurableProgress {
    /// Starts tracking how much of a replica's log is on disk. `raft` was just recovered, so all of it is.
    pub(crate) fn new(raft: &Raft) -> Self {
        let (snapshot_index, index) = (raft.applied_index(), raft.last_index());
        let last_unsendable_log_index = Index::ZERO;
        Self { snapshot_index, index, last_unsendable_log_index, instructions_since_snapshot: 0 }
    }

    /// Records that a received snapshot up to `index` has replaced the state.
    pub(crate) fn record_install(&mut self, index: Index) {
        (self.snapshot_index, self.instructions_since_snapshot) = (index, 0);
    }
}

/// The state of freeing a segment by copying its live entries to the head of the log.
#[derive(Debug)]
pub(crate) struct SegmentRewrite {
    pub segment: SegmentId,
    /// The next batch of log records to read from the segment that is being freed.
    pub next_log_batch_to_read: BatchNumber,
    /// Whether a read of the segment waits or is in flight.
    pub is_reading: bool,
    /// The entries read from the old segment that are not yet queued for writing at the head of the log.
    pub entries_to_copy: Vec<(GroupId, EntryRecord)>,
}

//! Reads the payloads that recovery has left on the disk (`recovery::summaries`), just before they are applied.
//!
//! The groups of a core share its log. So one read serves them all, and it begins where the group that is furthest
//! behind goes on. The log is then read about once, however many groups it has.

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index};
use sunstar_wal::{EntryRecord, SegmentReadRange};

use crate::convert;
use crate::core::CoreState;
use crate::host::Host;
use crate::replica::Replica;

/// The number of log reads into which a group's read-ahead is divided.
const READS_AHEAD: usize = 4;

/// Starts the next read of payloads left on disk, unless one is in flight or every group's read-ahead is full.
pub(super) fn start_payload_read(host: &mut Host) -> Option<SegmentReadRange> {
    let Host { core, replicas, .. } = host;
    let retention = &mut core.log_retention;
    if retention.replicas_with_unloaded_payloads.is_empty() || retention.is_reading_entry_payloads {
        return None;
    }
    retention.replicas_with_unloaded_payloads.retain(|&i| replicas[i].raft.unloaded().is_some());
    let unloaded = core.log_retention.replicas_with_unloaded_payloads.iter();
    let wanted = unloaded.filter_map(|&i| replicas[i].next_entry_to_load(core));
    let (wanted, bytes_max): (Vec<_>, _) =
        (wanted.collect(), core.config.read_ahead_bytes() / READS_AHEAD);
    let span = core.persistence.log_mut().begin_multi_group_read(&wanted, bytes_max)?;
    core.log_retention.is_reading_entry_payloads = true;
    Some(span)
}

/// Passes the entries that were read back from disk to their groups' Raft instances.
pub(super) fn deliver_loaded_entries(host: &mut Host, records: Vec<(GroupId, EntryRecord)>) {
    host.core.log_retention.is_reading_entry_payloads = false;
    let mut by_group = VecMap::<GroupId, Vec<_>>::new();
    for (group, record) in records {
        by_group.entry(group).or_default().extend(convert::record_to_entry(record));
    }
    for (group, entries) in by_group {
        let Some(i) = host.index_of(group) else { continue };
        let replica = host.schedule_replica(i);
        replica.raft.load(entries, &mut replica.raft_output);
    }
}

impl Replica {
    /// Returns the next entry to load from disk, if it is committed and within the read-ahead limit.
    pub(super) fn next_entry_to_load(&self, core: &CoreState) -> Option<(GroupId, Index)> {
        let (next, applied) = (*self.raft.unloaded()?.start(), self.raft.applied_index());
        // With lanes, count from the last entry that was passed to the merge, which limits its own queue. A quarantined
        // replica may pass none, but must advance its log to be repaired.
        let merged = || self.lanes.last_merged_index(self.group, applied);
        let taken = if self.is_quarantined() { applied } else { merged() };
        let has_room = self.raft.bytes_loaded_after(taken.min(applied))
            <= core.config.read_ahead_bytes()
            && !self.lanes.backpressure().stops_loading;
        (has_room && next <= self.raft.commit_index()).then_some((self.group, next))
    }
}

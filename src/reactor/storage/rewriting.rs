//! Frees the log's segments, oldest first: by a snapshot of the group that needs most of the
//! oldest, or by copying the entries that are still needed if they are few.
//!
//! A core has thousands of groups, and most of them are written rarely. Each needs the segment that its
//! last few entries lie in, until a snapshot covers them. To take a thousand snapshots whenever one busy
//! group has filled a segment would cost far more than the few entries do: they are written again, as
//! copies at the head of the log (`wal`), and the segment is free.
//!
//! ```text
//!   too many segments ─▶ who needs the oldest, for how many bytes?
//!        little, all together: read it from its beginning to its end, copy what is needed
//!        more: a snapshot of the group with most bytes in it, then check again
//! ```
//!
//! Even a few entries may be larger than the state that they led to, if they changed the same keys.
//! Then too there is a snapshot.
//!
//! Copies are staged after all else that the turn stages. An applied entry is copied as read, since
//! it cannot change. Any other is copied only if Raft still has it, so that no copy displaces the
//! entry that replaced it.

use sunstar_base::{GroupId, Time};
use sunstar_wal::{
    BatchNumber, EntryRecord, GroupPinningOldestSegment, LogError, SegmentId, SegmentReadRange,
};

use super::lagging_followers::update_lagging_followers;
use super::replay::snapshot_to_shorten_replay;
use super::size_limit::{data_sized_segment_budget, is_log_too_long};
use super::skipped::snapshot_after_command_skip;
use crate::core::CoreState;
use crate::effects::Effects;
use crate::host::Host;
use crate::memory::shrinking::snapshot_shrunk_state;
use crate::merging::lane_sender::{may_skip_log_to, request_state_snapshot};
use crate::merging::turn::snapshot_to_compact_lanes;
use crate::state::ReplicaIndex;
use crate::state::snapshots::throttle::SnapshotThrottle;
use crate::state::storage::SegmentRewrite;
use crate::state::storage::old_entries::ReadPurpose;

/// A segment is freed by copying its entries only if at most 1/N of it is live, which bounds the overhead.
const REWRITE_THRESHOLD_DIVISOR: u64 = 8;

/// A snapshot's file operations (create, rename, flush) are assumed to cost as much as copying 1/N of a segment.
const SNAPSHOT_FIXED_COST_DIVISOR: u64 = 64;

/// Frees log space: continues or starts a snapshot, and frees the oldest segment if the log has too many.
pub(crate) fn compact_log(host: &mut Host, now: Time, effects: &mut Effects) {
    if host.core.log_retention.has_new_laggard {
        update_lagging_followers(host);
    }
    continue_snapshot_write(host, now, effects);
    if host.core.snapshots.can_start_write(now) {
        write_next_received_snapshot(host, now, effects);
    }
    snapshot_after_command_skip(host, now, effects);
    if host.core.snapshots.can_start_write(now) {
        snapshot_to_compact_lanes(host, effects);
    }
    if host.core.snapshots.can_start_write(now) {
        snapshot_shrunk_state(host, effects);
    }
    if host.core.snapshots.can_start_write(now) {
        snapshot_to_shorten_replay(host, effects);
    }
    let can_make = host.core.snapshots.can_start_write(now);
    let log = host.core.persistence.log();
    let enough = !is_log_too_long(&host.core);
    if host.core.log_retention.segment_rewrite.is_some() {
        continue_segment_rewrite(host);
    } else if let Some(oldest) = log.oldest_needed_segment()
        && can_make
        && !(enough || log.has_staged_entry_copies())
    {
        free_oldest_segment(host, now, oldest, effects);
    }
}

fn continue_snapshot_write(host: &mut Host, now: Time, effects: &mut Effects) {
    let core = &mut host.core;
    // Write the snapshot at full speed if log space or memory runs short, which would block writes. Also hurry if a
    // group that deleted much data is waiting to be snapshotted, as this snapshot may keep that data in memory.
    let is_urgent = core.snapshots.is_chunk_due
        && (data_sized_segment_budget(core) == 0
            || core.is_cow_memory_high()
            || !core.memory.shrunk_groups_to_snapshot.is_empty());
    let (_, logged, _) = core.persistence.write_stats();
    if !core.snapshots.throttle_next_chunk(now, logged, is_urgent) {
        core.snapshots.write_due_chunk(effects);
    }
}

#[cold]
fn free_oldest_segment(host: &mut Host, now: Time, segment: SegmentId, effects: &mut Effects) {
    let mut holders = Vec::new();
    host.core.persistence.log().groups_pinning_oldest(&mut holders);
    if holders.is_empty() {
        return;
    }
    let bytes: u64 = holders.iter().map(|holder| holder.bytes_to_rewrite as u64).sum();
    let little = bytes <= host.core.config.segment_bytes / REWRITE_THRESHOLD_DIVISOR
        && !host.core.persistence.is_disk_reserve_low();
    let readable = host.core.log_retention.unreadable_segment != Some(segment);
    let heaviest = holders.iter().filter_map(|holder| freeable_bytes(host, holder)).max();
    let is_better_covered =
        |(bytes, i): (usize, ReplicaIndex)| bytes as u64 > snapshot_cost(host, i);
    if little && readable && !heaviest.is_some_and(is_better_covered) {
        begin_segment_rewrite(host, segment);
    } else if holders.iter().any(|holder| must_wait_for_replay(host, holder.group)) {
        // Wait until the log is replayed. A snapshot now would free only part of the log, and would keep in memory the
        // old copy of every value that the remaining entries overwrite.
    } else if holders.iter().any(|holder| is_replacing_state(host, holder.group)) {
        // Wait: the snapshot that is being loaded will free the group's entries.
    } else if let Some((_, i)) = heaviest {
        // No snapshot can start in the middle of a long-running command. It starts as soon as the command ends.
        if !host.replicas[i].machine.is_suspended() {
            host.core.start_compaction_snapshot(&mut host.replicas[i], effects);
            let (_, logged_bytes_at_start, _) = host.core.persistence.write_stats();
            host.core
                .snapshots
                .set_throttle(SnapshotThrottle { started_at: now, logged_bytes_at_start });
        }
    } else if holders.iter().any(|holder| compaction_awaits_snapshot(host, now, holder.group)) {
        // Wait: the segment holds entries of a multi-leader group's extra log, which only that group's snapshot can free.
    } else if readable {
        begin_segment_rewrite(host, segment);
    }
}

/// Whether a group is still replaying entries from disk, and log compaction should wait for the replay.
fn must_wait_for_replay(host: &Host, group: GroupId) -> bool {
    host.index_of(group).is_some_and(|i| {
        let (replica, retention) = (&host.replicas[i], &host.core.log_retention);
        let is_replaying = retention.is_reading_entry_payloads
            || replica.has_more_to_apply()
            || replica.next_entry_to_load(&host.core).is_some();
        replica.raft.unloaded().is_some() && (is_replaying || retention.has_disk_space)
    })
}

fn is_replacing_state(host: &Host, group: GroupId) -> bool {
    host.index_of(group).is_some_and(|i| host.replicas[i].awaits_spooled_snapshot())
}

fn begin_segment_rewrite(host: &mut Host, segment: SegmentId) {
    let (next_log_batch_to_read, entries_to_copy) = (BatchNumber::default(), Vec::new());
    host.core.log_retention.segment_rewrite = Some(SegmentRewrite {
        segment,
        next_log_batch_to_read,
        is_reading: false,
        entries_to_copy,
    });
    continue_segment_rewrite(host);
}

/// Returns how many bytes of the oldest log segment a snapshot of `holder` would free, and the replica's index in
/// `host`. Returns `None` if it can take no useful snapshot.
fn freeable_bytes(
    host: &Host,
    holder: &GroupPinningOldestSegment,
) -> Option<(usize, ReplicaIndex)> {
    let i = host.index_of(holder.group)?;
    let replica = &host.replicas[i];
    let frees = if replica.lanes.has_no_state_machine() {
        replica.compact_limit().is_some()
    } else {
        replica.durable.snapshot_index < replica.applied_index_of_lane(holder.group)
            && host.may_snapshot(i)
    };
    frees.then_some((holder.bytes_to_rewrite, i))
}

/// Estimates the cost of snapshotting a replica, in bytes, for comparison with rewriting its log entries instead.
fn snapshot_cost(host: &Host, i: ReplicaIndex) -> u64 {
    host.replicas[i].machine.bytes() + host.core.config.segment_bytes / SNAPSHOT_FIXED_COST_DIVISOR
}

/// Whether an additional Raft log of a multi-leader group cannot be compacted until the group takes a snapshot.
fn compaction_awaits_snapshot(host: &mut Host, now: Time, group: GroupId) -> bool {
    host.index_of(group).is_some_and(|i| request_state_snapshot(host, now, i))
}

/// Continues freeing the oldest segment: appends the entries read from it to the log again, or reads more of them.
#[cold]
fn continue_segment_rewrite(host: &mut Host) {
    // Stop copying when the log's reserve is low, because the rest of it is kept for terms and votes.
    let low = host.core.persistence.is_disk_reserve_low();
    let log = host.core.persistence.log();
    let (oldest, busy) = (log.oldest_needed_segment(), log.has_staged_entry_copies());
    let Some(rewrite) = &mut host.core.log_retention.segment_rewrite else { return };
    let found = std::mem::take(&mut rewrite.entries_to_copy);
    if low || oldest != Some(rewrite.segment) {
        host.core.log_retention.segment_rewrite = None;
    } else if !found.is_empty() {
        for (group, record) in found {
            copy_entry(host, group, record);
        }
    } else if !rewrite.is_reading && !busy {
        rewrite.is_reading = true;
        let read = ReadPurpose::SegmentRewrite(rewrite.next_log_batch_to_read);
        host.core.log_retention.log_read_queue.enqueue(read);
    }
}

fn copy_entry(host: &mut Host, group: GroupId, record: EntryRecord) {
    let Some(i) = host.index_of(group) else { return };
    let (raft, index) = (&host.replicas[i].raft, record.index);
    if index <= raft.applied_index() || raft.term_at(index) == Some(record.term) {
        host.core.persistence.log_mut().stage_entry_copy(group, record);
    }
}

/// Handles the result of reading part of the segment being freed. `None` means that no more of the segment is needed.
/// An unreadable segment must be freed by snapshots.
pub(super) fn handle_rewrite_read(
    core: &mut CoreState,
    read: Option<(&SegmentReadRange, Result<GroupEntries, LogError>)>,
) {
    let Some(rewrite) = &mut core.log_retention.segment_rewrite else { return };
    rewrite.is_reading = false;
    match read {
        Some((span, Ok(found))) if span.segment == rewrite.segment => {
            rewrite.next_log_batch_to_read = span.last_batch().next();
            rewrite.entries_to_copy = found;
        }
        Some((span, Err(error))) => {
            let segment = span.segment;
            tracing::warn!(%segment, %error, "a segment cannot be written again: it is damaged");
            core.log_retention.unreadable_segment = Some(segment);
            core.log_retention.segment_rewrite = None;
        }
        _ => core.log_retention.segment_rewrite = None,
    }
}

/// Starts writing to disk the oldest received snapshot that its replica still needs. An outdated one must be skipped:
/// its file would overwrite a newer snapshot, which the log depends on.
fn write_next_received_snapshot(host: &mut Host, now: Time, effects: &mut Effects) {
    while let Some(install) = host.core.snapshots.pending_installs.pop_front() {
        let snapshot = &install.snapshot;
        let Some(i) = host.index_of(snapshot.group) else {
            host.core.states_to_free.add_machine(install.snapshot.machine);
            continue;
        };
        let replica = &host.replicas[i];
        let wanted = replica.wants_snapshot(snapshot.meta.index);
        let passed = replica.is_snapshot_stale(snapshot.lane_positions.as_ref());
        if wanted && !passed && may_skip_log_to(host, now, i, snapshot.meta.index) {
            return host.core.write_received_snapshot(install, effects);
        }
        host.core.discard_received(install, &mut host.replicas[i]);
    }
}

type GroupEntries = Vec<(GroupId, EntryRecord)>;

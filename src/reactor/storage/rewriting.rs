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
use sunstar_wal::{BatchNumber, EntryRecord, LogError, PinningGroup, ReadSpan, SegmentId};

use super::lagging_followers::update_lagging_followers;
use super::replay::snapshot_for_replay;
use super::size_limit::{is_log_too_long, segment_budget};
use super::skipped::snapshot_skipped_commands;
use crate::core::Core;
use crate::effects::Effects;
use crate::host::Host;
use crate::memory::shrinking::snapshot_shrunk_state;
use crate::merging::lane_sender::{may_skip_log_to, request_state_snapshot};
use crate::merging::turn::snapshot_for_lanes;
use crate::state::snapshots::throttle::SnapshotThrottle;
use crate::state::storage::SegmentRewrite;
use crate::state::storage::old_entries::ReadPurpose;

/// A segment is freed by copying its entries only if at most 1/N of it is live, which bounds the overhead.
const REWRITE_THRESHOLD_DIVISOR: u64 = 8;

/// The divisor N: a snapshot's fixed cost (creating, renaming and flushing files) counts as copying 1/N of a segment.
const SNAPSHOT_COST_DIVISOR: u64 = 64;

/// Frees log space: continues or starts a snapshot, and frees the oldest segment if the log has too many.
pub(crate) fn free_segments(host: &mut Host, now: Time, effects: &mut Effects) {
    if host.core.retention.has_new_laggard {
        update_lagging_followers(host);
    }
    continue_snapshot(host, now, effects);
    if host.core.snapshots.can_start_write(now) {
        write_next_received_snapshot(host, now, effects);
    }
    snapshot_skipped_commands(host, now, effects);
    if host.core.snapshots.can_start_write(now) {
        snapshot_for_lanes(host, effects);
    }
    if host.core.snapshots.can_start_write(now) {
        snapshot_shrunk_state(host, effects);
    }
    if host.core.snapshots.can_start_write(now) {
        snapshot_for_replay(host, effects);
    }
    let can_make = host.core.snapshots.can_start_write(now);
    let log = host.core.persistence.log();
    let enough = !is_log_too_long(&host.core);
    if host.core.retention.segment_rewrite.is_some() {
        continue_rewriting(host);
    } else if let Some(oldest) = log.oldest_segment()
        && can_make
        && !(enough || log.has_staged_copies())
    {
        free_segment(host, now, oldest, effects);
    }
}

fn continue_snapshot(host: &mut Host, now: Time, effects: &mut Effects) {
    let core = &mut host.core;
    // Write the snapshot at full speed if log space or memory runs short, which would block writes. Also do so if a
    // state that has shrunk awaits its own snapshot, because this snapshot may retain its deleted keys.
    let is_urgent = core.snapshots.is_chunk_due
        && (segment_budget(core) == 0
            || core.has_image_pressure()
            || !core.memory.shrunk_groups.is_empty());
    let (_, logged, _) = core.persistence.write_stats();
    if !core.snapshots.throttle_next_chunk(now, logged, is_urgent) {
        core.snapshots.write_due_chunk(effects);
    }
}

fn free_segment(host: &mut Host, now: Time, segment: SegmentId, effects: &mut Effects) {
    let mut holders = Vec::new();
    host.core.persistence.log().groups_pinning_oldest(&mut holders);
    if holders.is_empty() {
        return;
    }
    let bytes: u64 = holders.iter().map(|holder| holder.entry_bytes as u64).sum();
    let little = bytes <= host.core.config.segment_bytes / REWRITE_THRESHOLD_DIVISOR
        && !host.core.persistence.is_reserve_low();
    let readable = host.core.retention.unreadable_segment != Some(segment);
    let heaviest = holders.iter().filter_map(|holder| freeable_bytes(host, holder)).max();
    let is_better_covered = |(bytes, i): (usize, usize)| bytes as u64 > snapshot_cost(host, i);
    if little && readable && !heaviest.is_some_and(is_better_covered) {
        begin_rewriting(host, segment);
    } else if holders.iter().any(|holder| must_wait_for_replay(host, holder.group)) {
        // Wait: a snapshot during a replay would free only part of the log, and retain every value that the rest
        // overwrites.
    } else if let Some((_, i)) = heaviest {
        // A suspended replica gets its snapshot as soon as its long-running command ends.
        if !host.replicas[i].machine.is_suspended() {
            host.core.start_compaction(&mut host.replicas[i], effects);
            let (_, logged_bytes, _) = host.core.persistence.write_stats();
            host.core.snapshots.set_throttle(SnapshotThrottle { started_at: now, logged_bytes });
        }
    } else if holders.iter().any(|holder| awaits_state_snapshot(host, now, holder.group)) {
        // The segment has entries of a secondary lane, which only a snapshot of its group's state machine frees, so wait.
    } else if readable {
        begin_rewriting(host, segment);
    }
}

/// Whether a group is still replaying entries from disk, and log compaction should wait for the replay.
fn must_wait_for_replay(host: &Host, group: GroupId) -> bool {
    host.index_of(group).is_some_and(|i| {
        let (replica, retention) = (&host.replicas[i], &host.core.retention);
        let is_replaying = retention.is_reading_payloads
            || replica.has_more_to_apply()
            || replica.next_to_load(&host.core).is_some();
        replica.raft.unloaded().is_some() && (is_replaying || retention.has_disk_space)
    })
}

fn begin_rewriting(host: &mut Host, segment: SegmentId) {
    let (next_batch, entries) = (BatchNumber::default(), Vec::new());
    host.core.retention.segment_rewrite =
        Some(SegmentRewrite { segment, next_batch, is_reading: false, entries });
    continue_rewriting(host);
}

/// The bytes of the oldest segment that a snapshot of `holder` would free, and the replica's
/// position; `None` if it can take no useful snapshot.
fn freeable_bytes(host: &Host, holder: &PinningGroup) -> Option<(usize, usize)> {
    let i = host.index_of(holder.group)?;
    let replica = &host.replicas[i];
    let frees = if replica.lanes.is_stateless() {
        replica.compact_limit().is_some()
    } else {
        replica.durable.snapshot_index < replica.applied_in_lane(holder.group)
            && host.may_snapshot(i)
    };
    frees.then_some((holder.entry_bytes, i))
}

/// The cost of a snapshot of a replica's state, as bytes of entries written again.
fn snapshot_cost(host: &Host, i: usize) -> u64 {
    host.replicas[i].machine.bytes() + host.core.config.segment_bytes / SNAPSHOT_COST_DIVISOR
}

/// Whether compacting a secondary lane's log must wait for a snapshot of its group's state machine.
fn awaits_state_snapshot(host: &mut Host, now: Time, group: GroupId) -> bool {
    host.index_of(group).is_some_and(|i| request_state_snapshot(host, now, i))
}

/// Copies the entries already read from the segment being freed to the log's head, or reads its next range.
fn continue_rewriting(host: &mut Host) {
    // Stop copying when the log's reserve is low, because the rest of it is kept for terms and votes.
    let low = host.core.persistence.is_reserve_low();
    let log = host.core.persistence.log();
    let (oldest, busy) = (log.oldest_segment(), log.has_staged_copies());
    let Some(rewrite) = &mut host.core.retention.segment_rewrite else { return };
    let found = std::mem::take(&mut rewrite.entries);
    if low || oldest != Some(rewrite.segment) {
        host.core.retention.segment_rewrite = None;
    } else if !found.is_empty() {
        for (group, record) in found {
            copy_entry(host, group, record);
        }
    } else if !rewrite.is_reading && !busy {
        rewrite.is_reading = true;
        host.core.retention.log_reads.enqueue(ReadPurpose::SegmentRewrite(rewrite.next_batch));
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
    core: &mut Core,
    read: Option<(&ReadSpan, Result<GroupEntries, LogError>)>,
) {
    let Some(rewrite) = &mut core.retention.segment_rewrite else { return };
    rewrite.is_reading = false;
    match read {
        Some((span, Ok(found))) if span.segment == rewrite.segment => {
            rewrite.next_batch = span.last_batch().next();
            rewrite.entries = found;
        }
        Some((span, Err(error))) => {
            let segment = span.segment;
            tracing::warn!(%segment, %error, "a segment cannot be written again: it is damaged");
            core.retention.unreadable_segment = Some(segment);
            core.retention.segment_rewrite = None;
        }
        _ => core.retention.segment_rewrite = None,
    }
}

/// Begins to write the received state that has waited longest and is still wanted. An unwanted one
/// must not be written: its file would replace a later snapshot, from which the log goes on.
fn write_next_received_snapshot(host: &mut Host, now: Time, effects: &mut Effects) {
    while let Some((group, meta, install)) = host.core.snapshots.pending_installs.pop_front() {
        let Some(i) = host.index_of(group) else {
            host.core.garbage.add_machine(install.machine);
            continue;
        };
        let replica = &host.replicas[i];
        let wanted = replica.wants_snapshot(meta.index);
        let passed = replica.is_snapshot_stale(install.lane_positions.as_ref());
        if wanted && !passed && may_skip_log_to(host, now, i, meta.index) {
            return host.core.write_received_snapshot(group, meta, install, effects);
        }
        host.core.discard_received(install, &mut host.replicas[i]);
    }
}

type GroupEntries = Vec<(GroupId, EntryRecord)>;

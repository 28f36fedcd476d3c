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
//!        more: a snapshot of who needs it most, then look again
//! ```
//!
//! Even a few entries may be larger than the state that they led to, if they changed the same keys.
//! Then too there is a snapshot.
//!
//! Copies are staged after all else that the turn stages. An applied entry is copied as read, since
//! it cannot change. Any other is copied only if Raft still has it, so that no copy displaces the
//! entry that replaced it.

use sunstar_base::{GroupId, Time};
use sunstar_wal::{BatchNumber, EntryRecord, Holder, LogError, SegmentId, Stretch};

use super::laggards::review_laggards;
use super::length::{is_too_long, segments_afforded};
use super::replay::cover_costly;
use super::skipped::cover_skipped;
use crate::core::Core;
use crate::effects::Effects;
use crate::host::Host;
use crate::memory::shrinking::cover_shrunk;
use crate::merging::outlet::{ask_to_cover, may_skip};
use crate::merging::turn::cover_lanes;
use crate::state::snapshots::pace::Pace;
use crate::state::storage::Rewriting;
use crate::state::storage::old_entries::Wanted;

/// At most a segment divided by this is copied to free it. The log's work grows by the same part.
const REWRITTEN_PART: u64 = 8;

/// A snapshot's fixed cost, for creating, renaming and flushing files, counts as copying a segment
/// divided by this.
const SNAPSHOT_PART: u64 = 64;

/// Goes on with the snapshot being written, begins one that is due, and frees the oldest segment if
/// there are too many.
pub(crate) fn free_segments(host: &mut Host, now: Time, effects: &mut Effects) {
    if host.core.retention.has_new_laggard {
        review_laggards(host);
    }
    go_on_making(host, now, effects);
    if host.core.snapshots.can_make(now) {
        begin_install(host, now, effects);
    }
    cover_skipped(host, now, effects);
    if host.core.snapshots.can_make(now) {
        cover_lanes(host, effects);
    }
    if host.core.snapshots.can_make(now) {
        cover_shrunk(host, effects);
    }
    if host.core.snapshots.can_make(now) {
        cover_costly(host, effects);
    }
    let can_make = host.core.snapshots.can_make(now);
    let log = host.core.persistence.log();
    let enough = !is_too_long(&host.core);
    if host.core.retention.rewriting.is_some() {
        go_on_rewriting(host);
    } else if let Some(oldest) = log.oldest_segment()
        && can_make
        && !(enough || log.has_staged_copies())
    {
        free_segment(host, now, oldest, effects);
    }
}

fn go_on_making(host: &mut Host, now: Time, effects: &mut Effects) {
    let core = &mut host.core;
    // A slow snapshot keeps its log and the values that are overwritten for longer. Writes wait if either runs out of room.
    // A state that has shrunk waits for this one, which may be of the very keys that were deleted.
    let is_urgent = core.snapshots.piece_due
        && (segments_afforded(core) == 0 || core.is_hurried() || !core.memory.shrunk.is_empty());
    let (_, logged, _) = core.persistence.totals();
    if !core.snapshots.rests(now, logged, is_urgent) {
        core.snapshots.write_due_piece(effects);
    }
}

fn free_segment(host: &mut Host, now: Time, segment: SegmentId, effects: &mut Effects) {
    let mut holders = Vec::new();
    host.core.persistence.log().groups_holding_oldest(&mut holders);
    if holders.is_empty() {
        return;
    }
    let bytes: u64 = holders.iter().map(|holder| holder.bytes as u64).sum();
    let little = bytes <= host.core.config.segment_bytes / REWRITTEN_PART
        && !host.core.persistence.is_reserve_low();
    let readable = host.core.retention.unreadable != Some(segment);
    let heaviest = holders.iter().filter_map(|holder| weight(host, holder)).max();
    let is_better_covered = |(bytes, i): (usize, usize)| bytes as u64 > snapshot_cost(host, i);
    if little && readable && !heaviest.is_some_and(is_better_covered) {
        begin_rewriting(host, segment);
    } else if holders.iter().any(|holder| is_replay_awaited(host, holder.group)) {
        // A snapshot in the middle of a replay would free only a part, and keep all that the rest overwrites.
    } else if let Some((_, i)) = heaviest {
        // A suspended replica gets its snapshot in the turn in which its call ends.
        if !host.replicas[i].machine.is_suspended() {
            host.core.make_trim(&mut host.replicas[i], effects);
            let (_, logged, _) = host.core.persistence.totals();
            host.core.snapshots.slow_down(Pace { began: now, logged });
        }
    } else if holders.iter().any(|holder| is_to_be_covered(host, now, holder.group)) {
        // The state of a lane's group is elsewhere: its snapshot is awaited.
    } else if readable {
        begin_rewriting(host, segment);
    }
}

/// Whether a group has yet to apply much of its log, and is doing so or can be waited for.
fn is_replay_awaited(host: &Host, group: GroupId) -> bool {
    host.position(group).is_some_and(|i| {
        let (replica, retention) = (&host.replicas[i], &host.core.retention);
        let goes_on = retention.is_loading
            || replica.has_more_to_apply()
            || replica.next_to_load(&host.core).is_some();
        replica.raft.unloaded().is_some() && (goes_on || retention.has_disk_room)
    })
}

fn begin_rewriting(host: &mut Host, segment: SegmentId) {
    let (next, found) = (BatchNumber::default(), Vec::new());
    host.core.retention.rewriting = Some(Rewriting { segment, next, reads: false, found });
    go_on_rewriting(host);
}

/// The bytes of the oldest segment that a snapshot of `holder` would free, and the replica's
/// position; `None` if it can take no useful snapshot.
fn weight(host: &Host, holder: &Holder) -> Option<(usize, usize)> {
    let i = host.position(holder.group)?;
    let replica = &host.replicas[i];
    let frees = if replica.lanes.is_stateless() {
        replica.place_covered().is_some()
    } else {
        replica.durable.snapshot_index < replica.covers(holder.group) && host.may_cover(i)
    };
    frees.then_some((holder.bytes, i))
}

/// The cost of a snapshot of a replica's state, as bytes of entries written again.
fn snapshot_cost(host: &Host, i: usize) -> u64 {
    host.replicas[i].machine.bytes() + host.core.config.segment_bytes / SNAPSHOT_PART
}

/// Whether a lane waits for a snapshot of its group's state.
fn is_to_be_covered(host: &mut Host, now: Time, group: GroupId) -> bool {
    host.position(group).is_some_and(|i| ask_to_cover(host, now, i))
}

/// Copies what was read, or has the next part of the segment read.
fn go_on_rewriting(host: &mut Host) {
    // The rest of a full disk is for terms and votes.
    let low = host.core.persistence.is_reserve_low();
    let log = host.core.persistence.log();
    let (oldest, busy) = (log.oldest_segment(), log.has_staged_copies());
    let Some(rewriting) = &mut host.core.retention.rewriting else { return };
    let found = std::mem::take(&mut rewriting.found);
    if low || oldest != Some(rewriting.segment) {
        host.core.retention.rewriting = None;
    } else if !found.is_empty() {
        for (group, record) in found {
            copy_entry(host, group, record);
        }
    } else if !rewriting.reads && !busy {
        rewriting.reads = true;
        host.core.retention.old_entries.want(Wanted::Copies(rewriting.next));
    }
}

fn copy_entry(host: &mut Host, group: GroupId, record: EntryRecord) {
    let Some(i) = host.position(group) else { return };
    let (raft, index) = (&host.replicas[i].raft, record.index);
    if index <= raft.applied_index() || raft.term_at(index) == Some(record.term) {
        host.core.persistence.log_mut().stage_copy(group, record);
    }
}

/// Takes the result of reading a part of the segment being freed. `None` means that no more of it
/// is needed. If it cannot be read, snapshots must free it.
pub(super) fn rewrite_read(core: &mut Core, read: Option<(&Stretch, Result<Found, LogError>)>) {
    let Some(rewriting) = &mut core.retention.rewriting else { return };
    rewriting.reads = false;
    match read {
        Some((stretch, Ok(found))) if stretch.segment == rewriting.segment => {
            rewriting.next = stretch.last_batch().next();
            rewriting.found = found;
        }
        Some((stretch, Err(error))) => {
            let segment = stretch.segment;
            tracing::warn!(%segment, %error, "a segment cannot be written again: it is damaged");
            core.retention.unreadable = Some(segment);
            core.retention.rewriting = None;
        }
        _ => core.retention.rewriting = None,
    }
}

/// Begins to write the received state that has waited longest and is still wanted. An unwanted one
/// must not be written: its file would replace a later snapshot, from which the log goes on.
fn begin_install(host: &mut Host, now: Time, effects: &mut Effects) {
    while let Some((group, meta, install)) = host.core.snapshots.next_install() {
        let Some(i) = host.position(group) else {
            host.core.remains.add_machine(install.machine);
            continue;
        };
        let replica = &host.replicas[i];
        let wanted = replica.wants_state(meta.index);
        let passed = replica.has_passed(install.cut.as_ref());
        if wanted && !passed && may_skip(host, now, i, meta.index) {
            return host.core.make_install(group, meta, install, effects);
        }
        host.core.give_up(install, &mut host.replicas[i]);
    }
}

/// Entries with their groups.
type Found = Vec<(GroupId, EntryRecord)>;

//! Drives multi-leader groups in each event-loop turn: forwards requests to their Raft logs (lanes), and applies the
//! logs' entries in one merged order.

use sunstar_base::{Bytes, GroupId, Index, Time, WallTime};
use sunstar_merge::{Content, Entry, Merged, Refusal};
use sunstar_raft::{self as raft, EntryKind};

use super::lane_reader::{
    advance_lane_timestamps_only, fail_unmerged_requests, handle_message_from_lane, query_lane,
    receive_entries, request_next_lane_entries, send_to_lane,
};
use super::lane_sender::{
    flush_lane, handle_message_to_lane, next_lane_timestamp, propose_timestamp_entry,
};
use crate::core::CoreState;
use crate::effects::Effects;
use crate::host::Host;
use crate::messages::lanes::{Backpressure, LaneMessage, LaneMessageBody, LaneRole, MessageToLane};
use crate::messages::requests::Waiter;
use crate::replica::Replica;
use crate::state::ReplicaIndex;
use crate::state::current_entry::apply_empty_entry;
use crate::state::merging::Subscriptions::{Confirmed, Outdated};
use crate::state::merging::endpoints::LaneReaders;
use crate::state::merging::{LaneMerger, MultiLeaderState, to_merge_entry};

/// About how many bytes of entries a multi-leader group applies at once. Other groups use the same limit.
const BYTES_PER_TURN: usize = 1 << 20;

/// The rounds of messages between multi-leader groups' state machines and Raft logs per event-loop iteration. Several
/// rounds let a request and its response on the same core complete in one iteration.
const MESSAGE_ROUNDS_PER_TURN: usize = 3;

/// In a multi-leader group, schedules passing replica `i`'s new entries and status to the group's state machine.
pub(crate) fn schedule_merge(host: &mut Host, i: ReplicaIndex) {
    let replica = &host.replicas[i];
    if replica.lanes.has_no_state_machine() {
        if replica.has_lane_updates(host.core.config.node) {
            host.merge_queues.schedule_flush(i);
        }
    } else if (replica.lanes.merger.is_some()
        || host.merge_queues.lane_readers.contains_key(&replica.group))
        && replica.has_merge_work()
    {
        host.merge_queues.groups_to_merge.insert(replica.group);
    }
}

pub(crate) fn handle_lane_message(host: &mut Host, now: Time, lane: GroupId, body: LaneMessage) {
    match body.0 {
        LaneMessageBody::FromLane(body) => handle_message_from_lane(host, now, lane, body),
        LaneMessageBody::CommittedEntries { request_id, entries } => {
            receive_entries(host, now, lane, request_id, entries);
        }
        LaneMessageBody::ToLane(body) => handle_message_to_lane(host, now, lane, body),
    }
}

/// For each multi-leader group, merges the new entries of its Raft logs into one order and applies them. Returns
/// whether any replica now has output to process.
#[inline(never)]
pub(crate) fn merge_lanes(host: &mut Host, now: Time) -> bool {
    let mut touched = false;
    for _ in 0..MESSAGE_ROUNDS_PER_TURN {
        if !host.merge_queues.has_pending_work() {
            break;
        }
        for i in std::mem::take(&mut host.merge_queues.lanes_to_flush) {
            if flush_lane(host, now, i) {
                host.schedule_replica(i);
                touched = true;
            }
            host.update_memory_usage(i);
        }
        for base in std::mem::take(&mut host.merge_queues.groups_to_merge) {
            let mut readers = host.merge_queues.lane_readers.remove(&base).unwrap_or_default();
            let has_merger = |&i: &ReplicaIndex| host.replicas[i].lanes.merger.is_some();
            if let Some(i) = host.index_of(base).filter(has_merger) {
                touched |= merge_and_apply_group(host, now, i, &mut readers);
                host.update_memory_usage(i);
            } else {
                advance_lane_timestamps_only(host, base, &mut readers);
            }
            if !readers.is_empty() {
                host.merge_queues.lane_readers.insert(base, readers);
            }
        }
        deliver_to_local_lanes(host, now);
    }
    touched
}

/// Delivers the messages from state machines to their groups' extra Raft logs (lanes), if both are on this core.
fn deliver_to_local_lanes(host: &mut Host, now: Time) {
    while let Some((lane, body)) = host.merge_queues.same_core_messages.pop_front() {
        handle_message_to_lane(host, now, lane, body);
    }
}

/// Chooses which of a multi-leader group's Raft logs (lanes) gets this node's commands and reads; `None` means lane 0.
/// Always picks the lowest-numbered one that this node leads, so that a client's requests stay in order.
pub(crate) fn lane_for_requests(host: &Host, base: ReplicaIndex) -> Option<GroupId> {
    let replica = &host.replicas[base];
    let merger = replica.lanes.merger.as_ref()?;
    let readers = host.merge_queues.lane_readers.get(&replica.group)?;
    merger.lane_for_requests(replica, readers)
}

/// Checks that a multi-leader group can accept `bytes` more of commands in its Raft log `lane` (`None`: the first).
///
/// # Errors
/// If too many entries cannot be applied because another of its logs has stalled.
pub(crate) fn admit_commands(
    host: &Host,
    base: ReplicaIndex,
    lane: Option<GroupId>,
    bytes: usize,
) -> Result<(), Refusal> {
    let Replica { lanes: MultiLeaderState { merger, .. }, group, .. } = &host.replicas[base];
    let lane = lane.unwrap_or(*group);
    merger.as_ref().map_or(Ok(()), |merger| merger.merge.admit(lane, bytes))
}

/// Passes each multi-leader group's queued commands to the extra Raft log (lane) that will propose them, if any.
pub(crate) fn forward_to_lanes(host: &mut Host, now: Time) {
    if host.merge_queues.lane_readers.is_empty() {
        return;
    }
    for i in std::mem::take(&mut host.replicas_to_propose) {
        if let Some(lane) = lane_for_requests(host, i)
            && host.replicas[i].reserve_for_queued_commands(&mut host.core, now)
        {
            let time = host.log_time(i, now);
            while let Some(mut proposal) = host.replicas[i].requests.unproposed.pop() {
                host.replicas[i].append_allowance(&host.core, now, &mut proposal.payload);
                send_to_lane(host, lane, MessageToLane::ProposeCommands(proposal, time));
            }
            host.update_memory_usage(i);
        }
        if host.replicas[i].has_queued_proposals() {
            host.replicas_to_propose.push(i);
        }
    }
    deliver_to_local_lanes(host, now);
}

/// The timestamp for the next entry of a replica's log.
pub(crate) fn next_entry_timestamp(host: &mut Host, i: ReplicaIndex, now: Time) -> WallTime {
    let (wall, replica) = (host.log_time(i, now), &host.replicas[i]);
    match &replica.lanes.merger {
        Some(merger) => merger.merge.stamp(wall, replica.raft.last_timestamp()),
        None => next_lane_timestamp(host, i, wall),
    }
}

/// Merges and applies a group's new entries, answers its reads and updates its lanes. Returns
/// whether the replica has effects to perform.
fn merge_and_apply_group(
    host: &mut Host,
    now: Time,
    base: ReplicaIndex,
    readers: &mut LaneReaders,
) -> bool {
    let wall = host.log_time(base, now);
    let mut merger = host.replicas[base].lanes.merger.take().expect("looked at before");
    let whole = merger.feed_first_lane(wall, &host.replicas[base]);
    for (&lane, reader) in &*readers {
        merger.merge.appended(wall, lane, reader.last_report.last_timestamp);
    }
    // Fail the requests whose entries an installed snapshot covers: this node never applies them to learn the result.
    let replica = &mut host.replicas[base];
    let (group, is_quarantined) = (replica.group, replica.is_quarantined());
    let last_merged = merger.merge.point(group).map_or(Index::ZERO, |point| point.index);
    replica.fail_proposed_upto(&mut host.core, last_merged);
    fail_unmerged_requests(&mut host.core, &merger, readers, is_quarantined);
    let before = merger.merge.index();
    let was_awaited = host.replicas[base].clock_state.has_read_awaiting_expiry();
    let answer = |replica: &mut Replica, core: &mut CoreState, merger: &LaneMerger| {
        replica.answer_confirmed_reads(core, wall, |lane, index| {
            matches!(merger.merge.read_index(lane.unwrap_or(group), index), Ok(Some(_)))
        })
    };
    let replica = &mut host.replicas[base];
    replica.machine.begin_time_slice();
    replica.answer_reads_first(&mut host.core, |it, core| _ = answer(it, core, &merger));
    let has_more = apply_merged_entries(host, base, &mut merger, readers, now, wall);
    if answer(&mut host.replicas[base], &mut host.core, &merger) || has_more {
        host.merge_queues.groups_to_merge.insert(group);
    }
    let is_full = matches!(merger.merge.admit(group, 0), Err(Refusal::Stalled { .. }));
    let read_ahead_bytes = host.core.config.read_ahead_bytes();
    let backpressure_for = |merger: &LaneMerger, lane| {
        let is_ahead = merger.merge.waiting_bytes(lane) > read_ahead_bytes;
        Backpressure {
            stops_commands: is_full && has_more,
            stops_catching_up: is_full && is_ahead,
            // A quarantined state that cannot go on is repaired only once its logs are loaded.
            stops_loading: is_ahead && (has_more || !is_quarantined),
        }
    };
    let subscriptions_before = merger.subscriptions;
    let has_gap = request_next_lane_entries(host, &mut merger, readers, backpressure_for) || !whole;
    merger.backpressure = backpressure_for(&merger, group);
    let is_newly_subscribed =
        merger.subscriptions == Confirmed && subscriptions_before != Confirmed;
    let (has_applied, lane) =
        (merger.merge.index() > before, merger.lane_for_requests(&host.replicas[base], readers));
    let wanted = merger.merge.wanted(group, host.replicas[base].raft.last_timestamp());
    // Put the merger back first. Without it the replica would confirm a read as if it had one log, at an index of the
    // merged order, and the read would wait for the first lane to grow that long.
    host.replicas[base].lanes.merger = Some(merger);
    start_read_round(host, now, base, lane, readers);
    if let Some(stamp) = wanted {
        propose_timestamp_entry(host, now, base, stamp);
    }
    let replica = &mut host.replicas[base];
    let mut touched = has_applied
        || is_newly_subscribed
        || !replica.raft_output.is_empty()
        || replica.machine.is_suspended()
        || replica.clock_state.has_read_awaiting_expiry() && !was_awaited;
    if has_gap && !is_quarantined {
        replica.quarantine_for_log_gap(&mut host.core, now);
        touched = true;
    }
    if touched {
        host.schedule_replica(base);
    }
    touched
}

/// Applies a multi-leader group's entries in merged order, up to the turn's limit. Returns whether more may remain.
fn apply_merged_entries(
    host: &mut Host,
    base: ReplicaIndex,
    merger: &mut LaneMerger,
    readers: &mut LaneReaders,
    now: Time,
    wall: WallTime,
) -> bool {
    let replica = &mut host.replicas[base];
    let mut left = BYTES_PER_TURN;
    while left > 0 && replica.may_apply_or_read(&host.core) {
        if !replica.has_memory_to_merge(&mut host.core, now, merger.next_command_payload()) {
            return false;
        }
        let Some(next) = merger.merge.take_merged(wall) else { return false };
        merger.mean_merge_wait_us_x16 =
            merger.mean_merge_wait_us_x16 - merger.mean_merge_wait_us_x16 / 16 + next.waited.0;
        let Entry { index, term, .. } = next.entry;
        left = left.saturating_sub(next.entry.cost());
        let waiting = match readers.get_mut(&next.lane) {
            Some(reader) => reader.take_entry_waiters(index),
            None => replica.take_entry_waiters(&mut host.core, term, index),
        };
        replica.apply_merged_entry(&mut host.core, next, waiting);
    }
    true
}

/// Requests a read index for waiting reads, from `lane`, or else from the group's main log.
fn start_read_round(
    host: &mut Host,
    now: Time,
    base: ReplicaIndex,
    lane: Option<GroupId>,
    readers: &mut LaneReaders,
) {
    let replica = &mut host.replicas[base];
    let leads = |lane| readers.get(&lane).is_some_and(|it| it.last_report.role == LaneRole::Leader);
    if lane.map_or(replica.is_leader(), leads) && replica.maybe_skip_read_round(lane) {
        host.merge_queues.groups_to_merge.insert(replica.group);
        return;
    }
    let Some((lane, reader)) = lane.and_then(|lane| Some((lane, readers.get_mut(&lane)?))) else {
        return replica.start_read_round(&mut host.core, now);
    };
    if let Some(context) = replica.requests.start_lane_read_round(lane) {
        query_lane(host, lane, reader, context);
    }
}

/// Starts a snapshot of a multi-leader group's state machine, if one of its logs needs that to be compacted.
pub(crate) fn snapshot_to_compact_lanes(host: &mut Host, effects: &mut Effects) {
    for group in host.merge_queues.snapshot_requests.clone() {
        let state = host.index_of(group);
        if state.is_some_and(|i| !host.may_snapshot(i) || host.replicas[i].machine.is_suspended()) {
            continue;
        }
        host.merge_queues.snapshot_requests.remove(&group);
        if let Some(i) = state {
            return host.core.start_compaction_snapshot(&mut host.replicas[i], effects);
        }
    }
}

impl LaneMerger {
    /// Queues the newly committed entries of the group's first log for merging with its other logs. Returns false if a
    /// needed entry is no longer available.
    fn feed_first_lane(&mut self, wall: WallTime, own: &Replica) -> bool {
        let (group, upto) = (own.group, own.raft.applied_index());
        self.last_log_position = (upto, own.raft.last_timestamp(), own.is_quarantined());
        self.merge.appended(wall, group, own.raft.last_timestamp());
        let next = self.merge.next_index(group).filter(|&next| next <= upto);
        let Some(next) = next else { return true };
        let Some(entries) = own.raft.entries_between(next.previous(), upto) else {
            return !self.merge.needs(group);
        };
        for entry in entries {
            self.merge.committed(wall, group, to_merge_entry(entry));
        }
        true
    }

    /// Chooses which of a multi-leader group's extra logs gets this node's client requests: see [`lane_for_requests`].
    fn lane_for_requests(&self, own: &Replica, readers: &LaneReaders) -> Option<GroupId> {
        // After an outage the group's clock must jump ahead by the downtime, which only the leader of its first Raft
        // log knows. Use only that log until the jump is logged, or the jump would shorten the TTLs of newly written
        // keys.
        if own.is_leader() || !own.clock_state.clock_includes_downtime() {
            return None;
        }
        let lane_with_role = |role| {
            let with_role = readers.iter().filter(|(_, it)| it.last_report.role == role);
            with_role.map(|(&lane, _)| lane).find(|&lane| self.merge.takes_part(lane))
        };
        let awaits = || lane_with_role(LaneRole::AwaitingLeader).filter(|_| !own.awaits_leader());
        lane_with_role(LaneRole::Leader).or_else(awaits)
    }
}

impl Replica {
    /// Whether merging the group's logs must run again: the log, state or snapshot has changed, or reads are due.
    fn has_merge_work(&self) -> bool {
        let Some(merger) = &self.lanes.merger else { return true };
        merger.last_log_position
            != (self.raft.applied_index(), self.raft.last_timestamp(), self.is_quarantined())
            || merger.subscriptions == Outdated
            || merger.has_new_snapshot
            || self.requests.has_reads_due()
    }

    /// Confirms the waiting reads without a round trip if all may be stale. They still wait until the committed
    /// entries of `lane`, which this node leads, are merged: a script that has read old keys must run again.
    fn maybe_skip_read_round(&mut self, lane: Option<GroupId>) -> bool {
        let reads = &mut self.requests.reads;
        if let Some(context) = reads.due_round_id()
            && reads.tolerates_stale_state()
            && let Some(merger) = &self.lanes.merger
            && let Some(next) = merger.merge.next_index(lane.unwrap_or(self.group))
        {
            reads.start_round(context, lane);
            reads.confirm(context, next.previous());
            return true;
        }
        false
    }

    /// Applies the next entry in the merged order of a multi-leader group's logs.
    fn apply_merged_entry(&mut self, core: &mut CoreState, merged: Merged, waiting: Vec<Waiter>) {
        let own_term = (merged.lane == self.group).then_some(merged.entry.term);
        self.event_publisher.set_event_recording(&mut self.machine, &core.broker, own_term);
        let Merged { index, entry: Entry { term, timestamp, content, .. }, .. } = merged;
        // Each of a group's logs has its own terms. Take the maximum, as the state machine needs non-decreasing terms.
        let term = term.max(self.machine.applied().1);
        let payload = match content {
            Content::Commands(payload) => Some(payload),
            // The entry may expire keys of a feed, and only an entry of commands wakes its readers.
            Content::Nothing if self.machine.has_feeds() => Some(Bytes::new()),
            _ => None,
        };
        if let Some(payload) = payload
            && !self.has_dropped_keys()
        {
            let entry = raft::Entry { term, index, timestamp, kind: EntryKind::Command, payload };
            if !self.apply_commands(core, &entry, waiting) {
                return;
            }
        } else {
            apply_empty_entry(&mut self.machine, index, term, timestamp);
        }
        self.count_removals(core);
        self.maybe_record_hash(index);
    }
}

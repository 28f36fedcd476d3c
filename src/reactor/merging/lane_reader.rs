//! Receives the committed entries of a multi-leader group's logs (lanes) on the core that has its state machine.

use sunstar_base::{Bytes, GroupId, Index, Time, WallTime};
use sunstar_placement::ShardMap;
use sunstar_wire::client::Outcome;

use crate::core::CoreState;
use crate::effects::CoreMessage;
use crate::host::Host;
use crate::messages::lanes::{
    Backpressure, LaneEntry, LaneMessage, LaneMessageBody, LaneRole, MessageFromLane, MessageToLane,
};
use crate::messages::requests::Waiter;
use crate::state::ReplicaIndex;
use crate::state::clients::answers::ReplyContext;
use crate::state::merging::Subscriptions::{Confirmed, Outdated, Requested};
use crate::state::merging::endpoints::EntryRequest::{
    CommittedEntries, NextEntryCompacted, NoEntriesWanted, Unsent,
};
use crate::state::merging::endpoints::{LaneReader, LaneReaders};
use crate::state::merging::{LaneMerger, snapshot_meta_of, to_merge_entry};

/// Sends a message from a multi-leader group's state machine, on this core, to one of its extra Raft logs.
pub(super) fn send_to_lane(host: &mut Host, lane: GroupId, body: MessageToLane) {
    let (own, smp) = (host.core.config.core, host.core.config.core_count);
    let to = ShardMap::core_of_group(lane, smp);
    if to == own {
        return host.merge_queues.same_core_messages.push_back((lane, body));
    }
    let body = Box::new(LaneMessage(LaneMessageBody::ToLane(body.into_cross_core(own, to))));
    host.core.send_to_core(to, CoreMessage::LaneTraffic { lane, body });
}

pub(super) fn handle_message_from_lane(
    host: &mut Host,
    now: Time,
    lane: GroupId,
    body: MessageFromLane,
) {
    let base = lane.base();
    let reader = host.merge_queues.reader_for(lane);
    match body {
        MessageFromLane::Report(report) => {
            let received_all =
                std::mem::replace(&mut reader.last_report, report).receives_all_entries;
            if received_all != report.receives_all_entries
                && let Some(i) = host.index_of(base)
            {
                host.schedule_replica(i);
            }
        }
        MessageFromLane::EntriesCompacted { request_id, first_log_index } => {
            if reader.entry_request == CommittedEntries(request_id) {
                reader.entry_request = NextEntryCompacted(first_log_index);
            }
        }
        MessageFromLane::ReadIndex { request_id, index } => {
            finish_read_round(host, lane, request_id, index);
        }
        MessageFromLane::RequestLogSkip { last_skipped_index } => {
            return answer_log_skip_request(host, now, lane, last_skipped_index);
        }
        MessageFromLane::LogFull => _ = host.merge_queues.snapshot_requests.insert(base),
        MessageFromLane::ReplicaRemoved => {
            let rounds: Vec<u64> = reader.read_rounds.iter().map(|(round, _)| *round).collect();
            for round in rounds {
                finish_read_round(host, lane, round, None);
            }
            let waiting = host.merge_queues.reader_for(lane).take_waiters_upto(Index(u64::MAX));
            host.merge_queues.remove_lane_reader(lane);
            fail_waiters(&mut host.core, lane, &waiting, Outcome::Unknown);
        }
    }
    host.merge_queues.schedule_merge(base);
}

/// Queues committed entries from one of a group's Raft logs for merging, along with the clients awaiting them.
pub(super) fn receive_entries(
    host: &mut Host,
    now: Time,
    lane: GroupId,
    asked: u64,
    entries: Vec<LaneEntry<impl Into<Bytes>>>,
) {
    let state = host.index_of(lane.base());
    let wall = state.map_or_default(|i| host.log_time(i, now));
    let replica = state.map(|i| &mut host.replicas[i]);
    let answers = replica.as_ref().is_some_and(|replica| !replica.is_quarantined());
    let merger = replica.and_then(|replica| replica.lanes.merger.as_mut());
    let reader = host.merge_queues.reader_for(lane);
    // Drop entries sent for an outdated request, because the sending log resends them for the current request.
    let mut merger = merger.filter(|it| {
        it.subscriptions != Outdated && reader.entry_request == CommittedEntries(asked)
    });
    let mut lost = Vec::new();
    for entry in entries {
        let (entry, waiting) = entry.into_entry();
        if merger.is_none() || !answers {
            lost.extend(waiting);
        } else if !waiting.is_empty() {
            reader.waiters.push_back((entry.index, waiting));
        }
        if let Some(merger) = &mut merger {
            merger.merge.committed(wall, lane, to_merge_entry(&entry));
        }
    }
    fail_waiters(&mut host.core, lane, &lost, Outcome::Unknown);
    host.merge_queues.schedule_merge(lane.base());
}

/// Passes the read index from one of a group's logs to the reads that wait for it; `None` if the request failed.
fn finish_read_round(host: &mut Host, lane: GroupId, round: u64, index: Option<Index>) {
    let reader = host.merge_queues.reader_for(lane);
    let Some(at) = reader.read_rounds.iter().position(|(known, _)| *known == round) else {
        return;
    };
    let (_, context) = reader.read_rounds.swap_remove(at);
    let Some(i) = host.index_of(lane.base()) else { return };
    host.replicas[i].requests.finish_read_round(context, index);
}

/// Answers one of a multi-leader group's logs (`lane`), which asks to skip entries up to an index. A durable snapshot
/// must cover them first, so this requests one, locally or from the leader. If the group's state machine is absent from
/// this node or being removed, the skip is allowed at once.
fn answer_log_skip_request(host: &mut Host, now: Time, lane: GroupId, last_skipped_index: Index) {
    let state = host.index_of(lane.base());
    let stays = |&i: &ReplicaIndex| host.replicas[i].membership.is_staying();
    if let Some(i) = state.filter(stays) {
        let replica = &mut host.replicas[i];
        if replica.applied_index_of_lane(lane) >= last_skipped_index {
            host.merge_queues.snapshot_requests.insert(lane.base());
        } else if !replica.is_quarantined() {
            replica.quarantine_for_log_gap(&mut host.core, now);
            host.schedule_replica(i);
        }
    } else {
        send_to_lane(host, lane, MessageToLane::AllowLogSkip { last_skipped_index });
    }
}

/// Requests the next committed entries from each extra Raft log of a multi-leader group, and tells each log how far it
/// has been applied. Returns whether an entry that must be applied next is missing on this node.
pub(super) fn request_next_lane_entries(
    host: &mut Host,
    merger: &mut LaneMerger,
    readers: &mut LaneReaders,
    backpressure_for: impl Fn(&LaneMerger, GroupId) -> Backpressure,
) -> bool {
    let (is_new, map) = (merger.subscriptions == Outdated, host.core.map.clone());
    (merger.has_new_snapshot, merger.subscriptions) = (false, Confirmed);
    let mut has_gap = false;
    for (&lane, reader) in readers {
        if is_new {
            reader.entry_request = Unsent;
        }
        let (next_index, merge) = (merger.merge.next_index(lane), &merger.merge);
        let is_available = match (reader.entry_request, next_index) {
            (Unsent | NoEntriesWanted, Some(_)) => true,
            (NextEntryCompacted(first), Some(next_index)) => {
                has_gap |= first > next_index && merge.needs(lane);
                first <= next_index
            }
            _ => false,
        };
        if is_available {
            let request_id = host.core.next_id();
            (reader.entry_request, reader.backpressure) =
                (CommittedEntries(request_id), Backpressure::default());
            send_to_lane(host, lane, MessageToLane::SubscribeToEntries { request_id, next_index });
        }
        let confirmed = reader.last_report.subscription_id.map(CommittedEntries);
        if confirmed != Some(reader.entry_request) && merger.merge.needs(lane) {
            merger.subscriptions = Requested;
        }
        let backpressure = backpressure_for(merger, lane);
        if std::mem::replace(&mut reader.backpressure, backpressure) != backpressure {
            send_to_lane(host, lane, MessageToLane::Backpressure(backpressure));
        }
        let point = merger.snapshot_lane_positions.as_ref().and_then(|cut| cut.lanes.get(&lane));
        if let Some(point) = point.filter(|point| point.index > reader.snapshot_index)
            && let Some(meta) = snapshot_meta_of(point, map.group(lane))
        {
            reader.snapshot_index = point.index;
            send_to_lane(host, lane, MessageToLane::SnapshotDurable(Box::new(meta)));
        }
        let wanted = merger.merge.wanted(lane, reader.last_report.last_timestamp);
        advance_lane(host, lane, reader, wanted);
    }
    has_gap
}

/// Keeps a multi-leader group's extra logs moving when this node leads them but does not apply them: advances each to
/// the group's highest timestamp. Other nodes merge the logs by timestamp, and would wait for one that lags.
pub(super) fn advance_lane_timestamps_only(
    host: &mut Host,
    base: GroupId,
    readers: &mut LaneReaders,
) {
    let own = host.index_of(base).map(|i| host.replicas[i].raft.last_timestamp());
    let stamps = readers.values().map(|reader| reader.last_report.last_timestamp).chain(own);
    let highest = stamps.max().unwrap_or_default();
    for (&lane, reader) in readers {
        if own.is_none() && reader.entry_request != NoEntriesWanted {
            reader.entry_request = NoEntriesWanted;
            // The state machine is gone, and its reads with it. Forget their requests, as the next machine reuses the IDs.
            reader.read_rounds.clear();
            let request_id = host.core.next_id();
            let unsubscribe = MessageToLane::SubscribeToEntries { request_id, next_index: None };
            send_to_lane(host, lane, unsubscribe);
        }
        let behind = reader.last_report.last_timestamp < highest;
        advance_lane(host, lane, reader, behind.then_some(highest));
    }
}

/// Asks one of the group's Raft logs (`lane`), if this node leads it, to append an empty entry at time `stamp`, so that
/// the other logs' entries up to that time can be applied. Asks only once.
fn advance_lane(host: &mut Host, lane: GroupId, reader: &mut LaneReader, stamp: Option<WallTime>) {
    let leads = reader.last_report.role == LaneRole::Leader;
    if let Some(stamp) = stamp.filter(|&stamp| leads && stamp > reader.last_requested_timestamp) {
        reader.last_requested_timestamp = stamp;
        send_to_lane(host, lane, MessageToLane::AdvanceTimestamp(stamp));
    }
}

/// In a multi-leader group, reports an unknown outcome to clients whose entries this node will never apply.
pub(super) fn fail_unmerged_requests(
    core: &mut CoreState,
    merger: &LaneMerger,
    readers: &mut LaneReaders,
    all: bool,
) {
    for (&lane, reader) in readers {
        let last_merged = merger.merge.point(lane).map_or(Index::ZERO, |point| point.index);
        let lost = reader.take_waiters_upto(if all { Index(u64::MAX) } else { last_merged });
        fail_waiters(core, lane, &lost, Outcome::Unknown);
    }
}

/// Requests a read index from one of a multi-leader group's extra Raft logs (`lane`), for the read batch `context`.
pub(super) fn query_lane(host: &mut Host, lane: GroupId, reader: &mut LaneReader, context: u64) {
    let request_id = host.core.next_id();
    reader.read_rounds.push((request_id, context));
    send_to_lane(host, lane, MessageToLane::RequestReadIndex { request_id });
}

/// Rejects the `waiting` requests with `outcome`. They were sent to `lane`, one Raft log of a multi-leader group.
pub(super) fn fail_waiters(
    core: &mut CoreState,
    lane: GroupId,
    waiting: &[Waiter],
    outcome: Outcome,
) {
    let (group, epoch) = (lane.base(), core.map.epoch);
    let context = ReplyContext { group, epoch, leader: core.known_leader(lane) };
    core.outbox.refuse_all(waiting, outcome, context);
}

//! The receiving end of a lane: accepts its committed entries on the core that has the group's state machine.

use sunstar_base::{Bytes, GroupId, Index, Time, WallTime};
use sunstar_placement::ShardMap;
use sunstar_wire::client::Outcome;

use crate::core::Core;
use crate::effects::{CoreMessage, CoreSend};
use crate::host::Host;
use crate::messages::lanes::{FromLane, LaneBody, LaneEntry, LaneMessage, LaneRole, ToLane};
use crate::messages::requests::Waiter;
use crate::planted::{PlantedBug, is_planted};
use crate::state::clients::answers::ReplyContext;
use crate::state::merging::endpoints::{EntryRequest, LaneReader, Readers};
use crate::state::merging::{Merger, snapshot_meta_of, to_merge_entry};

/// Sends a message to a secondary lane of a group whose state machine is on this core.
pub(super) fn send_to_lane(host: &mut Host, lane: GroupId, body: ToLane) {
    let (own, smp) = (host.core.config.core, host.core.config.smp);
    let to = ShardMap::home_core(lane, smp);
    if to == own {
        return host.merge_queues.local_messages.push_back((lane, body));
    }
    let body = Box::new(LaneMessage(LaneBody::ToLane(body.into_remote(own, to))));
    host.core.mesh_sends.push(CoreSend { to, message: CoreMessage::LaneTraffic { lane, body } });
}

pub(super) fn handle_from_lane(host: &mut Host, now: Time, lane: GroupId, body: FromLane<Bytes>) {
    let base = lane.base();
    let reader = host.merge_queues.receiver_for(lane);
    match body {
        FromLane::Report(report) => {
            let received_all =
                std::mem::replace(&mut reader.last_report, report).receives_all_entries;
            if received_all != report.receives_all_entries
                && let Some(i) = host.index_of(base)
            {
                host.touch(i);
            }
        }
        FromLane::Entries { request, entries } => {
            receive_entries(host, now, lane, request, entries);
        }
        FromLane::Compacted { request, first_index } => {
            if reader.entry_request == EntryRequest::Entries(request) {
                reader.entry_request = EntryRequest::Compacted(first_index);
            }
        }
        FromLane::ReadIndex { round, index } => finish_read_round(host, lane, round, index),
        FromLane::LogSkipRequest { upto } => return answer_log_skip_request(host, now, lane, upto),
        FromLane::LogFull => _ = host.merge_queues.snapshot_requests.insert(base),
        FromLane::Removed => {
            let rounds: Vec<u64> = reader.read_rounds.iter().map(|(round, _)| *round).collect();
            for round in rounds {
                finish_read_round(host, lane, round, None);
            }
            let waiting = host.merge_queues.receiver_for(lane).take_waiters_upto(Index(u64::MAX));
            host.merge_queues.remove_lane_reader(lane);
            fail_waiters(&mut host.core, lane, &waiting, Outcome::Unknown);
        }
    }
    host.merge_queues.schedule_merge(base);
}

/// Queues one lane's committed entries to be merged with the group's other logs, and keeps their waiting clients.
fn receive_entries(
    host: &mut Host,
    now: Time,
    lane: GroupId,
    asked: u64,
    entries: Vec<LaneEntry<Bytes>>,
) {
    let state = host.index_of(lane.base());
    let wall = state.map(|i| host.log_time(i, now)).unwrap_or_default();
    let replica = state.map(|i| &mut host.replicas[i]);
    let answers = replica.as_ref().is_some_and(|replica| !replica.is_quarantined());
    let merger = replica.and_then(|replica| replica.lanes.merger.as_mut());
    let reader = host.merge_queues.receiver_for(lane);
    // Drop entries that answer an outdated request, because the lane sends them again for the current one.
    let mut merger = merger.filter(|it| {
        !it.was_state_replaced && reader.entry_request == EntryRequest::Entries(asked)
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
}

/// Completes a read round with the lane's read index; `None` if the round failed.
fn finish_read_round(host: &mut Host, lane: GroupId, round: u64, index: Option<Index>) {
    let reader = host.merge_queues.receiver_for(lane);
    let Some(at) = reader.read_rounds.iter().position(|(known, _)| *known == round) else { return };
    let (_, context) = reader.read_rounds.swap_remove(at);
    let Some(i) = host.index_of(lane.base()) else { return };
    host.replicas[i].requests.finish_read_round(context, index);
}

/// Answers a lane that asks whether its log may skip to `upto`. The state must first durably include that entry, so
/// this asks for a snapshot or for the leader's state. If the state's replica is leaving or absent, the skip is
/// allowed.
fn answer_log_skip_request(host: &mut Host, now: Time, lane: GroupId, upto: Index) {
    let state = host.index_of(lane.base());
    let stays = |&i: &usize| host.replicas[i].membership.is_staying();
    if let Some(i) = state.filter(stays) {
        let replica = &mut host.replicas[i];
        if replica.applied_in_lane(lane) >= upto {
            host.merge_queues.snapshot_requests.insert(lane.base());
        } else if !replica.is_quarantined() {
            replica.quarantine_for_gap(&mut host.core, now);
            host.touch(i);
        }
    } else {
        send_to_lane(host, lane, ToLane::AllowLogSkip { upto });
    }
}

/// Asks each of a group's extra Raft logs for its next entries, and reports the state machine's progress to it. Returns
/// whether the next needed entry is missing on this node.
pub(super) fn update_lanes(host: &mut Host, merger: &mut Merger, readers: &mut Readers) -> bool {
    let (is_new, map) = (std::mem::take(&mut merger.was_state_replaced), host.core.map.clone());
    merger.has_new_snapshot = false;
    let mut has_gap = false;
    for (&lane, reader) in readers {
        if is_new {
            reader.entry_request = EntryRequest::Unsent;
        }
        let (next_index, merge) = (merger.merge.next_index(lane), &merger.merge);
        let is_available = match (reader.entry_request, next_index) {
            (EntryRequest::Unsent | EntryRequest::NoEntries, Some(_)) => true,
            (EntryRequest::Compacted(first), Some(next_index)) => {
                has_gap |= first > next_index && merge.needs(lane);
                first <= next_index
            }
            _ => false,
        };
        if is_available {
            let request = host.core.next_id();
            (reader.entry_request, reader.is_apply_backlogged) =
                (EntryRequest::Entries(request), false);
            send_to_lane(host, lane, ToLane::Subscribe { request, next_index });
        }
        if reader.is_apply_backlogged != merger.is_apply_backlogged {
            reader.is_apply_backlogged = merger.is_apply_backlogged;
            send_to_lane(host, lane, ToLane::Backpressure(merger.is_apply_backlogged));
        }
        let point = match &merger.snapshot_positions {
            _ if is_planted(PlantedBug::LaneForgetsTooSoon) => merger.merge.point(lane),
            durable => durable.as_ref().and_then(|cut| cut.lanes.get(&lane)),
        };
        if let Some(point) = point.filter(|point| point.index > reader.snapshot_index)
            && let Some(meta) = snapshot_meta_of(point, map.group(lane))
        {
            reader.snapshot_index = point.index;
            send_to_lane(host, lane, ToLane::SnapshotDurable(Box::new(meta)));
        }
        let wanted = merger.merge.wanted(lane, reader.last_report.last_timestamp);
        advance_time(host, lane, reader, wanted);
    }
    has_gap
}

/// Advances a group's extra logs led here to the highest timestamp of any of its logs, although this node does not
/// apply them. Other nodes merge the logs by timestamp, and may be waiting for these.
pub(super) fn update_lanes_without_state(host: &mut Host, base: GroupId, readers: &mut Readers) {
    let own = host.index_of(base).map(|i| host.replicas[i].raft.last_timestamp());
    let stamps = readers.values().map(|reader| reader.last_report.last_timestamp).chain(own);
    let highest = stamps.max().unwrap_or_default();
    for (&lane, reader) in readers {
        if own.is_none() && reader.entry_request != EntryRequest::NoEntries {
            reader.entry_request = EntryRequest::NoEntries;
            // Forget the read-index requests: their reads were dropped with the state machine, and a new one reuses
            // their IDs.
            reader.read_rounds.clear();
            let request = host.core.next_id();
            send_to_lane(host, lane, ToLane::Subscribe { request, next_index: None });
        }
        let behind = reader.last_report.last_timestamp < highest;
        advance_time(host, lane, reader, Some(highest).filter(|_| behind));
    }
}

/// Asks a lane that is led here to append an entry at timestamp `stamp`, which the group's other logs wait for. Does
/// nothing if it was already asked.
fn advance_time(host: &mut Host, lane: GroupId, reader: &mut LaneReader, stamp: Option<WallTime>) {
    let leads = reader.last_report.role == LaneRole::Leader;
    if let Some(stamp) = stamp.filter(|&stamp| leads && stamp > reader.target_timestamp) {
        reader.target_timestamp = stamp;
        send_to_lane(host, lane, ToLane::AdvanceTimestamp(stamp));
    }
}

/// Answers `Unknown` to clients that wait for entries of a group's extra logs which this node will never apply.
pub(super) fn fail_unmerged(core: &mut Core, merger: &Merger, readers: &mut Readers, all: bool) {
    for (&lane, reader) in readers {
        let last_merged = merger.merge.point(lane).map_or(Index::ZERO, |point| point.index);
        let lost = reader.take_waiters_upto(if all { Index(u64::MAX) } else { last_merged });
        fail_waiters(core, lane, &lost, Outcome::Unknown);
    }
}

/// Requests a Raft read index from a secondary lane, for the batch of reads with the ID `context`.
pub(super) fn query_lane(host: &mut Host, lane: GroupId, reader: &mut LaneReader, context: u64) {
    let round = host.core.next_id();
    reader.read_rounds.push((round, context));
    send_to_lane(host, lane, ToLane::ReadIndex { round });
}

/// Replies with `outcome` to requests that `lane` cannot answer here.
pub(super) fn fail_waiters(core: &mut Core, lane: GroupId, waiting: &[Waiter], outcome: Outcome) {
    let (group, epoch) = (lane.base(), core.map.epoch);
    let context = ReplyContext { group, epoch, leader: core.known_leader(lane) };
    core.outbox.refuse_all(waiting, outcome, context);
}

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
use crate::state::clients::answers::Header;
use crate::state::merging::ends::{EntryRequest, LaneReader, Readers};
use crate::state::merging::{Merger, snapshot_meta_of, to_merge_entry};

/// Sends a message to a secondary lane of a group whose state machine is on this core.
pub(super) fn send_to_lane(host: &mut Host, lane: GroupId, body: ToLane) {
    let (own, smp) = (host.core.config.core, host.core.config.smp);
    let to = ShardMap::home_core(lane, smp);
    if to == own {
        return host.merges.local_messages.push_back((lane, body));
    }
    let body = Box::new(LaneMessage(LaneBody::ToLane(body.into_remote(own, to))));
    host.core.mesh_sends.push(CoreSend { to, message: CoreMessage::LaneTraffic { lane, body } });
}

pub(super) fn handle_from_lane(host: &mut Host, now: Time, lane: GroupId, body: FromLane<Bytes>) {
    let base = lane.base();
    let inlet = host.merges.receiver_for(lane);
    match body {
        FromLane::Report(standing) => {
            let heard = std::mem::replace(&mut inlet.report, standing).receives_all_entries;
            if heard != standing.receives_all_entries
                && let Some(i) = host.index_of(base)
            {
                host.touch(i);
            }
        }
        FromLane::Entries { request, entries } => {
            receive_entries(host, now, lane, request, entries);
        }
        FromLane::Compacted { request, first_index } => {
            if inlet.entry_request == EntryRequest::Entries(request) {
                inlet.entry_request = EntryRequest::Compacted(first_index);
            }
        }
        FromLane::ReadIndex { round, index } => finish_read_round(host, lane, round, index),
        FromLane::LogSkipRequest { upto } => return answer_log_skip_request(host, now, lane, upto),
        FromLane::LogFull => _ = host.merges.snapshot_requests.insert(base),
        FromLane::Removed => {
            let rounds: Vec<u64> = inlet.read_rounds.iter().map(|(round, _)| *round).collect();
            for round in rounds {
                finish_read_round(host, lane, round, None);
            }
            let waiting = host.merges.receiver_for(lane).take_waiters_upto(Index(u64::MAX));
            host.merges.forget(lane);
            fail_waiters(&mut host.core, lane, &waiting, Outcome::Unknown);
        }
    }
    host.merges.schedule_merge(base);
}

/// Passes a lane's committed entries to the merge, and keeps the requests that await them.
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
    let merging = replica.and_then(|replica| replica.lanes.merger.as_mut());
    let inlet = host.merges.receiver_for(lane);
    // Drop entries that answer an outdated request, because the lane sends them again for the current one.
    let mut merging = merging
        .filter(|it| !it.is_state_new && inlet.entry_request == EntryRequest::Entries(asked));
    let mut lost = Vec::new();
    for entry in entries {
        let (entry, waiting) = entry.into_entry();
        if merging.is_none() || !answers {
            lost.extend(waiting);
        } else if !waiting.is_empty() {
            inlet.waiters.push_back((entry.index, waiting));
        }
        if let Some(merging) = &mut merging {
            merging.merge.committed(wall, lane, to_merge_entry(&entry));
        }
    }
    fail_waiters(&mut host.core, lane, &lost, Outcome::Unknown);
}

/// Completes a read round with the lane's read index; `None` if the round failed.
fn finish_read_round(host: &mut Host, lane: GroupId, round: u64, index: Option<Index>) {
    let inlet = host.merges.receiver_for(lane);
    let Some(at) = inlet.read_rounds.iter().position(|(known, _)| *known == round) else { return };
    let (_, context) = inlet.read_rounds.swap_remove(at);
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
            host.merges.snapshot_requests.insert(lane.base());
        } else if !replica.is_quarantined() {
            replica.quarantine_for_gap(&mut host.core, now);
            host.touch(i);
        }
    } else {
        send_to_lane(host, lane, ToLane::AllowLogSkip { upto });
    }
}

/// Sends each lane the merge's requests and progress. Returns whether the next needed entry is missing on this node.
pub(super) fn update_lanes(host: &mut Host, merging: &mut Merger, inlets: &mut Readers) -> bool {
    let (is_new, map) = (std::mem::take(&mut merging.is_state_new), host.core.map.clone());
    merging.has_new_snapshot = false;
    let mut lacks = false;
    for (&lane, inlet) in inlets {
        if is_new {
            inlet.entry_request = EntryRequest::Unsent;
        }
        let (next_index, merge) = (merging.merge.next_index(lane), &merging.merge);
        let is_there = match (inlet.entry_request, next_index) {
            (EntryRequest::Unsent | EntryRequest::NoEntries, Some(_)) => true,
            (EntryRequest::Compacted(first), Some(next_index)) => {
                lacks |= first > next_index && merge.needs(lane);
                first <= next_index
            }
            _ => false,
        };
        if is_there {
            let request = host.core.next_id();
            (inlet.entry_request, inlet.is_saturated) = (EntryRequest::Entries(request), false);
            send_to_lane(host, lane, ToLane::Subscribe { request, next_index });
        }
        if std::mem::replace(&mut inlet.is_saturated, merging.is_saturated) != merging.is_saturated
        {
            send_to_lane(host, lane, ToLane::Backpressure(merging.is_saturated));
        }
        let point = match &merging.snapshot_positions {
            _ if is_planted(PlantedBug::LaneForgetsTooSoon) => merging.merge.point(lane),
            durable => durable.as_ref().and_then(|cut| cut.lanes.get(&lane)),
        };
        if let Some(point) = point.filter(|point| point.index > inlet.snapshot_index)
            && let Some(place) = snapshot_meta_of(point, map.group(lane))
        {
            inlet.snapshot_index = point.index;
            send_to_lane(host, lane, ToLane::Snapshotted(Box::new(place)));
        }
        let wanted = merging.merge.wanted(lane, inlet.report.last_timestamp);
        advance_time(host, lane, inlet, wanted);
    }
    lacks
}

/// Asks the lanes led here to advance to the highest timestamp of any lane, although this node does not merge them. The
/// merges on other nodes may be waiting for these lanes.
pub(super) fn update_lanes_without_state(host: &mut Host, base: GroupId, inlets: &mut Readers) {
    let own = host.index_of(base).map(|i| host.replicas[i].raft.last_timestamp());
    let stamps = inlets.values().map(|inlet| inlet.report.last_timestamp).chain(own);
    let highest = stamps.max().unwrap_or_default();
    for (&lane, inlet) in inlets {
        if own.is_none() && inlet.entry_request != EntryRequest::NoEntries {
            inlet.entry_request = EntryRequest::NoEntries;
            // The pending reads were dropped with the state machine, and a new one restarts its round numbers.
            inlet.read_rounds.clear();
            let request = host.core.next_id();
            send_to_lane(host, lane, ToLane::Subscribe { request, next_index: None });
        }
        let behind = inlet.report.last_timestamp < highest;
        advance_time(host, lane, inlet, Some(highest).filter(|_| behind));
    }
}

/// Asks a lane that is led here to advance to the timestamp that other lanes wait for, unless it was already asked.
fn advance_time(host: &mut Host, lane: GroupId, inlet: &mut LaneReader, stamp: Option<WallTime>) {
    let leads = inlet.report.role == LaneRole::Leads;
    if let Some(stamp) = stamp.filter(|&stamp| leads && stamp > inlet.target_timestamp) {
        inlet.target_timestamp = stamp;
        send_to_lane(host, lane, ToLane::AdvanceTo(stamp));
    }
}

/// Answers `Unknown` to the requests whose lanes' entries will not be merged here.
pub(super) fn fail_unmerged(core: &mut Core, merging: &Merger, inlets: &mut Readers, all: bool) {
    for (&lane, inlet) in inlets {
        let merged = merging.merge.point(lane).map_or(Index::ZERO, |point| point.index);
        let lost = inlet.take_waiters_upto(if all { Index(u64::MAX) } else { merged });
        fail_waiters(core, lane, &lost, Outcome::Unknown);
    }
}

/// Asks a lane for the read index of the round `context`.
pub(super) fn query_lane(host: &mut Host, lane: GroupId, inlet: &mut LaneReader, context: u64) {
    let round = host.core.next_id();
    inlet.read_rounds.push((round, context));
    send_to_lane(host, lane, ToLane::ReadIndex { round });
}

/// Replies with `outcome` to requests that `lane` cannot answer here.
pub(super) fn fail_waiters(core: &mut Core, lane: GroupId, waiting: &[Waiter], outcome: Outcome) {
    let (group, epoch) = (lane.base(), core.map.epoch);
    let context = Header { group, epoch, leader: core.known_leader(lane) };
    core.outbox.refuse_all(waiting, outcome, context);
}

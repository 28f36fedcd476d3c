//! The state's end of a lane: it takes the lane's committed entries in, on the core of the group's
//! state.

use sunstar_base::{Bytes, GroupId, Index, Time, WallTime};
use sunstar_placement::ShardMap;
use sunstar_wire::client::Outcome;

use crate::core::Core;
use crate::effects::{CoreMessage, CoreSend};
use crate::host::Host;
use crate::messages::lanes::{Body, FromLane, Handed, LaneMessage, Role, ToLane};
use crate::messages::requests::Waiting;
use crate::planted::{PlantedBug, is_planted};
use crate::state::clients::answers::Context;
use crate::state::merging::ends::{Inlet, Inlets, Wanted};
use crate::state::merging::{Merging, entry_of, meta_of};

/// Sends a message to a further lane of a group whose state lives on this core.
pub(super) fn tell_lane(host: &mut Host, lane: GroupId, body: ToLane) {
    let (own, smp) = (host.core.config.core, host.core.config.smp);
    let to = ShardMap::home_core(lane, smp);
    if to == own {
        return host.merges.said.push_back((lane, body));
    }
    let body = Box::new(LaneMessage(Body::ToLane(body.sent(own, to))));
    host.core.forwards.push(CoreSend { to, message: CoreMessage::Lane { lane, body } });
}

/// Handles a lane's message to its group's state.
pub(super) fn lane_told(host: &mut Host, now: Time, lane: GroupId, body: FromLane<Bytes>) {
    let base = lane.base();
    let inlet = host.merges.inlet(lane);
    match body {
        FromLane::Stands(standing) => {
            let heard = std::mem::replace(&mut inlet.standing, standing).hears_all;
            if heard != standing.hears_all
                && let Some(i) = host.position(base)
            {
                host.touch(i);
            }
        }
        FromLane::Entries { asked, entries } => take_entries(host, now, lane, asked, entries),
        FromLane::Lacks { asked, first } => {
            if inlet.wanted == Wanted::Entries(asked) {
                inlet.wanted = Wanted::Lacking(first);
            }
        }
        FromLane::Read { round, index } => round_ended(host, lane, round, index),
        FromLane::Skips { upto } => return answer_skip(host, now, lane, upto),
        FromLane::Crowded => _ = host.merges.crowded.insert(base),
        FromLane::Gone => {
            let rounds: Vec<u64> = inlet.rounds.iter().map(|(round, _)| *round).collect();
            for round in rounds {
                round_ended(host, lane, round, None);
            }
            let waiting = host.merges.inlet(lane).give_up(Index(u64::MAX));
            host.merges.forget(lane);
            refuse_for(&mut host.core, lane, &waiting, Outcome::Unknown);
        }
    }
    host.merges.look_at(base);
}

/// Passes a lane's committed entries to the merge, and keeps the requests that await them.
fn take_entries(
    host: &mut Host,
    now: Time,
    lane: GroupId,
    asked: u64,
    entries: Vec<Handed<Bytes>>,
) {
    let state = host.position(lane.base());
    let wall = state.map(|i| host.log_time(i, now)).unwrap_or_default();
    let replica = state.map(|i| &mut host.replicas[i]);
    let answers = replica.as_ref().is_some_and(|replica| !replica.is_quarantined());
    let merging = replica.and_then(|replica| replica.lanes.merging.as_mut());
    let inlet = host.merges.inlet(lane);
    // Entries sent for an earlier request are dropped: they come again.
    let mut merging = merging.filter(|it| !it.is_new && inlet.wanted == Wanted::Entries(asked));
    let mut lost = Vec::new();
    for entry in entries {
        let (entry, waiting) = entry.into_entry();
        if merging.is_none() || !answers {
            lost.extend(waiting);
        } else if !waiting.is_empty() {
            inlet.waiting.push_back((entry.index, waiting));
        }
        if let Some(merging) = &mut merging {
            merging.merge.committed(wall, lane, entry_of(&entry));
        }
    }
    refuse_for(&mut host.core, lane, &lost, Outcome::Unknown);
}

/// Takes the read index of a round that a lane was asked for; `None` if the round failed.
fn round_ended(host: &mut Host, lane: GroupId, round: u64, index: Option<Index>) {
    let inlet = host.merges.inlet(lane);
    let Some(at) = inlet.rounds.iter().position(|(known, _)| *known == round) else { return };
    let (_, context) = inlet.rounds.swap_remove(at);
    let Some(i) = host.position(lane.base()) else { return };
    host.replicas[i].requests.round_ended(context, index);
}

/// Answers a lane that asks whether its log may skip to `upto`. The state must first durably
/// include that entry, so this asks for a snapshot or for the leader's state. A state that is
/// leaving or absent has no objection.
fn answer_skip(host: &mut Host, now: Time, lane: GroupId, upto: Index) {
    let state = host.position(lane.base());
    let stays = |&i: &usize| host.replicas[i].membership.stays();
    if let Some(i) = state.filter(stays) {
        let replica = &mut host.replicas[i];
        if replica.covers(lane) >= upto {
            host.merges.crowded.insert(lane.base());
        } else if !replica.is_quarantined() {
            replica.lack_entries(&mut host.core, now);
            host.touch(i);
        }
    } else {
        tell_lane(host, lane, ToLane::MaySkip { upto });
    }
}

/// Tells the lanes what the merge wants of them. Returns whether an entry that it needs next is
/// nowhere on this node.
pub(super) fn tell_lanes(host: &mut Host, merging: &mut Merging, inlets: &mut Inlets) -> bool {
    let (is_new, map) = (std::mem::take(&mut merging.is_new), host.core.map.clone());
    merging.has_covered = false;
    let mut lacks = false;
    for (&lane, inlet) in inlets {
        if is_new {
            inlet.wanted = Wanted::Unsaid;
        }
        let (next, merge) = (merging.merge.next_index(lane), &merging.merge);
        let is_there = match (inlet.wanted, next) {
            (Wanted::Unsaid | Wanted::Nothing, Some(_)) => true,
            (Wanted::Lacking(first), Some(next)) => {
                lacks |= first > next && merge.needs(lane);
                first <= next
            }
            _ => false,
        };
        if is_there {
            let asked = host.core.next_number();
            (inlet.wanted, inlet.is_saturated) = (Wanted::Entries(asked), false);
            tell_lane(host, lane, ToLane::Wants { asked, next });
        }
        if std::mem::replace(&mut inlet.is_saturated, merging.is_saturated) != merging.is_saturated
        {
            tell_lane(host, lane, ToLane::Saturated(merging.is_saturated));
        }
        let point = match &merging.durable {
            _ if is_planted(PlantedBug::LaneForgetsTooSoon) => merging.merge.point(lane),
            durable => durable.as_ref().and_then(|cut| cut.lanes.get(&lane)),
        };
        if let Some(point) = point.filter(|point| point.index > inlet.covered)
            && let Some(place) = meta_of(point, map.group(lane))
        {
            inlet.covered = point.index;
            tell_lane(host, lane, ToLane::Covered(Box::new(place)));
        }
        let wanted = merging.merge.wanted(lane, inlet.standing.appended);
        tell_stamp(host, lane, inlet, wanted);
    }
    lacks
}

/// Keeps the lanes led here writing up to the others' timestamps, although this node has no merging
/// state. Other nodes may be waiting for them.
pub(super) fn tell_lanes_without_state(host: &mut Host, base: GroupId, inlets: &mut Inlets) {
    let own = host.position(base).map(|i| host.replicas[i].raft.last_timestamp());
    let stamps = inlets.values().map(|inlet| inlet.standing.appended).chain(own);
    let highest = stamps.max().unwrap_or_default();
    for (&lane, inlet) in inlets {
        if own.is_none() && inlet.wanted != Wanted::Nothing {
            inlet.wanted = Wanted::Nothing;
            // The reads went with the state. A new state numbers its rounds anew.
            inlet.rounds.clear();
            let asked = host.core.next_number();
            tell_lane(host, lane, ToLane::Wants { asked, next: None });
        }
        let behind = inlet.standing.appended < highest;
        tell_stamp(host, lane, inlet, Some(highest).filter(|_| behind));
    }
}

/// Tells a lane that is led here the timestamp that others wait for, unless it was told already.
fn tell_stamp(host: &mut Host, lane: GroupId, inlet: &mut Inlet, stamp: Option<WallTime>) {
    let leads = inlet.standing.role == Role::Leads;
    if let Some(stamp) = stamp.filter(|&stamp| leads && stamp > inlet.up_to) {
        inlet.up_to = stamp;
        tell_lane(host, lane, ToLane::UpTo(stamp));
    }
}

/// Answers `Unknown` to the requests whose lanes' entries will not be merged here.
pub(super) fn give_up_unmerged(core: &mut Core, merging: &Merging, inlets: &mut Inlets, all: bool) {
    for (&lane, inlet) in inlets {
        let merged = merging.merge.point(lane).map_or(Index::ZERO, |point| point.index);
        let lost = inlet.give_up(if all { Index(u64::MAX) } else { merged });
        refuse_for(core, lane, &lost, Outcome::Unknown);
    }
}

/// Asks a lane for the read index of the round `context`.
pub(super) fn ask_lane(host: &mut Host, lane: GroupId, inlet: &mut Inlet, context: u64) {
    let round = host.core.next_number();
    inlet.rounds.push((round, context));
    tell_lane(host, lane, ToLane::Read { round });
}

/// Replies with `outcome` to requests that `lane` cannot answer here.
pub(super) fn refuse_for(core: &mut Core, lane: GroupId, waiting: &[Waiting], outcome: Outcome) {
    let (group, epoch) = (lane.base(), core.map.epoch);
    let context = Context { group, epoch, leader: core.known_leader(lane) };
    core.outbox.refuse_all(waiting, outcome, context);
}

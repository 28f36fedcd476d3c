//! Merging's part of a turn: passes requests to lanes, and applies their entries in the merged order.

use sunstar_base::{GroupId, Index, Time, WallTime};
use sunstar_merge::{Content, Entry, Merged, Refusal};
use sunstar_raft::{self as raft, EntryKind};

use super::inlet::{
    ask_lane, give_up_unmerged, lane_told, tell_lane, tell_lanes, tell_lanes_without_state,
};
use super::outlet::{lane_clock, let_out, state_told, write_up_to};
use crate::core::Core;
use crate::effects::Effects;
use crate::host::Host;
use crate::messages::lanes::{Body, LaneMessage, Role, ToLane};
use crate::messages::requests::Waiting;
use crate::replica::Replica;
use crate::state::current_entry::apply_empty;
use crate::state::merging::ends::{Inlet, Inlets};
use crate::state::merging::{Lanes, Merging, entry_of};

/// Bytes of merged entries that a group applies at once, about: as many as a group with one lane
/// applies in a turn.
const TURN_BYTES: usize = 1 << 20;

/// How often the lanes and states of one core exchange messages within a turn, so that a state's
/// request is answered in the same turn.
const EXCHANGES: usize = 3;

/// Schedules a merge or a lane's report, if the replica at `i` has something new.
pub(crate) fn note_merging(host: &mut Host, i: usize) {
    let replica = &host.replicas[i];
    if replica.lanes.is_stateless() {
        if replica.has_to_tell(host.core.config.node) {
            host.merges.tell(i);
        }
    } else if (replica.lanes.merging.is_some() || host.merges.inlets.contains_key(&replica.group))
        && replica.is_news()
    {
        host.merges.due.insert(replica.group);
    }
}

/// Handles another core's message from a lane or to one.
pub(crate) fn lane_message(host: &mut Host, now: Time, lane: GroupId, body: LaneMessage) {
    match body.0 {
        Body::FromLane(body) => lane_told(host, now, lane, body.received()),
        Body::ToLane(body) => state_told(host, now, lane, body),
    }
}

/// Has the lanes here report, and the states here merge what is new. Returns whether some replica
/// has effects to perform.
pub(crate) fn merge_lanes(host: &mut Host, now: Time) -> bool {
    let mut touched = false;
    for _ in 0..EXCHANGES {
        if !host.merges.is_due() {
            break;
        }
        for i in std::mem::take(&mut host.merges.telling) {
            if let_out(host, now, i) {
                host.touch(i);
                touched = true;
            }
            host.count(i);
        }
        for base in std::mem::take(&mut host.merges.due) {
            let mut inlets = host.merges.inlets.remove(&base).unwrap_or_default();
            if let Some(i) =
                host.position(base).filter(|&i| host.replicas[i].lanes.merging.is_some())
            {
                touched |= merge_group(host, now, i, &mut inlets);
                host.count(i);
            } else {
                tell_lanes_without_state(host, base, &mut inlets);
            }
            if !inlets.is_empty() {
                host.merges.inlets.insert(base, inlets);
            }
        }
        deliver(host, now);
    }
    touched
}

/// Delivers the messages from states on this core to lanes on this core.
fn deliver(host: &mut Host, now: Time) {
    while let Some((lane, body)) = host.merges.said.pop_front() {
        state_told(host, now, lane, body);
    }
}

/// The further lane that takes this node's commands and reads for a group; `None` for the first
/// lane. It is the lowest one led here, so that a client's requests stay in order.
pub(crate) fn lane_for(host: &Host, base: usize) -> Option<GroupId> {
    let replica = &host.replicas[base];
    let merging = replica.lanes.merging.as_ref()?;
    let inlets = host.merges.inlets.get(&replica.group)?;
    merging.lane_for(replica, inlets)
}

/// Whether a group may take `bytes` more of commands, through `lane` unless that is its first one.
///
/// # Errors
/// If too much waits for another lane, which has fallen silent.
pub(crate) fn admit(
    host: &Host,
    base: usize,
    lane: Option<GroupId>,
    bytes: usize,
) -> Result<(), Refusal> {
    let Replica { lanes: Lanes { merging, .. }, group, .. } = &host.replicas[base];
    let lane = lane.unwrap_or(*group);
    merging.as_ref().map_or(Ok(()), |merging| merging.merge.admit(lane, bytes))
}

/// Passes the commands queued at each group's state on to the further lane that takes them.
pub(crate) fn pass_commands_on(host: &mut Host, now: Time) {
    if host.merges.inlets.is_empty() {
        return;
    }
    for i in std::mem::take(&mut host.queued) {
        if let Some(lane) = lane_for(host, i)
            && host.replicas[i].prepare_allowance(&mut host.core, now)
        {
            let time = host.log_time(i, now);
            while let Some(mut proposal) = host.replicas[i].requests.take_proposal() {
                host.replicas[i].append_allowance(&host.core, now, &mut proposal.payload);
                tell_lane(host, lane, ToLane::Commands(proposal, time));
            }
            host.count(i);
        }
        if host.replicas[i].has_to_propose() {
            host.queued.push(i);
        }
    }
    deliver(host, now);
}

/// The timestamp for the next entry of a replica's log.
pub(crate) fn next_stamp(host: &mut Host, i: usize, now: Time) -> WallTime {
    let (wall, replica) = (host.log_time(i, now), &host.replicas[i]);
    match &replica.lanes.merging {
        Some(merging) => merging.merge.stamp(wall, replica.raft.last_timestamp()),
        None => lane_clock(host, i, wall),
    }
}

/// Merges and applies a group's new entries, answers its reads and updates its lanes. Returns
/// whether the replica has effects to perform.
fn merge_group(host: &mut Host, now: Time, base: usize, inlets: &mut Inlets) -> bool {
    let wall = host.log_time(base, now);
    let mut merging = host.replicas[base].lanes.merging.take().expect("looked at before");
    let whole = merging.take_from(wall, &host.replicas[base]);
    for (&lane, inlet) in &*inlets {
        merging.merge.appended(wall, lane, inlet.standing.appended);
    }
    // Entries that an installed snapshot includes are not merged here, so their outcome is unknown.
    let replica = &mut host.replicas[base];
    let (group, is_quarantined) = (replica.group, replica.is_quarantined());
    let merged = merging.merge.point(group).map_or(Index::ZERO, |point| point.index);
    replica.give_up_awaited(&mut host.core, merged);
    give_up_unmerged(&mut host.core, &merging, inlets, is_quarantined);
    let before = merging.merge.index();
    let was_awaited = host.replicas[base].time.is_expiry_awaited();
    let answer = |replica: &mut Replica, core: &mut Core, merging: &Merging| {
        replica.answer_confirmed(core, wall, |lane, index| {
            matches!(merging.merge.read_index(lane.unwrap_or(group), index), Ok(Some(_)))
        })
    };
    let replica = &mut host.replicas[base];
    replica.machine.begin_slice();
    replica.answer_reads_first(&mut host.core, |it, core| _ = answer(it, core, &merging));
    let has_more = apply_merged(host, base, &mut merging, inlets, now, wall);
    if answer(&mut host.replicas[base], &mut host.core, &merging) || has_more {
        host.merges.due.insert(group);
    }
    merging.is_saturated =
        has_more && matches!(merging.merge.admit(group, 0), Err(Refusal::Stalled { .. }));
    let lacks = tell_lanes(host, &mut merging, inlets) || !whole;
    ask_for_reads(host, now, base, &merging, inlets);
    let last = host.replicas[base].raft.last_timestamp();
    if let Some(stamp) = merging.merge.wanted(group, last) {
        write_up_to(host, now, base, stamp);
    }
    let replica = &mut host.replicas[base];
    let mut touched = merging.merge.index() > before
        || !replica.output.is_empty()
        || replica.machine.is_suspended()
        || replica.time.is_expiry_awaited() && !was_awaited;
    replica.lanes.merging = Some(merging);
    if lacks && !is_quarantined {
        replica.lack_entries(&mut host.core, now);
        touched = true;
    }
    if touched {
        host.touch(base);
    }
    touched
}

/// Applies what is merged, as far as one turn may. Returns whether there may be more.
fn apply_merged(
    host: &mut Host,
    base: usize,
    merging: &mut Merging,
    inlets: &mut Inlets,
    now: Time,
    wall: WallTime,
) -> bool {
    let replica = &mut host.replicas[base];
    let mut left = TURN_BYTES;
    while left > 0 && replica.may_begin(&host.core) {
        if !replica.may_merge(&mut host.core, now, merging.next_commands()) {
            return false;
        }
        let Some(merged) = merging.merge.take_merged(wall) else { return false };
        merging.waits = merging.waits - merging.waits / 16 + merged.waited.0;
        let Entry { index, term, .. } = merged.entry;
        left = left.saturating_sub(merged.entry.cost());
        let waiting = match inlets.get_mut(&merged.lane) {
            Some(inlet) => inlet.settle(index),
            None => replica.settle(&mut host.core, term, index),
        };
        replica.apply_merged(&mut host.core, merged, waiting);
    }
    true
}

/// Begins a read round, if one is wanted, at the lane that is led here or at the group's own.
fn ask_for_reads(host: &mut Host, now: Time, base: usize, merging: &Merging, inlets: &mut Inlets) {
    let replica = &mut host.replicas[base];
    let lane = merging.lane_for(replica, inlets);
    let Some((lane, inlet)) = lane.and_then(|lane| Some((lane, inlets.get_mut(&lane)?))) else {
        return replica.ask(&mut host.core, now);
    };
    if let Some(context) = replica.requests.begin_round_at(lane) {
        ask_lane(host, lane, inlet, context);
    }
}

/// Begins a snapshot of a state that other cores' logs wait for.
pub(crate) fn cover_lanes(host: &mut Host, effects: &mut Effects) {
    for group in host.merges.crowded.clone() {
        let state = host.position(group);
        if state.is_some_and(|i| !host.may_cover(i) || host.replicas[i].machine.is_suspended()) {
            continue;
        }
        host.merges.crowded.remove(&group);
        if let Some(i) = state {
            return host.core.make_trim(&mut host.replicas[i], effects);
        }
    }
}

impl Merging {
    /// Passes the new committed entries of the group's own log to the merge. Returns whether the
    /// log still had all that the merge needs.
    fn take_from(&mut self, wall: WallTime, own: &Replica) -> bool {
        let (group, upto) = (own.group, own.raft.applied_index());
        self.saw = (upto, own.raft.last_timestamp());
        self.merge.appended(wall, group, own.raft.last_timestamp());
        let next = self.merge.next_index(group).filter(|&next| next <= upto);
        let Some(next) = next else { return true };
        let Some(entries) = own.raft.entries_between(next.previous(), upto) else {
            return !self.merge.needs(group);
        };
        for entry in entries {
            self.merge.committed(wall, group, entry_of(entry));
        }
        true
    }

    /// The further lane that takes this node's requests: see [`lane_for`].
    fn lane_for(&self, own: &Replica, inlets: &Inlets) -> Option<GroupId> {
        // After an outage only the first lane's leader knows what time it is. A key that was stamped before it has said
        // so would lose the outage from its life.
        let lacks_time = !own.time.has_counted() && own.machine.rules().counts_outages();
        if own.is_leader() || lacks_time {
            return None;
        }
        let taking = |role| {
            let of = |(lane, inlet): (&GroupId, &Inlet)| {
                (inlet.standing.role == role && self.merge.takes_part(*lane)).then_some(*lane)
            };
            inlets.iter().find_map(of)
        };
        let awaits = || taking(Role::Awaits).filter(|_| !own.awaits_leader());
        taking(Role::Leads).or_else(awaits)
    }
}

impl Replica {
    /// Whether the replica's log has entries that the merge has not seen, or the merge has other
    /// work.
    fn is_news(&self) -> bool {
        let Some(merging) = &self.lanes.merging else { return true };
        merging.saw != (self.raft.applied_index(), self.raft.last_timestamp())
            || merging.is_new
            || merging.has_covered
            || self.requests.has_reads_due()
    }

    /// Applies an entry in its place in the merged order.
    fn apply_merged(&mut self, core: &mut Core, merged: Merged, waiting: Vec<Waiting>) {
        self.publisher.prepare(
            &mut self.machine,
            &core.broker,
            (merged.lane == self.group).then_some(merged.entry.term),
        );
        let Merged { index, entry: Entry { term, timestamp, content, .. }, .. } = merged;
        // Each lane has its own terms. The state only needs them to ascend.
        let term = term.max(self.machine.applied().1);
        if let Content::Commands(payload) = content {
            let entry = raft::Entry { term, index, timestamp, kind: EntryKind::Command, payload };
            if !self.apply_commands(core, &entry, waiting) {
                return;
            }
        } else {
            apply_empty(&mut self.machine, index, term, timestamp);
        }
        self.count_removals(core);
        self.note_applied(index);
    }
}

//! Where a lane's log leaves its core: the replica of a lane has no state, and hands on what is committed.
//!
//! The lane is a Raft group like any other. Its snapshots are small: they only say where the log
//! goes on. They never reach further than a durable snapshot of the state, so the state keeps for
//! good all that the log drops.

use sunstar_base::{Bytes, GroupId, Index, Micros, NodeId, Time, WallTime};
use sunstar_placement::ShardMap;
use sunstar_raft::ReadError;
use sunstar_wire::client::Outcome;

use super::inlet::{lane_told, refuse_for};
use crate::effects::{CoreMessage, CoreSend};
use crate::host::Host;
use crate::messages::lanes::{Body, FromLane, Handed, LaneMessage, Role, Standing, ToLane};
use crate::replica::Replica;
use crate::state::merging::ends::Wants;

/// Bytes of entries that are handed on in one turn, about.
const TURN_BYTES: usize = 4 << 20;

/// How long a lane whose log has no room waits for a snapshot of the state, before its entries are written again.
const SNAPSHOT_TIMEOUT: Micros = Micros::from_secs(10);

impl Replica {
    fn standing(&self, own: NodeId) -> Standing {
        let role = if self.is_leader() && self.raft.transfer_target().is_none() {
            Role::Leads
        } else if self.awaits_leader() {
            Role::Awaits
        } else {
            Role::Follows
        };
        Standing { appended: self.raft.last_timestamp(), role, hears_all: self.hears_all(own) }
    }

    /// Begins the read rounds that the state wants of a lane, as far as a leader can be asked.
    fn ask_for_state(&mut self, now: Time) {
        let awaits = self.awaits_leader();
        let Some(outlet) = &mut self.lanes.outlet else { return };
        for round in std::mem::take(&mut outlet.rounds) {
            match self.raft.read(now, round, &mut self.output) {
                Ok(()) => {}
                Err(ReadError::NoLeader) if !awaits => outlet.read(round, None),
                // A leader or its first commit gives this replica another turn.
                Err(ReadError::NotReady | ReadError::NoLeader) => outlet.rounds.push(round),
            }
        }
    }

    /// Whether a lane's replica has something to report to its group's state.
    pub(super) fn has_to_tell(&self, own: NodeId) -> bool {
        let Some(outlet) = &self.lanes.outlet else { return false };
        let behind = match outlet.wants {
            Wants::Entries { next, .. } => next <= self.raft.applied_index(),
            Wants::Nothing => !self.is_quiescent(),
            Wants::Unknown => false,
        };
        let asks = !(outlet.read.is_empty() && outlet.rounds.is_empty());
        behind || asks || outlet.told != Some(self.standing(own))
    }
}

/// Sends a message from a lane to the state of its group.
fn tell_state_of(host: &mut Host, now: Time, lane: GroupId, body: FromLane<Bytes>) {
    let (own, smp) = (host.core.config.core, host.core.config.smp);
    let to = ShardMap::home_core(lane.base(), smp);
    if to == own {
        return lane_told(host, now, lane, body);
    }
    let body = Box::new(LaneMessage(Body::FromLane(body.sent(own, to))));
    host.core.forwards.push(CoreSend { to, message: CoreMessage::Lane { lane, body } });
}

/// Handles a message from a group's state to one of its lanes.
pub(super) fn state_told(host: &mut Host, now: Time, lane: GroupId, body: ToLane) {
    let Some(i) = host.position(lane) else {
        return told_in_vain(host, now, lane, body);
    };
    if let ToLane::Commands(_, time) = body {
        host.replicas[i].time.observe(now, time);
    }
    let wall = host.log_time(i, now);
    let outlet = host.replicas[i].lanes.outlet.as_mut().expect("only lanes are told");
    match body {
        ToLane::Wants { asked, next } => {
            let entries = |next| Wants::Entries { asked, next };
            outlet.wants = next.map_or(Wants::Nothing, entries);
            outlet.is_saturated = false;
        }
        ToLane::Covered(place) => {
            outlet.may_skip = outlet.may_skip.max(place.index);
            outlet.covered = *place;
            outlet.crowded_at = None;
        }
        ToLane::MaySkip { upto } => outlet.may_skip = outlet.may_skip.max(upto),
        ToLane::UpTo(stamp) => {
            outlet.up_to = outlet.up_to.max(stamp);
            outlet.clock.follow(wall, stamp);
        }
        ToLane::Commands(proposal, _) => return host.take_commands(i, proposal),
        ToLane::Saturated(is_saturated) => outlet.is_saturated = is_saturated,
        ToLane::Read { round } => outlet.rounds.push(round),
    }
    host.merges.tell(i);
}

/// Fails the commands or the read of a message for a lane that is not here, so that no client waits
/// for it.
fn told_in_vain(host: &mut Host, now: Time, lane: GroupId, body: ToLane) {
    match body {
        ToLane::Commands(proposal, _) => {
            refuse_for(&mut host.core, lane, &proposal.waiting, Outcome::NotLeader);
        }
        ToLane::Read { round } => {
            tell_state_of(host, now, lane, FromLane::Read { round, index: None });
        }
        _ => {}
    }
}

/// Has a lane write up to the others' timestamps and report what is new. Returns whether its
/// replica has effects to perform.
pub(super) fn let_out(host: &mut Host, now: Time, i: usize) -> bool {
    let (own, lane) = (host.core.config.node, host.replicas[i].group);
    if !host.replicas[i].is_here() {
        return false;
    }
    let up_to = host.replicas[i].lanes.outlet.as_ref().expect("a lane has one").up_to;
    write_up_to(host, now, i, up_to);
    host.replicas[i].ask_for_state(now);
    hand_on(host, now, i);
    let replica = &mut host.replicas[i];
    let (standing, outlet) = (replica.standing(own), replica.lanes.outlet.as_mut());
    let outlet = outlet.expect("a lane has one");
    let is_new = outlet.told.replace(standing) != Some(standing);
    for (round, index) in std::mem::take(&mut outlet.read) {
        tell_state_of(host, now, lane, FromLane::Read { round, index });
    }
    if is_new {
        tell_state_of(host, now, lane, FromLane::Stands(standing));
    }
    !host.replicas[i].output.is_empty()
}

/// Sends a lane's committed entries to the state, as many as one turn may.
fn hand_on(host: &mut Host, now: Time, i: usize) {
    let replica = &mut host.replicas[i];
    let (lane, applied) = (replica.group, replica.raft.applied_index());
    let outlet = replica.lanes.outlet.as_mut().expect("a lane has one");
    if outlet.wants == Wants::Nothing {
        // There is no state here that could answer.
        return replica.refuse_all_requests(&mut host.core);
    }
    let Wants::Entries { asked, next } = outlet.wants else { return };
    if next > applied {
        return;
    }
    let Some(entries) = replica.raft.entries_between(next.previous(), applied) else {
        outlet.wants = Wants::Unknown;
        let first = replica.raft.first_index();
        return tell_state_of(host, now, lane, FromLane::Lacks { asked, first });
    };
    let mut left = TURN_BYTES;
    let fits = |entry: &&sunstar_raft::Entry| {
        let fits = left > 0;
        left = left.saturating_sub(entry.cost());
        fits
    };
    let entries = entries.take_while(fits).map(|entry| Handed::new(entry, Vec::new()));
    let mut entries: Vec<Handed<Bytes>> = entries.collect();
    for entry in &mut entries {
        entry.waiting = replica.settle(&mut host.core, entry.term, entry.index);
    }
    let next = next.plus(entries.len() as u64);
    replica.lanes.outlet.as_mut().expect("a lane has one").wants = Wants::Entries { asked, next };
    tell_state_of(host, now, lane, FromLane::Entries { asked, entries });
    if next <= applied {
        host.merges.tell(i);
    }
}

/// The timestamp for the next entry of a lane's log.
pub(super) fn lane_clock(host: &Host, i: usize, wall: WallTime) -> WallTime {
    host.replicas[i].lanes.outlet.as_ref().map_or(wall, |outlet| outlet.clock.read(wall))
}

/// Whether a replica's log may skip to `index`. A lane's may if the state includes that entry. If
/// that is not known here, the state is asked, and the leader offers the position again later.
pub(crate) fn may_skip(host: &mut Host, now: Time, i: usize, index: Index) -> bool {
    let lane = host.replicas[i].group;
    let may = host.replicas[i].lanes.outlet.as_ref().is_none_or(|outlet| outlet.may_skip >= index);
    if !may {
        tell_state_of(host, now, lane, FromLane::Skips { upto: index });
    }
    may
}

/// Asks the state for a snapshot, because the log has no room for a lane's entries that the state
/// has applied but not stored. Returns whether to wait for that snapshot.
pub(crate) fn ask_to_cover(host: &mut Host, now: Time, i: usize) -> bool {
    let lane = host.replicas[i].group;
    let Some(outlet) = &mut host.replicas[i].lanes.outlet else { return false };
    let is_first = outlet.crowded_at.is_none();
    if outlet.crowded_at.is_some_and(|at| now < at + SNAPSHOT_TIMEOUT) {
        return true;
    }
    outlet.crowded_at = Some(now);
    tell_state_of(host, now, lane, FromLane::Crowded);
    is_first
}

/// Tells the group's state that a lane's replica has left this node.
pub(crate) fn lane_gone(host: &mut Host, now: Time, lane: GroupId) {
    if lane.lane() > 0 {
        tell_state_of(host, now, lane, FromLane::Gone);
    }
}

/// Has a lane's leader propose an empty entry at `stamp`, which other lanes have reached and wait
/// for.
pub(super) fn write_up_to(host: &mut Host, now: Time, i: usize, stamp: WallTime) {
    // Without this entry the whole group stands still, so only terms and votes come first.
    let may_write = !host.core.persistence.is_reserve_low();
    let Replica { raft, output, .. } = &mut host.replicas[i];
    if may_write && stamp > raft.last_timestamp() {
        // A replica that does not lead, or is handing over, leaves the entry to the leader.
        let _ = raft.propose(now, stamp, Bytes::default(), output);
    }
}

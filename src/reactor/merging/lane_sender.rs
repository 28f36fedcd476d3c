//! The sending end of a lane: its replica has no state machine, and forwards committed entries to the group's core.
//!
//! The lane is a Raft group like any other. Its snapshots are small: they only record where the log continues. They
//! never reach further than a durable snapshot of the state, so that snapshot covers every entry that the log drops.

use sunstar_base::{Bytes, GroupId, Index, Micros, NodeId, Time, WallTime};
use sunstar_placement::ShardMap;
use sunstar_raft::ReadError;
use sunstar_wire::client::Outcome;

use super::lane_reader::{fail_waiters, handle_from_lane};
use crate::effects::{CoreMessage, CoreSend};
use crate::host::Host;
use crate::messages::lanes::{
    FromLane, LaneBody, LaneEntry, LaneMessage, LaneReport, LaneRole, ToLane,
};
use crate::replica::Replica;
use crate::state::merging::endpoints::Subscription;

/// The approximate limit on the bytes of entries that a lane forwards per event-loop turn.
const BYTES_PER_TURN: usize = 4 << 20;

/// How long a lane with a full log waits for a snapshot of the state, before its entries are copied forward instead.
const SNAPSHOT_TIMEOUT: Micros = Micros::from_secs(10);

impl Replica {
    fn lane_report(&self, own: NodeId) -> LaneReport {
        let role = if self.is_leader() && self.raft.transfer_target().is_none() {
            LaneRole::Leader
        } else if self.awaits_leader() {
            LaneRole::AwaitingLeader
        } else {
            LaneRole::Follower
        };
        let receives_all_entries = self.receives_all_entries(own);
        LaneReport { last_timestamp: self.raft.last_timestamp(), role, receives_all_entries }
    }

    /// Starts the read-index rounds that the state machine requested from this lane, if a leader is available.
    fn start_lane_reads(&mut self, now: Time) {
        let awaits = self.awaits_leader();
        let Some(sender) = &mut self.lanes.sender else { return };
        for round in std::mem::take(&mut sender.pending_reads) {
            match self.raft.read(now, round, &mut self.output) {
                Ok(()) => {}
                Err(ReadError::NoLeader) if !awaits => sender.finished_reads.push((round, None)),
                // Retry later: this replica runs again when a leader is elected or commits its first entry.
                Err(ReadError::NotReady | ReadError::NoLeader) => sender.pending_reads.push(round),
            }
        }
    }

    /// Whether a lane's replica has something to report to its group's state machine.
    pub(super) fn has_lane_updates(&self, own: NodeId) -> bool {
        let Some(sender) = &self.lanes.sender else { return false };
        let behind = match sender.subscription {
            Subscription::Entries { next_index, .. } => next_index <= self.raft.applied_index(),
            Subscription::NoEntries => !self.is_quiescent(),
            Subscription::Unknown => false,
        };
        let asks = !(sender.finished_reads.is_empty() && sender.pending_reads.is_empty());
        behind || asks || sender.last_report != Some(self.lane_report(own))
    }
}

fn send_to_state(host: &mut Host, now: Time, lane: GroupId, body: FromLane<Bytes>) {
    let (own, smp) = (host.core.config.core, host.core.config.smp);
    let to = ShardMap::home_core(lane.base(), smp);
    if to == own {
        return handle_from_lane(host, now, lane, body);
    }
    let body = Box::new(LaneMessage(LaneBody::FromLane(body.into_remote(own, to))));
    host.core.mesh_sends.push(CoreSend { to, message: CoreMessage::LaneTraffic { lane, body } });
}

pub(super) fn handle_message_to_lane(host: &mut Host, now: Time, lane: GroupId, body: ToLane) {
    let Some(i) = host.index_of(lane) else { return fail_for_absent_lane(host, now, lane, body) };
    if let ToLane::Commands(_, time) = body {
        host.replicas[i].time.advance_log_time(now, time);
    }
    let wall = host.log_time(i, now);
    let sender = host.replicas[i].lanes.sender.as_mut().expect("only lanes are told");
    match body {
        ToLane::Subscribe { request, next_index } => {
            let entries = |next_index| Subscription::Entries { request, next_index };
            sender.subscription = next_index.map_or(Subscription::NoEntries, entries);
            sender.is_apply_backlogged = false;
        }
        ToLane::SnapshotDurable(meta) => {
            sender.skippable_index = sender.skippable_index.max(meta.index);
            sender.last_snapshot = *meta;
            sender.snapshot_requested_at = None;
        }
        ToLane::AllowLogSkip { upto } => sender.skippable_index = sender.skippable_index.max(upto),
        ToLane::AdvanceTimestamp(stamp) => {
            sender.target_timestamp = sender.target_timestamp.max(stamp);
            sender.clock.follow(wall, stamp);
        }
        ToLane::Commands(proposal, _) => return host.queue_lane_commands(i, proposal),
        ToLane::Backpressure(is_saturated) => sender.is_apply_backlogged = is_saturated,
        ToLane::ReadIndex { round } => sender.pending_reads.push(round),
    }
    host.merge_queues.schedule_flush(i);
}

/// Fails the commands or read-index request sent to a lane without a replica here, so that no client keeps waiting.
fn fail_for_absent_lane(host: &mut Host, now: Time, lane: GroupId, body: ToLane) {
    match body {
        ToLane::Commands(proposal, _) => {
            fail_waiters(&mut host.core, lane, &proposal.waiters, Outcome::NotLeader);
        }
        ToLane::ReadIndex { round } => {
            send_to_state(host, now, lane, FromLane::ReadIndex { round, index: None });
        }
        _ => {}
    }
}

/// Advances a secondary lane's log to the timestamp of its group's other logs, and sends its new entries and status to
/// the state machine. Returns whether its replica has effects to perform.
pub(super) fn flush_lane(host: &mut Host, now: Time, i: usize) -> bool {
    let (own, lane) = (host.core.config.node, host.replicas[i].group);
    if !host.replicas[i].is_hosted() {
        return false;
    }
    let up_to = host.replicas[i].lanes.sender.as_ref().expect("a lane has one").target_timestamp;
    advance_timestamp(host, now, i, up_to);
    host.replicas[i].start_lane_reads(now);
    forward_entries(host, now, i);
    let replica = &mut host.replicas[i];
    let (report, sender) = (replica.lane_report(own), replica.lanes.sender.as_mut());
    let sender = sender.expect("a lane has one");
    let is_new = sender.last_report.replace(report) != Some(report);
    for (round, index) in std::mem::take(&mut sender.finished_reads) {
        send_to_state(host, now, lane, FromLane::ReadIndex { round, index });
    }
    if is_new {
        send_to_state(host, now, lane, FromLane::Report(report));
    }
    !host.replicas[i].output.is_empty()
}

/// Sends a lane's committed entries to the state machine, up to `BYTES_PER_TURN`.
fn forward_entries(host: &mut Host, now: Time, i: usize) {
    let replica = &mut host.replicas[i];
    let (lane, applied) = (replica.group, replica.raft.applied_index());
    let sender = replica.lanes.sender.as_mut().expect("a lane has one");
    if sender.subscription == Subscription::NoEntries {
        // This node has no state machine for the group, so the requests can never be answered.
        return replica.refuse_all_requests(&mut host.core);
    }
    let Subscription::Entries { request, next_index } = sender.subscription else { return };
    if next_index > applied {
        return;
    }
    let Some(entries) = replica.raft.entries_between(next_index.previous(), applied) else {
        sender.subscription = Subscription::Unknown;
        let first_index = replica.raft.first_index();
        return send_to_state(host, now, lane, FromLane::Compacted { request, first_index });
    };
    let mut left = BYTES_PER_TURN;
    let fits = |entry: &&sunstar_raft::Entry| {
        let fits = left > 0;
        left = left.saturating_sub(entry.cost());
        fits
    };
    let entries = entries.take_while(fits).map(|entry| LaneEntry::new(entry, Vec::new()));
    let mut entries: Vec<LaneEntry<Bytes>> = entries.collect();
    for entry in &mut entries {
        entry.waiters = replica.take_entry_waiters(&mut host.core, entry.term, entry.index);
    }
    let next_index = next_index.plus(entries.len() as u64);
    replica.lanes.sender.as_mut().expect("a lane has one").subscription =
        Subscription::Entries { request, next_index };
    send_to_state(host, now, lane, FromLane::Entries { request, entries });
    if next_index <= applied {
        host.merge_queues.schedule_flush(i);
    }
}

/// The timestamp for the next entry of a lane's log.
pub(super) fn next_lane_timestamp(host: &Host, i: usize, wall: WallTime) -> WallTime {
    host.replicas[i].lanes.sender.as_ref().map_or(wall, |sender| sender.clock.read(wall))
}

/// Whether a replica's log may skip to `index`. A secondary lane may skip only if the state machine includes that
/// entry. If that is not known here, the state machine is asked, and the leader offers the position again later.
pub(crate) fn may_skip_log_to(host: &mut Host, now: Time, i: usize, index: Index) -> bool {
    let lane = host.replicas[i].group;
    let may_skip =
        host.replicas[i].lanes.sender.as_ref().is_none_or(|sender| sender.skippable_index >= index);
    if !may_skip {
        send_to_state(host, now, lane, FromLane::LogSkipRequest { upto: index });
    }
    may_skip
}

/// Requests a snapshot of the state, so that a lane's applied entries can be dropped from a full log. Returns whether
/// to wait for that snapshot.
pub(crate) fn request_state_snapshot(host: &mut Host, now: Time, i: usize) -> bool {
    let lane = host.replicas[i].group;
    let Some(sender) = &mut host.replicas[i].lanes.sender else { return false };
    let is_first = sender.snapshot_requested_at.is_none();
    if sender.snapshot_requested_at.is_some_and(|at| now < at + SNAPSHOT_TIMEOUT) {
        return true;
    }
    sender.snapshot_requested_at = Some(now);
    send_to_state(host, now, lane, FromLane::LogFull);
    is_first
}

/// Tells the group's state machine that a lane's replica has left this node.
pub(crate) fn report_lane_removed(host: &mut Host, now: Time, lane: GroupId) {
    if lane.lane() > 0 {
        send_to_state(host, now, lane, FromLane::Removed);
    }
}

/// Proposes an empty entry at timestamp `stamp`, so that the group's other logs need not wait for this one.
pub(super) fn advance_timestamp(host: &mut Host, now: Time, i: usize, stamp: WallTime) {
    // The whole group stalls without this entry, so it may use all log space except that kept for terms and votes.
    let may_write = !host.core.persistence.is_reserve_low();
    let Replica { raft, output, .. } = &mut host.replicas[i];
    if may_write && stamp > raft.last_timestamp() {
        // Ignore a failure: if this replica is not leading or is handing over, the next leader appends the entry.
        let _ = raft.propose(now, stamp, Bytes::default(), output);
    }
}

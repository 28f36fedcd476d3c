//! Forwards the committed entries of a multi-leader group's extra log (a lane) to the core with the state machine.
//!
//! A lane is an ordinary Raft group without a state machine, so its snapshots only record where its log continues. They
//! never go beyond the state machine's durable snapshot, which therefore covers every entry that the log drops.

use sunstar_base::{Bytes, GroupId, Index, Micros, NodeId, Time, WallTime};
use sunstar_placement::ShardMap;
use sunstar_raft::ReadError;
use sunstar_wire::client::Outcome;
use sunstar_wire::retries::Timeout;

use super::lane_reader::{fail_waiters, handle_message_from_lane, receive_entries};
use crate::effects::CoreMessage;
use crate::host::Host;
use crate::messages::lanes::{
    Backpressure, LaneEntry, LaneMessage, LaneMessageBody, LaneReport, LaneRole, MessageFromLane,
    MessageToLane,
};
use crate::replica::Replica;
use crate::state::ReplicaIndex;
use crate::state::merging::endpoints::LogEntrySubscription::{
    CommittedEntries, NoEntriesWanted, Unknown,
};

/// Roughly the most bytes that one log of a multi-leader group sends to the state machine per event-loop turn.
const FORWARD_BYTES_PER_TURN: usize = 4 << 20;

/// How long a multi-leader group's extra log (lane) waits for a snapshot to free disk space. After that, its old
/// entries are rewritten to a newer segment instead.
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
        let receives_all_entries = self.is_healthy_voter(own);
        let subscription_id = match self.lanes.sender.as_ref().map(|it| it.subscription) {
            Some(CommittedEntries { request_id, .. }) => Some(request_id),
            _ => None,
        };
        let last_timestamp = self.raft.last_timestamp();
        LaneReport { last_timestamp, role, receives_all_entries, subscription_id }
    }

    /// Starts the Raft read-index requests that the group's state machine sent to this extra log, if it has a leader.
    fn start_lane_reads(&mut self, now: Time) {
        let awaits = self.awaits_leader();
        let Some(sender) = &mut self.lanes.sender else { return };
        for round in std::mem::take(&mut sender.queued_rounds) {
            match self.raft.read(now, round, &mut self.raft_output) {
                Ok(()) => {}
                Err(ReadError::NoLeader) if !awaits => {
                    sender.finished_read_rounds.push((round, None));
                }
                // Retry later: this replica runs again when a leader is elected or commits its first entry.
                Err(ReadError::NotReady | ReadError::NoLeader) => sender.queued_rounds.push(round),
            }
        }
    }

    /// Whether this replica of a group's extra Raft log (lane) has anything to send to the group's state machine.
    pub(super) fn has_lane_updates(&self, own: NodeId) -> bool {
        let Some(sender) = &self.lanes.sender else { return false };
        let behind = match sender.subscription {
            CommittedEntries { next_index, .. } => next_index <= self.raft.applied_index(),
            NoEntriesWanted => !self.has_no_requests(),
            Unknown => false,
        };
        let asks = !(sender.finished_read_rounds.is_empty() && sender.queued_rounds.is_empty());
        behind || asks || sender.last_report != Some(self.lane_report(own))
    }
}

fn send_to_state_machine(host: &mut Host, now: Time, lane: GroupId, body: MessageFromLane) {
    let (own, smp) = (host.core.config.core, host.core.config.core_count);
    let to = ShardMap::core_of_group(lane.base(), smp);
    if to == own {
        return handle_message_from_lane(host, now, lane, body);
    }
    let body = Box::new(LaneMessage(LaneMessageBody::FromLane(body)));
    host.core.send_to_core(to, CoreMessage::LaneTraffic { lane, body });
}

pub(super) fn handle_message_to_lane(
    host: &mut Host,
    now: Time,
    lane: GroupId,
    body: MessageToLane,
) {
    let Some(i) = host.index_of(lane) else {
        return fail_request_without_replica(host, now, lane, body);
    };
    if let MessageToLane::ProposeCommands(_, time) = body {
        host.replicas[i].clock_state.advance_log_time(now, time);
    }
    let wall = host.log_time(i, now);
    let sender = host.replicas[i].lanes.sender.as_mut().expect("only lanes are told");
    match body {
        MessageToLane::SubscribeToEntries { request_id, next_index } => {
            let entries = |next_index| CommittedEntries { request_id, next_index };
            sender.subscription = next_index.map_or(NoEntriesWanted, entries);
            sender.backpressure = Backpressure::default();
        }
        MessageToLane::SnapshotDurable(meta) => {
            sender.state_includes_up_to = sender.state_includes_up_to.max(meta.index);
            sender.last_snapshot = *meta;
            sender.snapshot_requested_at = None;
        }
        MessageToLane::AllowLogSkip { last_skipped_index } => {
            sender.state_includes_up_to = sender.state_includes_up_to.max(last_skipped_index);
        }
        MessageToLane::AdvanceTimestamp(stamp) => {
            sender.timestamp_to_catch_up_to = sender.timestamp_to_catch_up_to.max(stamp);
            sender.clock.follow(wall, stamp);
        }
        MessageToLane::ProposeCommands(proposal, _) => {
            return host.queue_lane_commands(i, proposal);
        }
        MessageToLane::Backpressure(backpressure) => sender.backpressure = backpressure,
        MessageToLane::RequestReadIndex { request_id: round } => sender.queued_rounds.push(round),
    }
    host.merge_queues.schedule_flush(i);
}

/// Fails the commands or read-index request sent to a lane without a replica here, so that no client keeps waiting.
fn fail_request_without_replica(host: &mut Host, now: Time, lane: GroupId, body: MessageToLane) {
    match body {
        MessageToLane::ProposeCommands(proposal, _) => {
            fail_waiters(&mut host.core, lane, &proposal.waiters, Outcome::NotLeader);
        }
        MessageToLane::RequestReadIndex { request_id } => {
            let failure = MessageFromLane::ReadIndex { request_id, index: None };
            send_to_state_machine(host, now, lane, failure);
        }
        _ => {}
    }
}

/// Serves one of a multi-leader group's extra logs (a lane): advances it to the other logs' timestamp, and sends its
/// new entries and status to the state machine. Returns whether its replica has Raft output to process.
pub(super) fn flush_lane(host: &mut Host, now: Time, i: ReplicaIndex) -> bool {
    let (own, lane) = (host.core.config.node, host.replicas[i].group);
    if !host.replicas[i].is_hosted() {
        return false;
    }
    let up_to =
        host.replicas[i].lanes.sender.as_ref().expect("a lane has one").timestamp_to_catch_up_to;
    propose_timestamp_entry(host, now, i, up_to);
    host.replicas[i].start_lane_reads(now);
    send_committed_entries(host, now, i);
    let replica = &mut host.replicas[i];
    let (report, sender) = (replica.lane_report(own), replica.lanes.sender.as_mut());
    let sender = sender.expect("a lane has one");
    let is_new = sender.last_report.replace(report) != Some(report);
    for (request_id, index) in std::mem::take(&mut sender.finished_read_rounds) {
        send_to_state_machine(host, now, lane, MessageFromLane::ReadIndex { request_id, index });
    }
    if is_new {
        send_to_state_machine(host, now, lane, MessageFromLane::Report(report));
    }
    !host.replicas[i].raft_output.is_empty()
}

/// Sends a lane's committed entries to the state machine, up to `FORWARD_BYTES_PER_TURN`.
fn send_committed_entries(host: &mut Host, now: Time, i: ReplicaIndex) {
    let replica = &mut host.replicas[i];
    let (lane, applied) = (replica.group, replica.raft.applied_index());
    let sender = replica.lanes.sender.as_mut().expect("a lane has one");
    if sender.subscription == NoEntriesWanted {
        // This node stores the log but does not apply it, so it can never compute the replies.
        return replica.refuse_all_requests(&mut host.core);
    }
    let CommittedEntries { request_id, next_index } = sender.subscription else { return };
    if next_index > applied {
        return;
    }
    let Some(entries) = replica.raft.entries_between(next_index.previous(), applied) else {
        sender.subscription = Unknown;
        let first_log_index = replica.raft.first_index();
        let compacted = MessageFromLane::EntriesCompacted { request_id, first_log_index };
        return send_to_state_machine(host, now, lane, compacted);
    };
    let mut left = FORWARD_BYTES_PER_TURN;
    let fits = |entry: &&sunstar_raft::Entry| {
        let fits = left > 0;
        left = left.saturating_sub(entry.cost());
        fits
    };
    let mut entries: Vec<_> = entries.take_while(fits).map(LaneEntry::new).collect();
    for entry in &mut entries {
        entry.waiters = replica.take_entry_waiters(&mut host.core, entry.term, entry.index);
    }
    let next_index = next_index.plus(entries.len() as u64);
    replica.lanes.sender.as_mut().expect("a lane has one").subscription =
        CommittedEntries { request_id, next_index };
    let own = host.core.config.core;
    let to = ShardMap::core_of_group(lane.base(), host.core.config.core_count);
    if to == own {
        receive_entries(host, now, lane, request_id, entries);
    } else {
        let entries = entries.into_iter().map(|entry| entry.into_cross_core(own, to)).collect();
        let body = Box::new(LaneMessage(LaneMessageBody::CommittedEntries { request_id, entries }));
        host.core.send_to_core(to, CoreMessage::LaneTraffic { lane, body });
    }
    if next_index <= applied {
        host.merge_queues.schedule_flush(i);
    }
}

/// Returns the timestamp for the next entry in one of a multi-leader group's Raft logs (lanes).
pub(super) fn next_lane_timestamp(host: &Host, i: ReplicaIndex, wall: WallTime) -> WallTime {
    host.replicas[i].lanes.sender.as_ref().map_or(wall, |sender| sender.clock.read(wall))
}

/// Whether a lagging replica may skip its log ahead to `index`. A multi-leader group's extra log (secondary lane) may
/// do so only if the group's state machine already includes that entry. If that is unknown, this asks the state machine
/// and returns false; the leader retries later.
pub(crate) fn may_skip_log_to(host: &mut Host, now: Time, i: ReplicaIndex, index: Index) -> bool {
    let lane = host.replicas[i].group;
    let sender = host.replicas[i].lanes.sender.as_ref();
    let may_skip = sender.is_none_or(|sender| sender.state_includes_up_to >= index);
    if !may_skip {
        let request = MessageFromLane::RequestLogSkip { last_skipped_index: index };
        send_to_state_machine(host, now, lane, request);
    }
    may_skip
}

/// Asks the state machine for a snapshot, so that one of its group's extra Raft logs (a lane), which is full, can be
/// compacted. Returns whether to wait for that snapshot.
pub(crate) fn request_state_snapshot(host: &mut Host, now: Time, i: ReplicaIndex) -> bool {
    let lane = host.replicas[i].group;
    let Some(sender) = &mut host.replicas[i].lanes.sender else { return false };
    let is_first = sender.snapshot_requested_at.is_none();
    if sender.snapshot_requested_at.is_some_and(|at| now < at + SNAPSHOT_TIMEOUT) {
        return true;
    }
    if !is_first {
        Timeout::Snapshot.count();
    }
    sender.snapshot_requested_at = Some(now);
    send_to_state_machine(host, now, lane, MessageFromLane::LogFull);
    is_first
}

/// Tells a multi-leader group's state machine that this node no longer has one of its extra Raft logs (`lane`).
pub(crate) fn report_lane_removed(host: &mut Host, now: Time, lane: GroupId) {
    if lane.lane() > 0 {
        send_to_state_machine(host, now, lane, MessageFromLane::ReplicaRemoved);
    }
}

/// Proposes an empty entry at timestamp `stamp`, so that the group's other logs need not wait for this one.
pub(super) fn propose_timestamp_entry(
    host: &mut Host,
    now: Time,
    i: ReplicaIndex,
    stamp: WallTime,
) {
    // Merging the group's logs stalls until this log has an entry at `stamp`. So write one even on a full disk, unless
    // only the space kept for terms and votes is left.
    let may_write = !host.core.persistence.is_disk_reserve_low();
    let Replica { raft, raft_output, .. } = &mut host.replicas[i];
    if may_write && stamp > raft.last_timestamp() {
        // Ignore a failure: if this replica is no leader or is transferring leadership, the next leader does this.
        let _ = raft.propose(now, stamp, Bytes::default(), raft_output);
    }
}

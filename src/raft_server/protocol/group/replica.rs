//! A running group member: its lanes, their merged order, and the state machine.
//!
//! A group with one leader is a merge of one lane, so there is one path for both.
//!
//! Commands are executed in `applying`. The members and leaders are in `membership`, and snapshots in `snapshots`,
//! `transfers` and `fetching`. `trail` keeps the log for members that lag.

use std::rc::Rc;

use sunstar_base::{GroupId, Index, Micros, NodeId, Term, Time};
use sunstar_merge::{Merge, MergeConfig};
use sunstar_raft::hosting::LogClock;
use sunstar_raft::{Entry, EntryKind, Input, Message, Outcome};

use super::lane::{Lane, is_membership_change, to_merge_entry};
use super::pending_work::Backlog;
use super::state::applying::ApplyState;
use super::state::membership::MembershipState;
use super::state::snapshots::SnapshotState;
use crate::api::error::Reason;
use crate::api::members::Address;
use crate::parts::Record;
use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;
use crate::protocol::frame::{GroupMsg, HostMsg, SenderInfo};
use crate::protocol::jobs::LoadedGroup;
use crate::protocol::journal::PostWriteAction;
use crate::protocol::machine::Machine;
use crate::protocol::payload::Payload;
use crate::protocol::peers::PeerEvent;
use crate::protocol::roster::{FoundingRecord, Roster};

const MERGE_CONFIG: MergeConfig =
    MergeConfig { clock_ahead_max: Micros::from_secs(1), backlog_bytes_max: 32 << 20 };

pub(super) struct Replica {
    pub id: GroupId,
    pub founding_record: FoundingRecord,
    /// The requested members and leaders, as of the last merged entry.
    pub roster: Roster,
    pub lanes: Vec<Lane>,
    /// Merges the group's Raft logs into one order. Only the last entry taken from it may not be fully applied yet.
    pub merge: Merge,
    pub machine: Rc<dyn Machine>,
    /// The number of commands applied.
    pub applied_count: u64,
    /// The commands that an on-disk machine had at the start (see `machine_check`). 0 once a snapshot has replaced it.
    pub machine_count_at_start: u64,
    pub membership_state: MembershipState,
    pub snapshots: SnapshotState,
    /// The live peers that report not running this group. The lanes treat them as down.
    peers_not_running_group: Vec<NodeId>,
    pub apply_state: ApplyState,
    /// The addresses that the server was started with. The members may have moved there.
    pub address_hints: Vec<Address>,
    pub clock: LogClock,
    /// When a leader next compares the log clock with the voters' wall clocks.
    pub clock_sync_at: Time,
}

impl Replica {
    pub(super) fn new(
        context: &mut Context,
        machine: Rc<dyn Machine>,
        (snapshot, logs, parts): LoadedGroup,
    ) -> Result<Self, Reason> {
        let header = &snapshot.header;
        for (node, address) in header.roster.addresses() {
            context.peers.register_address(context.now, node, address);
        }
        let mut lanes = Vec::new();
        for (&log, stored) in header.cut.lanes.keys().zip(logs) {
            stored.entries.iter().for_each(|entry| learn_addresses(context, entry));
            let parts = parts.iter().copied().filter(|part| part.log == log).collect();
            lanes.push(Lane::new(context, header, log, stored, parts).map_err(Reason::Storage)?);
        }
        let mut replica = Self {
            id: header.cut.newest.base(),
            founding_record: header.founding_record.clone(),
            roster: header.roster.clone(),
            lanes,
            merge: Merge::new(MERGE_CONFIG, header.cut.clone()),
            machine_count_at_start: machine.stored().unwrap_or(0),
            machine,
            applied_count: header.command_count,
            membership_state: MembershipState::new(context),
            snapshots: SnapshotState::new(snapshot),
            peers_not_running_group: Vec::new(),
            apply_state: ApplyState::default(),
            address_hints: Vec::new(),
            clock: LogClock::default(),
            clock_sync_at: context.now,
        };
        for event in context.peers.latest_events() {
            replica.on_peer_event(context, event);
        }
        Ok(replica)
    }

    pub(super) fn receive(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
        sender: &SenderInfo<'_>,
        message: HostMsg<'_>,
    ) -> Result<(), Reason> {
        let from = sender.node;
        // Check the address too, because another host may have been given a member's ID.
        let is_member = |replica: &Self| {
            replica.peers().any(|node| node == from)
                && context.peers.address(from).is_some_and(|it| it.as_str() == sender.address)
        };
        let own_instance_id = self.founding_record.unique_id;
        match message {
            HostMsg::Group { unique_id, body } if unique_id == own_instance_id => {
                self.mark_peer_running(context, from);
                self.notify_ex_member(context, work, sender);
                return self.handle_message(context, work, from, body);
            }
            HostMsg::Group { .. } => return self.handle_id_conflict(context, sender),
            HostMsg::Discover { wants_to_join } => {
                if is_member(self) {
                    // A member that is searching for its own group may have lost its log and peer list. An idle leader
                    // sends nothing and would not notice, so make it probe that member.
                    self.mark_peer_running(context, from);
                    let is_quiet =
                        |lane: &&mut Lane| lane.is_leader() && lane.raft.deadline() == NEVER;
                    for lane in self.lanes.iter_mut().filter(is_quiet) {
                        lane.step_raft(context, Input::PeerReset { peer: from });
                    }
                }
                self.send_group_info(context, work, sender, wants_to_join);
            }
            HostMsg::Uninitialized(_) if self.newest_roster().has_member(from) => {
                self.send_group_info(context, work, sender, false);
            }
            HostMsg::GroupInfo(info) if info.founding_record == self.founding_record => {
                self.adopt_newer_peer_group_info(context, *info);
                // The sender knows this group's random ID, so it belongs to it. Use its address even if another is listed.
                if self.peers().any(|node| node == from) {
                    context.peers.register_address(context.now, from, &sender.address.into());
                }
            }
            HostMsg::NotRunning
                if is_member(self) && !self.peers_not_running_group.contains(&from) =>
            {
                self.peers_not_running_group.push(from);
                self.forward_peer_event(context, PeerEvent::Down(from));
            }
            _ => {}
        }
        Ok(())
    }

    fn mark_peer_running(&mut self, context: &Context, node: NodeId) {
        if let Some(at) = self.peers_not_running_group.iter().position(|&absent| absent == node) {
            self.peers_not_running_group.swap_remove(at);
            if let Some(event) = context.peers.latest_event(node) {
                self.forward_peer_event(context, event);
            }
        }
    }

    fn handle_message(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
        from: NodeId,
        body: GroupMsg<'_>,
    ) -> Result<(), Reason> {
        match body {
            GroupMsg::Raft { lane, message } if message.from == from => {
                let at = usize::from(lane);
                let load = self.lanes.get(at).map(|lane| self.backpressure_level(context, lane));
                if load.is_none_or(|load| load.declines(&message.body)) {
                    return Ok(());
                }
                self.lanes[at].step_raft(context, Input::Message(message));
                // Handle forwarded proposals at once, so that each is appended in the term in which it was sent.
                for proposal in std::mem::take(&mut self.lanes[at].output.forwarded) {
                    self.on_forwarded(context, at, proposal);
                }
            }
            GroupMsg::ChunkPending { transfer_id } => {
                self.extend_chunk_timeout(context, transfer_id);
            }
            GroupMsg::FetchProgress { transfer_id, chunk_count } => {
                self.record_fetch_progress(context, from, transfer_id, chunk_count);
            }
            GroupMsg::TransferEnded { transfer_id, has_failed } => {
                self.handle_transfer_ended(transfer_id, has_failed);
            }
            GroupMsg::CommonIndex { lane, index } => {
                if let Some(lane) = self.lanes.get_mut(usize::from(lane)) {
                    lane.trail.common_index = index;
                }
            }
            GroupMsg::ChangeDenied { proposal_id, denial } => {
                work.commands.fail_denied(proposal_id, &denial.into());
            }
            GroupMsg::Raft { .. } => {}
            GroupMsg::AdvanceLane { lane, target_timestamp } => {
                let lane = self.lanes.get_mut(usize::from(lane));
                if let Some(lane) = lane.filter(|it| target_timestamp > it.raft.last_timestamp()) {
                    // The proposal fails if this member no longer leads. The sender then repeats its request.
                    lane.propose_empty(context.now, target_timestamp);
                }
            }
            GroupMsg::SnapshotOffer { lane, lane_index, merged_index } => {
                self.handle_snapshot_offer(context, work, from, lane, lane_index, merged_index);
            }
            GroupMsg::FetchChunk { transfer_id, sequence, further_count } => {
                let end = sequence.saturating_add(further_count).saturating_add(1);
                self.serve_chunk_request(context, from, transfer_id, sequence..end);
            }
            GroupMsg::SnapshotChunk { transfer_id, sequence, bytes } => {
                return self.handle_chunk(context, work, transfer_id, sequence, bytes);
            }
        }
        Ok(())
    }

    pub(super) fn on_peer_event(&mut self, context: &Context, event: PeerEvent) {
        if let PeerEvent::Up { node, .. } = event {
            // The peer may have restarted and now run this group. If it does not, it reports its absence again.
            self.peers_not_running_group.retain(|&absent| absent != node);
        }
        self.forward_peer_event(context, event);
    }

    fn forward_peer_event(&mut self, context: &Context, event: PeerEvent) {
        for lane in &mut self.lanes {
            let input = match event {
                PeerEvent::Up { node, boot_id } => {
                    if lane.raft.config().preferred_leader == Some(node) {
                        lane.leader_transfer_at = context.after_election_timeouts(2);
                    }
                    lane.trail.announced_index = None;
                    Input::PeerUp { peer: node, incarnation: boot_id }
                }
                PeerEvent::Down(peer) => Input::PeerDown { peer },
                PeerEvent::ConnectionReset(peer) => Input::PeerReset { peer },
            };
            lane.step_raft(context, input);
        }
    }

    /// Whether the given member is reachable and runs this group.
    pub(super) fn can_reach(&self, context: &Context, node: NodeId) -> bool {
        node == context.node()
            || context.peers.is_up(node) && !self.peers_not_running_group.contains(&node)
    }

    /// Returns every node that this member may need to contact, possibly with duplicates.
    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> {
        let in_lanes = self.lanes.iter().flat_map(|lane| lane.raft.configuration().members());
        self.roster.members.all().map(|(node, _)| node).chain(in_lanes)
    }

    pub(super) fn send(&self, context: &mut Context, to: NodeId, body: GroupMsg<'_>) {
        let message = HostMsg::Group { unique_id: self.founding_record.unique_id, body };
        context.outbox.send(to, self.id, &message);
    }

    pub(super) fn on_log_written(
        &mut self,
        context: &mut Context,
        lane: u16,
        messages: Vec<Message>,
        last: Option<(Term, Index)>,
    ) {
        for message in messages {
            if message.to == context.node() {
                self.lanes[usize::from(lane)].step_raft(context, Input::Message(message));
            } else {
                self.send(context, message.to, GroupMsg::Raft { lane, message });
            }
        }
        if let Some((term, index)) = last {
            self.lanes[usize::from(lane)].step_raft(context, Input::Appended { term, index });
        }
    }

    /// Runs this group's share of an event-loop turn.
    pub(super) fn advance(
        &mut self,
        context: &mut Context,
        work: &mut Backlog,
    ) -> Result<(), Reason> {
        for at in 0..self.lanes.len() {
            self.tick(context, at);
            self.lanes[at].announce_ready_to_vote(context);
        }
        self.log_time(context);
        self.apply_state.refill_budget(context);
        self.request_machine_check(context, work);
        loop {
            self.dispatch_queued(context, work);
            self.drain_output(context, work);
            let fixed_index = |lane| self.merge.fixed_index(self.id.with_lane(lane));
            if work.commands.answer_order_waiters(fixed_index) {
                self.apply_state.yield_to_callers();
            }
            self.apply_entries(context, work)?;
            work.commands.fail_proposals_in_snapshot(|lane| {
                self.merge.point(self.id.with_lane(lane)).map_or(Index::ZERO, |point| point.index)
            });
            self.reconcile_members(context, work);
            self.dispatch_queued(context, work);
            self.advance_idle_lanes(context);
            if self.lanes.iter().all(|lane| lane.output.is_empty()) {
                break;
            }
        }
        self.advance_snapshots(context, work);
        self.begin_exports(context, work)
    }

    /// Processes the pending output of each of the group's Raft instances (lanes), until none is left.
    pub(super) fn drain_output(&mut self, context: &mut Context, work: &mut Backlog) {
        for at in 0..self.lanes.len() {
            while !self.lanes[at].output.is_empty() {
                self.flush_lane_output(context, at);
                self.handle_raft_results(context, work, at);
            }
        }
    }

    fn flush_lane_output(&mut self, context: &mut Context, at: usize) {
        let Lane { number, log, raft, output, last_change_index, .. } = &mut self.lanes[at];
        let (lane, log, unique_id) = (*number, *log, self.founding_record.unique_id);
        for message in output.messages.drain(..) {
            let (to, body) = (message.to, GroupMsg::Raft { lane, message });
            context.outbox.send(to, self.id, &HostMsg::Group { unique_id, body });
        }
        if let Some(hard_state) = output.hard_state.take() {
            context.write_queue.stage(log, Record::HardState(hard_state));
        }
        let last_entry = output.entries.last().map(|entry| (entry.term, entry.index));
        for entry in output.entries.drain(..) {
            if entry.kind != EntryKind::Command {
                // Recheck the membership, because this entry is a configuration or a new leader's entry that may
                // overwrite one.
                self.membership_state.request_recheck();
            }
            if is_membership_change(&entry) || entry.index < *last_change_index {
                *last_change_index = entry.index;
            }
            learn_addresses(context, &entry);
            context.write_queue.stage(log, Record::Entry(entry));
        }
        if std::mem::take(&mut output.doubt_ended) {
            context.write_queue.stage(log, Record::Doubt(None));
        }
        if let Some(loss) = raft.take_noticed_loss() {
            tracing::warn!(%log, "the storage lacks entries that were acknowledged: the leader repairs it");
            context.write_queue.stage(log, Record::Doubt(Some(loss)));
        }
        let messages = std::mem::take(&mut output.messages_after_durable);
        if last_entry.is_some() || !messages.is_empty() {
            let action = PostWriteAction::LanePersisted { lane, messages, last_entry };
            context.write_queue.when_durable(self.id, action);
        }
    }

    fn handle_raft_results(&mut self, context: &mut Context, work: &mut Backlog, at: usize) {
        let lane = &mut self.lanes[at];
        let retry_at = context.now + Micros(context.heartbeat_interval.0 / 4);
        assert!(lane.output.forwarded.is_empty(), "proposals are accepted as they arrive");
        for read in lane.output.reads.drain(..) {
            work.reads.record_read_index(read.context, lane.number, read.index);
        }
        for round in lane.output.reads_failed.drain(..) {
            work.reads.requeue(round, retry_at);
        }
        // Retry the proposals that Raft rejected. The others are answered later, when their entries appear in the log.
        for (attempt, outcome) in lane.output.outcomes.drain(..) {
            if let Outcome::Rejected(_) = outcome {
                work.commands.requeue(attempt, retry_at);
                self.membership_state.suspect_removal();
            } else {
                work.commands.mark_untracked_by_raft(attempt);
            }
        }
        let last = lane.output.committed.last().map(|entry| entry.index);
        for entry in lane.output.committed.drain(..) {
            if entry.term > lane.committed_term {
                lane.committed_term = entry.term;
                lane.leader_transfer_at = context.after_election_timeouts(2);
                work.commands.requeue_older_terms(lane.number, entry.term);
                tracing::info!(node = %context.node(), lane = %lane.log, term = %entry.term, "a new term has begun");
            }
            if entry.kind == EntryKind::Command {
                work.commands.mark_committed(entry.index, &entry.payload);
            }
            self.merge.committed(self.clock.read(context.now), lane.log, to_merge_entry(entry));
        }
        let requests = std::mem::take(&mut lane.output.snapshots);
        if let Some(index) = last {
            lane.step_raft(context, Input::Applied { index });
        }
        for request in requests {
            self.offer_snapshot(context, at, request.to);
        }
        self.read_trail(context, work, at);
    }

    /// Appends empty entries to the group's idle Raft logs (lanes), since an entry is applied only once every log has
    /// reached its timestamp. An idle log's leader may not see that another log is ahead, so after a while its
    /// followers remind it.
    fn advance_idle_lanes(&mut self, context: &mut Context) {
        if self.lanes.len() == 1 {
            return;
        }
        for lane in &self.lanes {
            self.merge.appended(self.clock.read(context.now), lane.log, lane.raft.last_timestamp());
        }
        for at in 0..self.lanes.len() {
            let lane = &mut self.lanes[at];
            let merged = self.merge.point(lane.log).map(|point| point.index);
            lane.raft.note_state(context.now, merged, &mut lane.output);
            let last = lane.raft.last_timestamp();
            let wanted =
                self.merge.wanted(lane.log, last).filter(|_| !self.membership_state.is_removed);
            let reminder =
                lane.timestamp_advance_reminder.take().filter(|&(lacked, _)| lacked > last);
            let Some(target_timestamp) = wanted else { continue };
            // A new or repaired member is still copying the lane, so it cannot tell whether the lane is idle.
            if lane.propose_empty(context.now, target_timestamp) || lane.raft.doubt().is_some() {
                continue;
            }
            let is_due = reminder.is_some_and(|(_, at)| at <= context.now);
            let next = || Some((target_timestamp, context.now + reminder_delay(context)));
            lane.timestamp_advance_reminder = reminder.filter(|_| !is_due).or_else(next);
            if let Some(leader) = lane.raft.leader().filter(|_| is_due && !lane.is_leader()) {
                let body = GroupMsg::AdvanceLane { lane: lane.number, target_timestamp };
                self.send(context, leader, body);
            }
        }
    }

    pub(super) fn deadline(&self, context: &Context, work: &Backlog) -> Time {
        if self.apply_state.is_out_of_budget() {
            return context.now;
        }
        // Unless they are backing off, queued requests wait for a leader or for free capacity. Both events wake the
        // group anyway, so retrying once per heartbeat is enough.
        let retry = |has_queued, held_until: Time| match has_queued {
            true if held_until > context.now => held_until,
            true => context.now + context.heartbeat_interval,
            false => NEVER,
        };
        let lane_deadline = |lane: &Lane| {
            self.next_tick_at(lane)
                .min(lane.ready_announcement_deadline())
                .min(lane.timestamp_advance_reminder.map_or(NEVER, |it| it.1))
        };
        [
            retry(work.commands.has_queued(), work.commands.next_send_at()),
            retry(work.reads.has_queued(), work.reads.backoff_until()),
            self.membership_deadline(context),
            self.snapshots.deadline(context),
        ]
        .into_iter()
        .chain(self.lanes.iter().map(lane_deadline))
        .fold(NEVER, Time::min)
    }

    /// Notifies the members that this server has stopped. They would not notice, since the host still answers pings.
    pub(super) fn announce_stop(&self, context: &mut Context) {
        let own = context.node();
        for node in self.peers().filter(|&node| node != own) {
            context.outbox.send(node, self.id, &HostMsg::NotRunning);
        }
    }

    pub(super) fn close(mut self, reason: &Reason) {
        self.apply_state.abandon_entry(reason);
        self.membership_state.fail_waiters(reason);
        self.snapshots.close(reason);
    }
}

/// How long a follower waits before it reminds the leader of an idle lane. The entry that the leader must see may need
/// several round trips to reach it, while the window of its link grows.
fn reminder_delay(context: &Context) -> Micros {
    let transit = 4 * context.outbox.longest_round_trip().0;
    Micros(context.heartbeat_interval.0 + transit.min(context.election_timeout.0 / 2))
}

/// Records member addresses from an uncommitted entry, because committing it may need those members' votes.
fn learn_addresses(context: &mut Context, entry: &Entry) {
    let change =
        Payload::decode_change(&entry.payload).filter(|_| entry.kind == EntryKind::Command);
    for (node, address) in change.iter().flat_map(|change| change.addresses()) {
        context.peers.register_address(context.now, node, address);
    }
}

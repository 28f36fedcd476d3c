//! One group's channel: its session, its outstanding commands, and the node to send them to.
//!
//! ```text
//! stage ──▶ staged ──seal──▶ in flight: Waiting ⇄ Sent ──reply──▶ settled
//!                                          ▲       │
//!                                          └───────┘ refused, lost, timed out
//! ```
//!
//! Sequence numbers are assigned when a command is staged and belong to the session that is open or will be opened
//! next. A sealed frame never changes session. If the session ends, unexecuted commands are staged again, and commands
//! that may have executed become `Unknown`.

mod blocking_retry;
mod classifier;
mod continuations;
mod forwarded_reads;
mod lanes;
mod leader_probe;
mod leader_switch;
mod members;
mod pieces;
mod removal;
mod reply;
mod timeouts;
mod transfer_replies;
mod vouchers;

use std::collections::VecDeque;

use sunstar_base::limits::SESSION_WINDOW_MAX;
use sunstar_base::{ConnectionId, GroupId, Micros, NodeId, RoundTrip, Sequence, SessionId, Time};
use sunstar_wire::client::{FLAG_ORDERED, encode_open_owned_session, encode_open_session};
use sunstar_wire::map::GroupView;
use sunstar_wire::retries::Repeat;

use self::members::{Lanes, LeaderProbe, VoucherRequest};
use super::batch::{Batch, BatchState, StagedBatch, is_piece};
use super::shared::SharedState;
use super::unrouted::{Caller, CommandRole};
use super::wire_fields::WireFields;
use crate::api::Rejection;

/// The client's session, queues and target node for one group.
#[derive(Debug)]
pub(super) struct Channel {
    pub(super) group: GroupId,
    index_in_channels: usize,
    /// Whether the latest shard map lists the group. If not, no new command is sent, and the channel is removed once
    /// its outstanding frames are resolved.
    is_group_in_map: bool,
    /// The group's nodes, according to the last shard map that listed the group.
    members: Vec<NodeId>,
    /// The node that frames are sent to: the leader if known, otherwise each member in turn.
    target_node: NodeId,
    lanes: Lanes,
    /// In a gateway, the group's leader according to the local node.
    local_leader_hint: Option<NodeId>,
    /// The group's response times.
    latency: RoundTrip,
    /// When the channel started connecting or being redirected. Cleared once a node serves the group.
    leader_search_started_at: Option<Time>,
    /// The leader-discovery probe for each member. Empty unless the channel is stalled.
    leader_probes: Vec<LeaderProbe>,
    /// The leader that this channel will send to next, and the connection being opened to it.
    next_target: Option<(NodeId, ConnectionId)>,
    /// The earliest time to try again to switch to another node while the current one still responds.
    next_leader_switch_at: Time,
    /// The connection to `target_node`, shared by all channels that use the same server core. Frames sent on a previous
    /// connection may still be answered on that connection.
    link: Option<ConnectionId>,
    session: SessionState,
    /// The sequence number for the next write. Starts at 1 in every session.
    next_sequence: Sequence,
    staged_writes: VecDeque<Box<StagedBatch>>,
    /// The value of [`SharedState::poll_count`] when a write was last staged.
    last_write_poll: u64,
    staged_reads: VecDeque<Box<StagedBatch>>,
    /// The request for a voucher that is in flight. It stays past its deadline, so that a stalled core is asked only once.
    voucher_request: Option<VoucherRequest>,
    /// The earliest time to request another voucher.
    next_voucher_at: Time,
    /// The encoded frames awaiting a reply, oldest first, so the writes of a session have ascending sequence numbers.
    in_flight: VecDeque<Batch>,
    /// The end of the current back-off, before which nothing is sent.
    resume_at: Time,
    /// The number of failed or rejected attempts since the last success.
    failure_count: u32,
    /// The latest failure reason, which is reported for commands that time out.
    last_rejection: Rejection,
    /// Whether the channel is in the client core's `dirty_channels`.
    pub(super) is_dirty: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionState {
    Closed,
    /// The request to open the session is in flight.
    Opening {
        request_id: u64,
        link: ConnectionId,
        sent_at: Time,
    },
    Open(SessionId),
}

/// The largest deadline difference within a frame. A frame has one deadline, so this bounds how early a command can
/// time out.
const DEADLINE_SPREAD_IN_FRAME_MAX: Micros = Micros::from_millis(500);

/// The number of attempts on one node, without a leader hint, before the next member is tried.
const TRIES_PER_MEMBER: u32 = 4;

impl Channel {
    pub(super) fn new(group: GroupId, index_in_channels: usize) -> Self {
        Self {
            group,
            index_in_channels,
            is_group_in_map: true,
            members: Vec::new(),
            target_node: NodeId::default(),
            lanes: Lanes::default(),
            local_leader_hint: None,
            latency: RoundTrip::default(),
            leader_search_started_at: None,
            leader_probes: Vec::new(),
            next_target: None,
            next_leader_switch_at: Time(0),
            link: None,
            session: SessionState::Closed,
            next_sequence: Sequence(1),
            staged_writes: VecDeque::new(),
            last_write_poll: 0,
            staged_reads: VecDeque::new(),
            voucher_request: None,
            next_voucher_at: Time(0),
            in_flight: VecDeque::new(),
            resume_at: Time(0),
            failure_count: 0,
            last_rejection: Rejection::Unreachable,
            is_dirty: false,
        }
    }

    /// Creates a placeholder for a removed group's channel, whose index can be reused.
    pub(super) fn for_removed_group(position: usize) -> Self {
        Self::new(GroupId::default(), position)
    }

    /// Applies a new shard map: the group's members, its leader if known, and the leaders of its other lanes.
    pub(super) fn apply_map(&mut self, view: &GroupView, shared: &mut SharedState) {
        let GroupView { ref members, leader, .. } = *view;
        self.is_group_in_map = true;
        members.clone_into(&mut self.members);
        self.lanes.update(leader, &view.other_leaders, shared);
        if self.link.is_some() {
            // Keep the current connection, because its node will redirect the client if it is not the leader.
            return;
        }
        // Prefer the local node if it is one of the group's leaders, as a map from another leader would name that one.
        let leader =
            self.local_leader_hint.filter(|_| self.local_node_leads_lane(shared)).unwrap_or(leader);
        if members.contains(&leader) {
            self.target_node = leader;
        } else if !members.contains(&self.target_node) {
            self.rotate_target();
        }
    }

    /// Queues one command in the frame that is being built, or several commands as an atomic frame of their own.
    pub(super) fn stage(
        &mut self,
        commands: &[WireFields<'_>],
        caller: Caller,
        shared: &mut SharedState,
    ) {
        match caller.role {
            CommandRole::Piece => return self.stage_piece(&commands[0], caller, shared),
            CommandRole::Speculative
                if self.try_stage_speculative(&commands[0], caller, shared) =>
            {
                return;
            }
            _ => {}
        }
        let read = commands[0].is_read();
        let atomic = commands.len() > 1;
        // Writes of different polls have no order, and each frame that waits costs all later ones a round trip.
        let poll = shared.poll_count;
        let follows_write = !read && std::mem::replace(&mut self.last_write_poll, poll) == poll;
        let queue = if read { &mut self.staged_reads } else { &mut self.staged_writes };
        let split_bytes = self.lanes.split_frame_bytes;
        let begins = queue.back().is_none_or(|staged| {
            atomic
                || staged.lacks_space_for(commands[0].size(), &shared.options)
                || split_bytes.is_some_and(|it| !read && staged.builder.data_len() >= it)
                || staged.deadline.0.abs_diff(caller.deadline.0) > DEADLINE_SPREAD_IN_FRAME_MAX.0
        });
        if begins {
            let mut staged = shared.new_staged_batch(caller.deadline);
            staged.atomic = atomic;
            staged.awaits_earlier_writes = shared.options.in_order
                && follows_write
                && queue.back().is_some_and(|last| !last.is_piece());
            queue.push_back(staged);
            shared.schedule_wakeup(caller.deadline);
        }
        let staged = queue.back_mut().expect("pushed above if there was none");
        if atomic {
            staged.builder.make_atomic();
        }
        for (fields, caller) in commands.iter().zip(caller.with_consecutive_tickets()) {
            if read {
                staged.push(Sequence(0), fields, caller);
            } else {
                staged.push(self.next_sequence, fields, caller);
                self.next_sequence.0 += 1;
            }
        }
    }

    /// Adds a command to the unsent frame that ends with the previous command. Fails if there is none or it is full.
    #[inline]
    pub(super) fn try_stage_chained(
        &mut self,
        command: &WireFields<'_>,
        caller: Caller,
        shared: &mut SharedState,
    ) -> bool {
        let queue =
            if command.is_read() { &mut self.staged_reads } else { &mut self.staged_writes };
        let Some(staged) = queue.back_mut() else { return false };
        if staged.callers.last().is_none_or(|last| last.submit_order + 1 != caller.submit_order) {
            return false;
        }
        if caller.role == CommandRole::Speculative {
            return self.try_stage_speculative(command, caller, shared);
        }
        if staged.lacks_space_for(command.size(), &shared.options) {
            return false;
        }
        if command.is_read() {
            staged.push(Sequence(0), command, caller);
        } else {
            let flags = command.flags | FLAG_ORDERED;
            staged.push(self.next_sequence, &WireFields { flags, ..*command }, caller);
            self.next_sequence.0 += 1;
            self.last_write_poll = shared.poll_count;
        }
        true
    }

    /// Sends all frames and probes that are ready.
    pub(super) fn flush(&mut self, shared: &mut SharedState) {
        if self.has_lanes() && !self.is_idle() {
            self.connect_leaders(shared);
        }
        if !self.switch_leader_if_ready(shared) && self.has_unsent_frames() {
            self.send_frames(shared);
        }
        self.probe_if_stalled(shared);
    }

    fn send_frames(&mut self, shared: &mut SharedState) {
        if shared.now < self.resume_at {
            shared.schedule_wakeup(self.resume_at);
            return;
        }
        let Some(link) = self.ready_link_or_connect(shared) else {
            self.leader_search_started_at.get_or_insert(shared.now);
            return;
        };
        self.open_session(link, shared);
        self.resend_frames(link, shared);
        self.send_staged_writes(link, shared);
        self.send_staged_reads(link, shared);
        if self.has_lanes() {
            self.update_split_frame_bytes(shared);
        }
    }

    /// Whether no command is staged or in flight.
    fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.staged_writes.is_empty() && self.staged_reads.is_empty()
    }

    fn has_unsent_frames(&self) -> bool {
        !self.staged_writes.is_empty()
            || !self.staged_reads.is_empty()
            || self.in_flight.iter().any(|batch| batch.state == BatchState::WaitingToSend)
    }

    /// Returns the connection to the target if it is ready. Starts connecting if there is none.
    fn ready_link_or_connect(&mut self, shared: &mut SharedState) -> Option<ConnectionId> {
        if let Some(link) = self.link {
            return shared.is_link_ready(link).then_some(link);
        }
        let Some(link) = shared.acquire_link(self.target_node, self.group) else {
            self.back_off(shared);
            self.rotate_target();
            shared.map_stale = true;
            return None;
        };
        self.link = Some(link);
        shared.is_link_ready(link).then_some(link)
    }

    pub(super) fn release_target_links(&mut self, shared: &mut SharedState) {
        for link in self.link.take().into_iter().chain(self.next_target.take().map(|it| it.1)) {
            shared.release_link(link);
        }
    }

    pub(super) fn release_all_links(&mut self, shared: &mut SharedState) {
        self.release_target_links(shared);
        self.lanes.release_links(shared);
        self.stop_probing(shared);
    }

    /// Handles a connection becoming ready. Returns whether this channel may have been waiting for it.
    pub(super) fn on_link_ready(&mut self, link: ConnectionId, shared: &mut SharedState) -> bool {
        let waited = self.link == Some(link);
        if waited && !shared.link_serves_group(link, self.group) {
            // The node's core count differs from the assumed one, so the connection reaches the wrong core.
            self.release_target_links(shared);
        }
        if self.lanes.uses_link(link) {
            self.choose_target(shared);
        }
        waited || self.next_target.is_some() || !self.leader_probes.is_empty()
    }

    fn open_session(&mut self, link: ConnectionId, shared: &mut SharedState) {
        if self.session != SessionState::Closed || self.staged_writes.is_empty() {
            return;
        }
        let request_id = shared.next_request_id();
        let (owner, output) = (shared.session_owner, shared.output_for_send(link));
        match owner {
            Some(owner) => encode_open_owned_session(request_id, self.group, owner, output),
            None => encode_open_session(request_id, self.group, output),
        }
        self.session = SessionState::Opening { request_id, link, sent_at: shared.now };
        shared.schedule_wakeup(shared.now + shared.options.request_timeout);
    }

    fn resend_frames(&mut self, link: ConnectionId, shared: &mut SharedState) {
        for batch in &mut self.in_flight {
            if batch.state == BatchState::WaitingToSend {
                shared.counters.frames_repeated += 1;
                Repeat::Request.count();
                send_batch(batch, self.index_in_channels, link, shared);
            }
        }
    }

    fn send_staged_writes(&mut self, link: ConnectionId, shared: &mut SharedState) {
        let SessionState::Open(session) = self.session else { return };
        while self.may_send_staged(true, shared) {
            let min_pending = self.min_pending_sequence(session);
            let none_in_flight = self.count_in_flight(true) == 0;
            let fits = |staged: &mut Box<StagedBatch>| {
                let end = staged.first_sequence.0 + staged.callers.len() as u64;
                (!staged.awaits_earlier_writes || none_in_flight)
                    && end - min_pending.0 <= SESSION_WINDOW_MAX
            };
            let Some(staged) = self.staged_writes.pop_front_if(fits) else { break };
            // Pieces must arrive in order, so they all go to one leader.
            let link =
                if staged.is_piece() { link } else { self.next_write_link(shared).unwrap_or(link) };
            self.seal_and_send(staged, Some((session, min_pending)), link, shared);
        }
    }

    fn send_staged_reads(&mut self, link: ConnectionId, shared: &mut SharedState) {
        while self.may_send_staged(false, shared) {
            if self.waits_for_voucher(shared) {
                break;
            }
            let Some(staged) = self.staged_reads.pop_front() else { break };
            self.seal_and_send(staged, None, link, shared);
        }
    }

    /// Finishes encoding a frame and sends it. For writes, `session` has the session ID and its lowest pending sequence.
    fn seal_and_send(
        &mut self,
        mut staged: Box<StagedBatch>,
        session: Option<(SessionId, Sequence)>,
        link: ConnectionId,
        shared: &mut SharedState,
    ) {
        let (request_id, spare) =
            (shared.next_request_id(), shared.spare_frames.pop().unwrap_or_default());
        let frame = staged.builder.seal(request_id, self.group, session, spare);
        let session_sequence = session.map(|(session, _)| (session, staged.first_sequence));
        let spare = shared.spare_callers.pop().unwrap_or_default();
        let callers = std::mem::replace(&mut staged.callers, spare);
        let StagedBatch { deadline, atomic, continuation, tag, .. } = *staged;
        shared.recycle_staged_batch(staged);
        let blocks_staged_writes = session_sequence.is_some()
            && self.staged_writes.front().is_some_and(|next| next.awaits_earlier_writes);
        let mut batch = Batch {
            request_id,
            session_sequence,
            frame,
            callers,
            deadline,
            state: BatchState::WaitingToSend,
            atomic,
            may_have_executed: false,
            blocks_staged_writes,
            continuation,
            tag,
        };
        send_batch(&mut batch, self.index_in_channels, link, shared);
        self.in_flight.push_back(batch);
    }

    /// Returns the callers of the commands in flight, and of the writes that wait to be sent.
    pub(super) fn callers_mut(&mut self) -> impl Iterator<Item = &mut Caller> {
        let staged = self.staged_writes.iter_mut().flat_map(|batch| &mut batch.callers);
        self.in_flight.iter_mut().flat_map(|batch| &mut batch.callers).chain(staged)
    }

    /// Returns the bytes of the frame with this request ID, unless it has completed.
    pub(super) fn in_flight_frame(&self, request: u64) -> Option<&[u8]> {
        let batch = self.in_flight.iter().rfind(|batch| batch.request_id == request)?;
        Some(batch.frame.bytes())
    }

    /// Returns whether the command with this ticket is waiting to be sent or is in flight.
    pub(super) fn has_command(&self, ticket: u64) -> bool {
        let staged = self.staged_writes.iter().chain(&self.staged_reads).map(|it| &it.callers);
        let sealed = self.in_flight.iter().map(|it| &it.callers);
        sealed.chain(staged).flatten().any(|it| it.ticket == ticket)
    }

    /// Counts the unanswered frames of writes, or of reads, other than pieces and continuations.
    fn count_in_flight(&self, writes: bool) -> usize {
        let frames =
            self.in_flight.iter().filter(|it| !is_piece(&it.callers) && it.continuation.is_none());
        frames.filter(|batch| batch.session_sequence.is_some() == writes).count()
    }

    /// Returns the lowest sequence number in `session` that has no outcome yet.
    fn min_pending_sequence(&self, session: SessionId) -> Sequence {
        let mut writes = self.in_flight.iter().filter_map(|batch| batch.session_sequence);
        let in_flight = writes.find(|&(id, _)| id == session).map(|(_, first)| first);
        let staged = || self.staged_writes.front().map(|staged| staged.first_sequence);
        in_flight.or_else(staged).unwrap_or(self.next_sequence)
    }

    /// Makes the next member of the group the target.
    fn rotate_target(&mut self) {
        let position = self.members.iter().position(|&member| member == self.target_node);
        let next = position.map_or(0, |position| (position + 1) % self.members.len());
        self.target_node = self.members.get(next).copied().unwrap_or_default();
    }

    /// Records a failure and pauses the channel with exponential back-off.
    fn back_off(&mut self, shared: &mut SharedState) {
        self.failure_count = self.failure_count.saturating_add(1);
        self.resume_at = shared.now + shared.backoff(self.failure_count);
    }

    /// Discards the session, and reroutes the unsent writes so that they are renumbered in the next session.
    fn forget_session(&mut self, shared: &mut SharedState) {
        self.session = SessionState::Closed;
        self.reroute_staged_writes(shared);
        self.next_sequence = Sequence(1);
    }

    /// Queues the unsent writes for rerouting, and frees their sequence numbers for reuse.
    fn reroute_staged_writes(&mut self, shared: &mut SharedState) {
        if let Some(first) = self.staged_writes.front() {
            self.next_sequence = first.first_sequence;
        }
        for staged in std::mem::take(&mut self.staged_writes) {
            shared.reroute_staged_batch(staged);
        }
    }
}

fn send_batch(batch: &mut Batch, channel: usize, link: ConnectionId, shared: &mut SharedState) {
    shared.schedule_send(link).queue_frame(batch, channel);
    batch.state = BatchState::Sent { connection: link, sent_at: shared.now };
    shared.counters.frames_sent += 1;
    shared.schedule_wakeup(shared.now + shared.options.request_timeout);
}

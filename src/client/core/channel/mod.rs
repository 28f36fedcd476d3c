//! One group's channel: its session, the commands on their way to it, and whom to send them to.
//!
//! ```text
//! stage ──▶ staged ──seal──▶ in flight: Waiting ⇄ Sent ──reply──▶ settled
//!                                          ▲       │
//!                                          └───────┘ refused, lost, timed out
//! ```
//!
//! Sequences are given when a command is staged and belong to the session that is open or will be
//! opened next. A frame once sealed never changes session: should the session end, what certainly
//! did not happen is staged anew, and what may have happened becomes `Unknown`.

mod expiry;
mod inquiry;
mod lanes;
mod lingering;
mod members;
mod parting;
mod reply;
mod steps;
mod successor;
mod verdict;

use std::collections::VecDeque;

use sunstar_base::limits::SESSION_WINDOW_MAX;
use sunstar_base::{ConnectionId, GroupId, Micros, NodeId, Sequence, SessionId, Time};
use sunstar_wire::client::{FOLLOWS, encode_open_owned_session, encode_open_session};

use self::members::{Lanes, Probe};
use super::batch::{Batch, BatchState, Staged};
use super::fields::Fields;
use super::planted::{PlantedBug, is_planted};
use super::shared::Shared;
use super::stray::Caller;
use crate::api::Rejection;

/// The way to one group.
#[derive(Debug)]
pub(super) struct Channel {
    pub(super) group: GroupId,
    /// Where this channel stands among its client's.
    position: usize,
    /// Whether the newest map lists the group. If not, nothing new is sent, and the channel goes away
    /// once nothing is in doubt.
    listed: bool,
    /// The group's nodes, as the last map that lists it says.
    members: Vec<NodeId>,
    /// Whom frames go to: the leader as far as is known, else one member after another.
    target: NodeId,
    lanes: Lanes,
    /// In a gateway, the leader that its node knows.
    named: Option<NodeId>,
    /// The average time in which the group has lately answered a frame; zero before the first.
    latency: Micros,
    /// Since when the channel has been connecting or redirected, without an answer from a node that serves it.
    seeks_since: Option<Time>,
    /// One for each member while the channel is stalled.
    probes: Vec<Probe>,
    /// The leader that is to become the target, and the connection that was begun to it.
    successor: Option<(NodeId, ConnectionId)>,
    /// A target that answers is not left again before this.
    successor_at: Time,
    /// The connection to `target`, shared with all channels that enter at the same core there. Frames sent on an
    /// older connection may still be answered there.
    link: Option<ConnectionId>,
    session: Session,
    /// The sequence of the next write staged; starts at 1 with every session.
    next_sequence: Sequence,
    staged_writes: VecDeque<Staged>,
    staged_reads: VecDeque<Staged>,
    /// Sealed frames in the order of sealing, so writes of one session ascend.
    in_flight: VecDeque<Batch>,
    /// Nothing is sent before this.
    resume_at: Time,
    /// Failures and refusals since the last success.
    failures: u32,
    /// Why the group could last not be served: what callers learn who lose patience.
    refusal: Rejection,
    /// Whether the channel is in the list of those to pump.
    pub(super) queued: bool,
}

/// The channel's session with its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Session {
    Closed,
    /// Asked for.
    Opening {
        request: u64,
        on: ConnectionId,
        at: Time,
    },
    Open(SessionId),
}

/// Commands staged this much later than a frame's first begin another frame, so that nobody's
/// patience is cut short by more.
const STAGING_SPAN: Micros = Micros::from_millis(500);

/// Without a hint of who leads, the same node is asked this often before the next one is.
const TRIES_PER_MEMBER: u32 = 4;

impl Channel {
    pub(super) fn new(group: GroupId, position: usize) -> Self {
        Self {
            group,
            position,
            listed: true,
            members: Vec::new(),
            target: NodeId::default(),
            lanes: Lanes::default(),
            named: None,
            latency: Micros(0),
            seeks_since: None,
            probes: Vec::new(),
            successor: None,
            successor_at: Time(0),
            link: None,
            session: Session::Closed,
            next_sequence: Sequence(1),
            staged_writes: VecDeque::new(),
            staged_reads: VecDeque::new(),
            in_flight: VecDeque::new(),
            resume_at: Time(0),
            failures: 0,
            refusal: Rejection::Unreachable,
            queued: false,
        }
    }

    /// The place of a group that is gone, for the next one.
    pub(super) fn vacant(position: usize) -> Self {
        Self::new(GroupId::default(), position)
    }

    /// A newer map: the group's members, and who leads it, if known; `others`: who else does.
    pub(super) fn update(
        &mut self,
        members: &[NodeId],
        (leader, others): (NodeId, &[NodeId]),
        shared: &mut Shared,
    ) {
        self.listed = true;
        members.clone_into(&mut self.members);
        self.lanes.update((leader, others), shared);
        if self.link.is_some() {
            // The node at its other end says itself when it is the wrong one.
            return;
        }
        // The map may come from another node, which would name its own lane.
        let leader = self.named.filter(|_| self.has_own_lane(shared)).unwrap_or(leader);
        if members.contains(&leader) {
            self.target = leader;
        } else if !members.contains(&self.target) {
            self.rotate();
        }
    }

    /// Adds a command to the frame in the making, or several as a frame of their own: then all of
    /// them happen or none.
    pub(super) fn stage(&mut self, commands: &[Fields<'_>], caller: Caller, shared: &mut Shared) {
        let read = commands[0].is_read();
        let atomic = commands.len() > 1;
        let queue = if read { &mut self.staged_reads } else { &mut self.staged_writes };
        let begins = queue.back().is_none_or(|staged| {
            atomic
                || staged.is_full_for(commands[0].size(), &shared.options)
                || self.lanes.share_bytes.is_some_and(|it| !read && staged.builder.data_len() >= it)
                || staged.deadline.0.abs_diff(caller.deadline.0) > STAGING_SPAN.0
        });
        if begins {
            let staged = shared.take_staged();
            let follows = shared.options.in_order && !read && !queue.is_empty();
            queue.push_back(Staged { deadline: caller.deadline, atomic, follows, ..staged });
            shared.wake_before(caller.deadline);
        }
        let staged = queue.back_mut().expect("pushed above if there was none");
        if atomic {
            staged.builder.make_atomic();
        }
        for (fields, caller) in commands.iter().zip(caller.and_following()) {
            if read {
                staged.push(Sequence(0), fields, caller);
            } else {
                staged.push(self.next_sequence, fields, caller);
                self.next_sequence.0 += 1;
            }
        }
    }

    /// Adds a command right behind its predecessor, if that is the last of a frame in the making that has room.
    #[inline]
    pub(super) fn maybe_follow(
        &mut self,
        command: &Fields<'_>,
        caller: Caller,
        shared: &Shared,
    ) -> bool {
        let queue =
            if command.is_read() { &mut self.staged_reads } else { &mut self.staged_writes };
        let Some(staged) = queue.back_mut() else { return false };
        if staged.callers.last().is_none_or(|last| last.serial + 1 != caller.serial)
            || staged.is_full_for(command.size(), &shared.options)
        {
            return false;
        }
        if command.is_read() {
            staged.push(Sequence(0), command, caller);
        } else {
            let flags = command.flags | if shared.marks_chains { FOLLOWS } else { 0 };
            staged.push(self.next_sequence, &Fields { flags, ..*command }, caller);
            self.next_sequence.0 += 1;
        }
        true
    }

    /// Sends what can be sent now.
    pub(super) fn pump(&mut self, shared: &mut Shared) {
        if self.has_lanes() && !self.is_idle() {
            self.reach_leaders(shared);
        }
        if !self.turn_to_successor(shared) && self.has_work() {
            self.send_work(shared);
        }
        self.inquire(shared);
    }

    fn send_work(&mut self, shared: &mut Shared) {
        if shared.now < self.resume_at {
            shared.wake_before(self.resume_at);
            return;
        }
        let Some(link) = self.ready_link(shared) else {
            self.seeks_since.get_or_insert(shared.now);
            return;
        };
        self.open_session(link, shared);
        self.send_waiting(link, shared);
        self.seal_writes(link, shared);
        self.seal_reads(link, shared);
        if self.has_lanes() {
            self.divide_writes(shared);
        }
    }

    /// Whether no command is staged or in flight.
    fn is_idle(&self) -> bool {
        self.in_flight.is_empty() && self.staged_writes.is_empty() && self.staged_reads.is_empty()
    }

    fn has_work(&self) -> bool {
        !self.staged_writes.is_empty()
            || !self.staged_reads.is_empty()
            || self.in_flight.iter().any(|batch| batch.state == BatchState::Waiting)
    }

    /// The connection to the target, if it stands; else begins one.
    fn ready_link(&mut self, shared: &mut Shared) -> Option<ConnectionId> {
        if let Some(link) = self.link {
            return shared.is_ready(link).then_some(link);
        }
        let Some(link) = shared.join(self.target, self.group) else {
            self.fail(shared);
            self.rotate();
            shared.map_stale = true;
            return None;
        };
        self.link = Some(link);
        shared.is_ready(link).then_some(link)
    }

    /// Another connection, or none, is for this channel from now on.
    pub(super) fn leave(&mut self, shared: &mut Shared) {
        for link in self.link.take().into_iter().chain(self.successor.take().map(|it| it.1)) {
            shared.leave(link);
        }
    }

    /// Leaves the connections to the group's other members too.
    pub(super) fn leave_all(&mut self, shared: &mut Shared) {
        self.leave(shared);
        self.lanes.leave(shared);
        self.end_inquiry(shared);
    }

    /// Leaves a connection that a new limit does not allow. A busy channel stays, since its frames could overtake each other.
    pub(super) fn leave_surplus_link(&mut self, shared: &mut Shared) {
        if self.is_idle() && shared.entry_group(self.target, self.group) != self.group {
            self.leave_all(shared);
        }
    }

    /// A connection stands; whether this channel may have waited for it.
    pub(super) fn on_ready(&mut self, link: ConnectionId, shared: &mut Shared) -> bool {
        let waited = self.link == Some(link);
        if waited && !shared.suits(link, self.group) {
            // The node runs another number of cores than was thought.
            self.leave(shared);
        }
        if self.lanes.uses(link) {
            self.choose_target(shared);
        }
        waited || self.successor.is_some() || !self.probes.is_empty()
    }

    fn open_session(&mut self, link: ConnectionId, shared: &mut Shared) {
        if self.session != Session::Closed || self.staged_writes.is_empty() {
            return;
        }
        let request = shared.take_request();
        match shared.owner {
            Some(owner) => {
                encode_open_owned_session(request, self.group, owner, shared.output(link));
            }
            None => encode_open_session(request, self.group, shared.output(link)),
        }
        self.session = Session::Opening { request, on: link, at: shared.now };
        shared.wake_before(shared.now + shared.options.request_timeout);
    }

    fn send_waiting(&mut self, link: ConnectionId, shared: &mut Shared) {
        for batch in &mut self.in_flight {
            if batch.state == BatchState::Waiting {
                shared.counters.frames_repeated += 1;
                send(batch, self.position, link, shared);
            }
        }
    }

    fn seal_writes(&mut self, link: ConnectionId, shared: &mut Shared) {
        let Session::Open(session) = self.session else { return };
        while self.frames_in_flight(true) < shared.options.frames_in_flight_max {
            let lowest_awaited = self.lowest_awaited(session);
            let alone = self.frames_in_flight(true) == 0;
            let fits = |staged: &Staged| {
                if staged.follows && !alone {
                    return false;
                }
                let end = staged.first_sequence.0 + staged.callers.len() as u64;
                end - lowest_awaited.0 <= SESSION_WINDOW_MAX
            };
            let Some(staged) = self.staged_writes.pop_front_if(|staged| fits(staged)) else {
                break;
            };
            let link = self.next_lane(shared).unwrap_or(link);
            self.launch(staged, Some((session, lowest_awaited)), link, shared);
        }
    }

    fn seal_reads(&mut self, link: ConnectionId, shared: &mut Shared) {
        while self.frames_in_flight(false) < shared.options.frames_in_flight_max {
            let Some(staged) = self.staged_reads.pop_front() else { break };
            self.launch(staged, None, link, shared);
        }
    }

    /// Seals a frame and sends it. Writes have a `session`, with its lowest awaited sequence.
    fn launch(
        &mut self,
        mut staged: Staged,
        session: Option<(SessionId, Sequence)>,
        link: ConnectionId,
        shared: &mut Shared,
    ) {
        let (request, spare) =
            (shared.take_request(), shared.spare_frames.pop().unwrap_or_default());
        let frame = staged.builder.seal(request, self.group, session, spare);
        let identity = session.map(|(session, _)| (session, staged.first_sequence));
        let spare = shared.spare_callers.pop().unwrap_or_default();
        let callers = std::mem::replace(&mut staged.callers, spare);
        let Staged { deadline, atomic, .. } = staged;
        shared.recycle_staged(staged);
        let state = BatchState::Waiting;
        let is_followed =
            identity.is_some() && self.staged_writes.front().is_some_and(|next| next.follows);
        let mut batch = Batch {
            request,
            identity,
            frame,
            callers,
            deadline,
            state,
            atomic,
            in_doubt: false,
            is_followed,
        };
        send(&mut batch, self.position, link, shared);
        self.in_flight.push_back(batch);
    }

    /// The frame with this number, unless it is settled.
    pub(super) fn frame(&self, request: u64) -> Option<&[u8]> {
        let batch = self.in_flight.iter().rfind(|batch| batch.request == request)?;
        Some(batch.frame.bytes())
    }

    /// Whether the command with this ticket is staged or in flight.
    pub(super) fn carries(&self, ticket: u64) -> bool {
        let staged = self.staged_writes.iter().chain(&self.staged_reads).map(|it| &it.callers);
        self.in_flight
            .iter()
            .map(|it| &it.callers)
            .chain(staged)
            .flatten()
            .any(|it| it.ticket == ticket)
    }

    fn frames_in_flight(&self, writes: bool) -> usize {
        self.in_flight.iter().filter(|batch| batch.identity.is_some() == writes).count()
    }

    /// The lowest sequence of `session` without an outcome.
    fn lowest_awaited(&self, session: SessionId) -> Sequence {
        let in_flight = self.in_flight.iter().find_map(|batch| match batch.identity {
            Some((of, first)) if of == session => Some(first),
            _ => None,
        });
        let in_flight = in_flight.filter(|_| !is_planted(PlantedBug::AwaitedForgotten));
        let staged = || self.staged_writes.front().map(|staged| staged.first_sequence);
        in_flight.or_else(staged).unwrap_or(self.next_sequence)
    }

    /// The next member is asked from now on.
    fn rotate(&mut self) {
        let position = self.members.iter().position(|&member| member == self.target);
        let next = position.map_or(0, |position| (position + 1) % self.members.len());
        self.target = self.members.get(next).copied().unwrap_or_default();
    }

    /// Something went wrong: pauses, longer each time.
    fn fail(&mut self, shared: &mut Shared) {
        self.failures = self.failures.saturating_add(1);
        self.resume_at = shared.now + shared.pause(self.failures);
    }

    /// The session is gone: what is staged gets sequences of the next one.
    fn forget_session(&mut self, shared: &mut Shared) {
        self.session = Session::Closed;
        self.unstage_writes(shared);
        self.next_sequence = Sequence(1);
    }

    /// Gives back the writes that were not sent; the next ones have their sequences.
    fn unstage_writes(&mut self, shared: &mut Shared) {
        if let Some(first) = self.staged_writes.front() {
            self.next_sequence = first.first_sequence;
        }
        for staged in std::mem::take(&mut self.staged_writes) {
            shared.reroute_staged(staged);
        }
    }
}

fn send(batch: &mut Batch, channel: usize, link: ConnectionId, shared: &mut Shared) {
    shared.announce(link).send(batch, channel);
    batch.state = BatchState::Sent { on: link, at: shared.now };
    shared.counters.frames_sent += 1;
    shared.wake_before(shared.now + shared.options.request_timeout);
}

//! A channel's handling of replies, rejections and lost connections.

use std::collections::BTreeSet;
use std::ops::Range;

use sunstar_base::limits::VALUE_MAX;
use sunstar_base::{ConnectionId, NodeId, sources};
use sunstar_wire::client::{Answer, Outcome as Fate, ReplyView, Status};
use sunstar_wire::retries::Repeat;

use super::classifier::{AnswerClassifier, AnswerVerdict};
use super::transfer_replies::{TransferSteps, drop_long_reply, may_need_download};
use super::{Channel, SessionState, TRIES_PER_MEMBER};
use crate::api::{Doubt, Evidence, Outcome, Place, Rejection};
use crate::core::batch::{Batch, BatchState, decode_commands};
use crate::core::completions::is_internal_ticket;
use crate::core::shared::{MisroutedCommand, SharedState};
use crate::core::unrouted::CommandRole;

/// The reply does not match its request: the connection cannot be trusted any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplyMismatch;

impl Channel {
    /// Handles a reply received on `link`. The caller must then attach the reply's values to the completions.
    ///
    /// # Errors
    /// If the reply does not match its request.
    pub(crate) fn on_reply(
        &mut self,
        link: ConnectionId,
        reply: &ReplyView<'_>,
        shared: &mut SharedState,
    ) -> Result<(), ReplyMismatch> {
        match self.session {
            SessionState::Opening { request_id, .. } if request_id == reply.head.request => {
                self.on_session_reply(link, reply, shared);
                Ok(())
            }
            _ => self.on_batch_reply(link, reply, shared),
        }
    }

    /// Ends the search for a leader, unless `status` is a redirect.
    fn end_leader_search(&mut self, status: Fate) {
        self.leader_search_started_at
            .take_if(|_| !matches!(status, Fate::NotLeader | Fate::WrongGroup));
    }

    fn on_session_reply(
        &mut self,
        link: ConnectionId,
        reply: &ReplyView<'_>,
        shared: &mut SharedState,
    ) {
        self.session = SessionState::Closed;
        self.end_leader_search(reply.head.outcome);
        match reply.head.outcome {
            Fate::Ok => {
                self.session = SessionState::Open(reply.head.session);
                self.failure_count = 0;
            }
            status @ (Fate::NotLeader | Fate::WrongGroup) => {
                shared.map_stale |= status == Fate::WrongGroup;
                self.on_not_leader(link, reply.head.leader, shared);
            }
            status => {
                self.last_rejection = status_to_rejection(status);
                // The session was refused because the disk is full. Its writes would be too, so stop holding them back.
                if status == Fate::DiskFull && !reply.is_empty() {
                    let before = shared.unrouted_commands.len();
                    self.reroute_staged_writes(shared);
                    self.forward_or_reject(before, reply, shared);
                } else if status == Fate::DiskFull {
                    self.reject_staged_writes(shared);
                }
                self.back_off(shared);
            }
        }
    }

    fn on_batch_reply(
        &mut self,
        link: ConnectionId,
        reply: &ReplyView<'_>,
        shared: &mut SharedState,
    ) -> Result<(), ReplyMismatch> {
        let request = reply.head.request;
        let Some(at) = self.in_flight.iter().position(|batch| batch.request_id == request) else {
            // The reply answers either a probe or a frame that has already completed.
            self.on_probe_reply(link, &reply.head, shared);
            return Ok(());
        };
        self.end_leader_search(reply.head.outcome);
        if reply.head.outcome == Fate::Ok {
            let batch = &self.in_flight[at];
            let is_ordered_read = shared.options.in_order && batch.session_sequence.is_none();
            match batch.state {
                BatchState::Sent { connection, sent_at } if connection == link => {
                    self.record_latency(shared.now.since(sent_at), shared);
                }
                // These reads were resent, so ignore the first node's late reply. Mixing the replies of two nodes could
                // let a later read see older data than an earlier one.
                _ if is_ordered_read => return Ok(()),
                _ => {}
            }
            if self.link == Some(link) {
                self.on_leader_hint(reply.head.leader, shared);
            }
        } else if !self.in_flight[at].is_in_flight_on(link) {
            // Ignore the rejection, because it answers an earlier attempt on a connection that the frame no longer uses.
            return Ok(());
        }
        let batch = &mut self.in_flight[at];
        if let Some(tag) = batch.tag {
            self.return_forwarded_reply((at, tag), link, reply, shared);
            return Ok(());
        }
        match reply.head.outcome {
            Fate::Ok => return self.complete_batch(at, reply, shared),
            status @ (Fate::NotLeader | Fate::WrongGroup) => {
                batch.state = BatchState::WaitingToSend;
                shared.map_stale |= status == Fate::WrongGroup;
                self.on_not_leader(link, reply.head.leader, shared);
            }
            Fate::Denied if reply.len() != batch.callers.len() => return Err(ReplyMismatch),
            Fate::Denied if !batch.may_have_executed || batch.session_sequence.is_none() => {
                self.on_frame_denied(at, reply, shared);
            }
            Fate::SessionExpired => self.on_session_expired(at, shared),
            status @ (Fate::Malformed | Fate::MemoryFull | Fate::DiskFull)
                if !batch.may_have_executed =>
            {
                let batch = self.in_flight.remove(at).expect("found above");
                if reply.is_empty() {
                    fail_batch(batch, Outcome::Rejected(status_to_rejection(status)), shared);
                } else {
                    if batch.blocks_staged_writes {
                        self.reroute_staged_writes(shared);
                    }
                    let before = shared.unrouted_commands.len();
                    shared.reroute_batch(batch);
                    self.forward_or_reject(before, reply, shared);
                }
            }
            status => {
                batch.state = BatchState::WaitingToSend;
                batch.may_have_executed |= !proves_not_executed(status);
                self.last_rejection = status_to_rejection(status);
                self.back_off(shared);
            }
        }
        Ok(())
    }

    /// Handles a frame that was denied and not executed: fails the denied commands and resends the rest.
    fn on_frame_denied(&mut self, at: usize, reply: &ReplyView<'_>, shared: &mut SharedState) {
        let batch = self.in_flight.remove(at).expect("found by the caller");
        if batch.atomic {
            return fail_batch(batch, Outcome::Rejected(Rejection::Denied), shared);
        }
        let mut unrouted = Vec::new();
        decode_commands(&batch.frame, &batch.callers, &mut unrouted);
        for (command, (row, _)) in unrouted.into_iter().zip(reply.answers()) {
            if row.status == Status::Denied {
                shared.completions.reject(command.caller.ticket, Rejection::Denied);
            } else {
                shared.unrouted_commands.push(command);
            }
        }
        if batch.blocks_staged_writes {
            self.reroute_staged_writes(shared);
        }
    }

    /// Handles the unrouted commands from index `first` on, which a group rejected for lack of space. A command is
    /// forwarded if `refusal` names another owner for its slot, and fails otherwise.
    fn forward_or_reject(&self, first: usize, refusal: &ReplyView<'_>, shared: &mut SharedState) {
        let (source_channel, reason) =
            (self.index_in_channels, status_to_rejection(refusal.head.outcome));
        for command in shared.unrouted_commands.split_off(first) {
            if let Some(target) = refusal.redirect_for(command.slot()) {
                let misrouted =
                    MisroutedCommand { command, source_channel, target, blocking_lock: Vec::new() };
                shared.redirected_commands.push(misrouted);
                continue;
            }
            for caller in command.callers() {
                shared.completions.reject(caller.ticket, reason);
            }
        }
    }

    fn complete_batch(
        &mut self,
        at: usize,
        reply: &ReplyView<'_>,
        shared: &mut SharedState,
    ) -> Result<(), ReplyMismatch> {
        let batch = &self.in_flight[at];
        let has_wrong_count = reply.len() != batch.callers.len();
        if has_wrong_count || batch.atomic && resends_part_of_atomic_batch(batch, reply) {
            return Err(ReplyMismatch);
        }
        let batch = self.in_flight.remove(at).expect("found by the caller");
        self.failure_count = 0;
        if batch.continuation.is_some_and(|it| !it.is_in_order(reply)) {
            let mut commands = Vec::new();
            decode_commands(&batch.frame, &batch.callers, &mut commands);
            for (command, answer) in commands.iter().zip(reply.answers()) {
                drop_long_reply(command, answer, &mut shared.completions);
            }
            fail_batch(batch, Outcome::Rejected(Rejection::Aborted), shared);
            return Ok(());
        }
        let (mut has_retries, mut offset) = (false, 0);
        let next_frame = self.in_flight.get(at).filter(|it| it.continuation.is_some());
        let evidence = batch.command_identities();
        let (mut steps, mut classifier) =
            (TransferSteps::default(), AnswerClassifier::new(&batch, self.group, shared));
        let answers = batch.callers.iter().zip(evidence).zip(reply.answers());
        for (at, ((caller, evidence), (row, value))) in answers.enumerate() {
            let verdict = classifier.classify(row, value, caller);
            has_retries |= verdict.needs_resubmit();
            let place = Place { group: self.group, index: row.index, position: row.position };
            let evidence = Evidence { place, ..evidence };
            let range = offset..offset + value.len();
            offset = range.end;
            if is_internal_ticket(caller.ticket) || may_need_download(row, value) {
                let next = batch.callers.get(at + 1).or_else(|| next_frame?.callers.first());
                let out = &mut shared.completions;
                if steps.try_take((&batch, at, next), &verdict, (row, value), evidence, out) {
                    continue;
                }
            }
            complete_command(caller.ticket, evidence, &verdict, row.number, value, range, shared);
        }
        if has_retries {
            self.requeue_unexecuted(&batch, reply, shared);
            if batch.blocks_staged_writes {
                // Reroute the staged writes too, so that they still execute after the resubmitted commands.
                self.reroute_staged_writes(shared);
            }
        } else if !steps.has_unanswered_read && !classifier.previous_read_pending {
            self.admit_continuation(at, reply);
        }
        shared.recycle_batch(batch.frame, batch.callers);
        Ok(())
    }

    /// Queues the commands of `batch` that had no effect for resubmission.
    fn requeue_unexecuted(&self, batch: &Batch, reply: &ReplyView<'_>, shared: &mut SharedState) {
        let mut unrouted = Vec::new();
        decode_commands(&batch.frame, &batch.callers, &mut unrouted);
        let (mut rows, mut classifier) =
            (reply.answers(), AnswerClassifier::new(batch, self.group, shared));
        // After the server reports one script missing, resend the later scripts with their code too, to save round trips.
        let mut sent_sources = None;
        // Hundreds of large replies take many rounds. A group that fills each of them has not stalled.
        let is_full = reply.answers().map(|(_, value)| value.len()).sum::<usize>() >= VALUE_MAX;
        for mut command in unrouted {
            // The commands of an atomic batch are retried together, so the last answer represents all of them.
            let (row, value) = rows.nth(command.len() - 1).expect("one for each command");
            let verdict = classifier.classify(row, value, &command.caller);
            let AnswerVerdict::Resubmit(no_effect) = verdict else { continue };
            drop_long_reply(&command, (row, value), &mut shared.completions);
            if command.caller.role == CommandRole::Speculative {
                shared.completions.reject(command.caller.ticket, Rejection::Aborted);
                continue;
            }
            let is_put_off = matches!(row.status, Status::WindowExceeded | Status::ReplyFull);
            if is_put_off && row.number == sources::MISSING {
                sent_sources = Some(BTreeSet::new());
            } else if is_put_off && is_full && shared.waits_while_busy {
                let deadline = shared.now + shared.options.operation_timeout;
                command.caller.deadline = command.caller.deadline.max(deadline);
            }
            if sent_sources
                .as_mut()
                .is_none_or(|sent| shared.scripts.reinsert_sources(&mut command, sent))
            {
                no_effect.reroute_command(command, self.index_in_channels, value, shared);
            } else {
                shared.completions.reject(command.caller.ticket, Rejection::Malformed);
            }
        }
    }

    /// Handles the session expiry of the frame at index `at`. Its commands are retried in a new session, unless an
    /// earlier attempt may have executed, which makes their outcome unknown.
    fn on_session_expired(&mut self, at: usize, shared: &mut SharedState) {
        let batch = self.in_flight.remove(at).expect("found by the caller");
        let Some((session, _)) = batch.session_sequence else {
            // Reads have no session, so this reply is invalid and carries no result.
            fail_batch(batch, Outcome::Rejected(Rejection::Malformed), shared);
            return;
        };
        // Forgetting the session reroutes the unsent writes. Keep it if they could then overtake a frame in flight.
        let must_stay = self.in_flight.iter().any(|other| other.blocks_staged_writes);
        if self.session == SessionState::Open(session) && !must_stay {
            self.forget_session(shared);
        }
        if batch.may_have_executed {
            fail_batch(batch, Outcome::Unknown(Doubt::SessionExpired), shared);
        } else {
            Repeat::Request.count();
            shared.reroute_batch(batch);
        }
    }

    /// Handles a not-leader reply on `link`. `leader` is the server's leader hint, if it has one.
    pub(super) fn on_not_leader(
        &mut self,
        link: ConnectionId,
        leader: NodeId,
        shared: &mut SharedState,
    ) {
        shared.counters.redirects += 1;
        self.last_rejection = Rejection::NoLeader;
        self.leader_search_started_at.get_or_insert(shared.now);
        self.lanes.mark_failed(link, shared);
        if self.link != Some(link) {
            // An earlier redirect has already switched the channel to another node.
            return;
        }
        let known = shared.routing.as_ref().is_some_and(|map| map.addresses.contains_key(&leader));
        if known && leader != self.target_node {
            self.target_node = leader;
            self.failure_count = self.failure_count.saturating_add(1);
            if self.failure_count as usize > self.members.len() {
                // The leader hints form a loop, so back off until the nodes agree.
                self.resume_at = shared.now + shared.backoff(self.failure_count);
            }
        } else {
            self.back_off(shared);
            if !self.failure_count.is_multiple_of(TRIES_PER_MEMBER) {
                return;
            }
            // If no known member knows a leader, the group's membership may have changed.
            let tried = (self.failure_count / TRIES_PER_MEMBER) as usize;
            shared.map_stale |= tried.is_multiple_of(self.members.len());
            self.rotate_target();
        }
        self.release_target_links(shared);
    }

    pub(crate) fn awaits_reply_on(&self, link: ConnectionId) -> bool {
        self.in_flight_sends().any(|(on, _)| on == link)
    }

    /// Stops waiting for replies on `link`. Its frames may have executed, and will be resent.
    pub(super) fn abandon_requests(&mut self, link: ConnectionId) {
        for batch in self.in_flight.iter_mut().filter(|batch| batch.is_in_flight_on(link)) {
            batch.mark_reply_lost();
        }
        if matches!(self.session, SessionState::Opening { link: connection, .. } if connection == link)
        {
            self.session = SessionState::Closed;
        }
    }

    /// Handles a closed or unresponsive connection. Its frames have an unknown outcome until some node answers them.
    /// Returns whether this channel used the connection.
    pub(crate) fn on_link_closed(&mut self, link: ConnectionId, shared: &mut SharedState) -> bool {
        self.lanes.mark_failed(link, shared);
        self.reset_leader_probe(link, shared);
        let was_called = self.next_target.take_if(|it| it.1 == link).is_some();
        if was_called {
            shared.release_link(link);
        }
        if self.link != Some(link) && !self.awaits_reply_on(link) {
            return was_called;
        }
        self.abandon_requests(link);
        self.abort_lost_continuations(shared);
        if self.link == Some(link) {
            self.fail_over(shared);
        }
        true
    }

    /// Switches to the next member after the target has become unreachable.
    fn fail_over(&mut self, shared: &mut SharedState) {
        self.release_target_links(shared);
        self.last_rejection = Rejection::Unreachable;
        self.leader_search_started_at.get_or_insert(shared.now);
        self.rotate_target();
        if self.failure_count == 0 {
            // Retry at once after the first failure: the leader probably died, and another node may know its successor.
            self.failure_count = 1;
        } else {
            self.back_off(shared);
            // All known members were tried. The group may have moved to other nodes, which only a new map reveals.
            shared.map_stale |= (self.failure_count as usize).is_multiple_of(self.members.len());
        }
    }
}

/// Returns whether the reply asks to resend only part of an atomic batch.
fn resends_part_of_atomic_batch(batch: &Batch, reply: &ReplyView<'_>) -> bool {
    let is_elsewhere =
        |(row, _): (Answer, &[u8])| AnswerVerdict::from_answer(row, batch).needs_resubmit();
    reply.answers().any(is_elsewhere) && !reply.answers().all(is_elsewhere)
}

pub(super) fn fail_batch(batch: Batch, outcome: Outcome<'static>, shared: &mut SharedState) {
    for (caller, evidence) in batch.callers.iter().zip(batch.command_identities()) {
        shared.completions.fail(caller.ticket, outcome, evidence);
    }
    shared.recycle_batch(batch.frame, batch.callers);
}

/// Completes one command, unless it has to be resubmitted.
#[inline]
fn complete_command(
    ticket: u64,
    evidence: Evidence,
    verdict: &AnswerVerdict,
    number: i64,
    value: &[u8],
    range: Range<usize>,
    shared: &mut SharedState,
) {
    match *verdict {
        AnswerVerdict::Applied(effect) => {
            shared.completions.push_applied(ticket, effect, number, evidence, range);
        }
        AnswerVerdict::Blocked => {
            shared.defer_blocked_call((ticket, number), evidence, value, range);
        }
        AnswerVerdict::Rejected(rejection) => {
            shared.completions.fail(ticket, Outcome::Rejected(rejection), evidence);
        }
        AnswerVerdict::Unknown(reason) => {
            // Report no log position: this one may belong to the failed retry, not to the attempt that ran the command.
            let evidence = Evidence { place: Place::default(), ..evidence };
            shared.completions.fail(ticket, Outcome::Unknown(reason), evidence);
        }
        AnswerVerdict::Resubmit(_) => {}
    }
}

/// Returns whether this reply status guarantees that the attempt did not execute the frame.
fn proves_not_executed(status: Fate) -> bool {
    matches!(
        status,
        Fate::NotLeader
            | Fate::WrongGroup
            | Fate::SessionExpired
            | Fate::Overloaded
            | Fate::Malformed
            | Fate::Superseded
            | Fate::SessionsFull
            | Fate::MemoryFull
            | Fate::DiskFull
    )
}

fn status_to_rejection(status: Fate) -> Rejection {
    match status {
        Fate::NotLeader | Fate::Superseded => Rejection::NoLeader,
        Fate::Overloaded => Rejection::Overloaded,
        Fate::SessionsFull => Rejection::SessionsFull,
        Fate::Malformed => Rejection::Malformed,
        Fate::MemoryFull => Rejection::MemoryFull,
        Fate::DiskFull => Rejection::DiskFull,
        _ => Rejection::TimedOut,
    }
}

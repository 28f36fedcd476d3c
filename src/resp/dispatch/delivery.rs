//! Converts the results that the groups return into RESP replies, and sends them to Redis clients.

use sunstar_base::ConnectionId;
use sunstar_base::limits::CLIENT_FRAME_BODY_MAX;
use sunstar_client::{Applied, Outcome, Rejection};
use sunstar_pool::Part;

use super::abandoning::ReplyGate;
use super::restores::reply_loading_if_closed;
use crate::connection::{
    CHUNK_BYTES_MIN, ClientPhase, CommandTrackingInfo, Connection, LongReply, Pending, ReplyShape,
    UNREAD_MAX, WaitOutcome,
};
use crate::context::{DropReason, Output};
use crate::gateway::Gateway;
use crate::plan::AccessMode;
use crate::protocol::{
    CallResult, Failure, Refusal, SharedBytes, reply_or_failure, split_exec_reply,
};
use crate::routing::handle_watcher_outcome;
use crate::stats::Timing;
use crate::tracking::{record_command_executed, record_write};

/// The maximum bytes handed to a socket at once. Larger output is sent in chunks.
const SEND_BYTES_MAX: usize = 2 << 20;

/// A cross-group pipeline's replies are buffered to be sent together, but are flushed once they reach this many bytes.
const FLUSH_THRESHOLD: usize = 16 << 10;

const SPARE_BUFFERS_MAX: usize = 256;

/// The largest capacity of a reply buffer that is kept for reuse. Larger replies cost more to copy than to allocate.
const SPARE_BUFFER_BYTES_MAX: usize = 4 << 10;

impl Gateway {
    /// Takes back the buffer of an [`Output::Send`], to be used for later replies. Optional: it saves one
    /// allocation per send.
    pub fn recycle_buffer(&mut self, mut bytes: Vec<u8>) {
        let needs_spares = self.cx.outbox.spare_buffers.len() < SPARE_BUFFERS_MAX;
        if needs_spares && bytes.capacity() <= SPARE_BUFFER_BYTES_MAX {
            bytes.clear();
            self.cx.outbox.spare_buffers.push(bytes);
        }
    }

    /// Turns every outcome that has arrived into its reply.
    pub(super) fn process_completions(&mut self) {
        let end = self.cx.wall_time();
        // Consecutive completions usually belong to one connection, so cache its lookup.
        let mut current: Option<&mut Connection> = None;
        while let Some(mut completion) = self.cx.calls.client.poll_completion() {
            let ticket = usize::try_from(completion.ticket).expect("tickets are positions");
            if !self.pubsub.held_replies.is_empty() {
                current = None;
                let sender = self.cx.calls.pending_by_ticket[ticket].map(|it| it.connection);
                let sender = sender.filter(|&it| self.cx.connections.get(it).is_some());
                if let Some(held) = self.pubsub.held_replies.maybe_hold(&completion, sender) {
                    held.take_long_value(&mut self.cx.calls.client);
                    continue;
                }
            }
            let mut pending =
                self.cx.calls.pending_by_ticket[ticket].take().expect("an outcome comes once");
            self.cx.calls.free_tickets.push(ticket);
            self.cx.calls.long_calls.release_memory(ticket);
            reply_loading_if_closed(&mut pending, &mut completion);
            let slot = pending.access.destination_slot;
            self.cx.group_outages.record_outcome(&self.cx.topology, slot, &completion.outcome);
            if pending.reply_shape == ReplyShape::ToKeyWatcher {
                let outcome = reply_or_failure(&completion.outcome).map(<[u8]>::to_vec);
                current = None;
                handle_watcher_outcome(&mut self.cx, pending.connection, ticket, outcome);
                continue;
            }
            if !matches!(completion.outcome, Outcome::Applied(_)) {
                current = None;
                self.cx.connections.record_failure(&pending, &completion.outcome, self.cx.now);
            }
            if let ReplyShape::ToPipelineSequencer(call) = pending.reply_shape {
                current = None;
                let (connections, outcome) = (&mut self.cx.connections, &completion.outcome);
                let sequencer = &mut self.router.sequencer;
                match sequencer.handle_outcome(connections, call, pending, outcome, self.cx.now) {
                    Some(own) => pending = own,
                    None => continue,
                }
            }
            if self.tracker.is_tracking_client_write(&pending) {
                current = None;
                if let Some(state) = self.cx.connections.get_mut(pending.connection) {
                    record_write(state, &pending, &completion.outcome);
                }
            }
            let executed = self.tracker.tracking_info_from_outcome(&pending, &completion.outcome);
            if let Outcome::Applied(applied) = completion.outcome {
                self.cx.stats.statistics.record_lookups(pending.reply_shape, &applied);
                if applied.value.len() > CLIENT_FRAME_BODY_MAX {
                    current = None;
                    if let Some(state) = self.cx.connections.get_mut(pending.connection) {
                        state.batch.requeue_if_retryable(&pending, &completion);
                    }
                    let number = applied.number;
                    self.complete_long_reply(ticket, pending, number, executed);
                    continue;
                }
            }
            if let Some((cause, may_wait)) = failure_of_long_reply(&pending, &completion.outcome) {
                current = None;
                if !(may_wait && self.maybe_wait_longer(&pending)) {
                    self.dispatch_reply(pending, Err(cause));
                }
                continue;
            }
            self.router.maybe_end_script(&mut pending, &mut completion.outcome);
            if pending.reply_shape.needs_owned_reply() {
                let outcome = reply_or_failure(&completion.outcome)
                    .map(|it| SharedBytes::charged_as_long(it.to_vec(), &self.cx.pool));
                current = None;
                record_command_executed(&mut self.cx, pending.connection, executed);
                self.dispatch_reply(pending, outcome);
                continue;
            }
            if pending.is_blocking() {
                let progress = WaitOutcome::from_outcome(&completion.outcome);
                current = None;
                self.advance_blocked_command(ticket, pending, progress);
                continue;
            }
            if current.as_ref().is_none_or(|state| state.id != pending.connection) {
                current = self.cx.connections.get_mut(pending.connection);
                self.cx.outbox.answered_connections.push(pending.connection);
            }
            let Some(state) = &mut current else { continue };
            let (pool, queue, monitors) = (&self.cx.pool, &self.cx.admission.short, &self.monitors);
            let gate = ReplyGate { pool, queue, monitors };
            if gate.maybe_abandon(state, &pending, result_bytes(&completion.outcome))
                || state.batch.requeue_if_retryable(&pending, &completion)
            {
                continue;
            }
            if state.replies.out.capacity() == 0 {
                state.replies.out = self.cx.outbox.spare_buffers.pop().unwrap_or_default();
            }
            write_reply(state, &pending, &completion.outcome, executed);
            let timing = Timing { end, elapsed: self.cx.now.since(pending.start) };
            self.cx.stats.record_completed(state, pending.reply_position, pending.command, timing);
        }
        self.resume_answered_connections();
    }

    #[inline]
    fn resume_answered_connections(&mut self) {
        while let Some(connection) = self.cx.outbox.answered_connections.pop() {
            self.cx.resume_connection(connection);
        }
    }

    /// Completes a command whose long reply was fetched in pieces, taking the buffer over from the client core.
    #[cold]
    fn complete_long_reply(
        &mut self,
        ticket: usize,
        pending: Pending,
        number: i64,
        executed: Option<CommandTrackingInfo>,
    ) {
        let (buffer, range) = self.cx.calls.client.take_long_value().expect("no frame holds it");
        // If the reply exceeds what the pool lends, only a read may fail. A write has taken effect, so it needs its reply.
        let is_read = matches!(pending.access.mode, AccessMode::Read | AccessMode::ReadViaLog);
        let fetching = self.cx.calls.client.fetching();
        self.cx.calls.long_reply_memory = self.cx.pool.charge(Part::Long, fetching);
        let reply = if is_read && !self.cx.pool.can_fit(buffer.len()) {
            Err(Refusal::OverMemoryBudget.into())
        } else {
            Ok(SharedBytes::charged_as_long(buffer, &self.cx.pool).slice(range))
        };
        if pending.is_blocking() {
            let (reply, is_stored_in_group) =
                (reply.expect("it is no read"), number == Applied::SERVED);
            let outcome = WaitOutcome::Replied { reply, is_stored_in_group };
            return self.advance_blocked_command(ticket, pending, outcome);
        }
        record_command_executed(&mut self.cx, pending.connection, executed);
        self.dispatch_reply(pending, reply);
    }

    /// Repeats a read that has waited in vain behind other long replies, here or at its group. Returns whether it did.
    #[cold]
    fn maybe_wait_longer(&mut self, pending: &Pending) -> bool {
        let has_waited = self.cx.now.since(pending.start).0
            >= self.cx.settings.command_timeout.0 / 2
            && (self.cx.calls.client.fetching() > 0 || self.cx.connections.have_long_replies());
        let (pool, queue, monitors) = (&self.cx.pool, &self.cx.admission.short, &self.monitors);
        let state = self.cx.connections.get_mut(pending.connection).filter(|_| has_waited);
        let waits =
            state.is_some_and(|it| ReplyGate { pool, queue, monitors }.maybe_repeat(it, pending));
        self.cx.outbox.answered_connections.extend(waits.then_some(pending.connection));
        waits
    }

    /// Advances the cross-group pipelines, which lock their keys to run in order, and delivers any finished replies.
    pub(super) fn advance_locked_batches(&mut self) {
        let replies = self.router.sequencer.advance(&mut self.cx, &self.router.txn_context);
        for (pending, reply) in replies {
            self.dispatch_reply(pending, reply);
        }
        self.cx.outbox.answered_connections.dedup();
        self.resume_answered_connections();
    }

    /// Passes an owned reply to its receiver: a client, a multi-request job, a feed's readers, or the `PipelineSequencer`.
    fn dispatch_reply(&mut self, pending: Pending, reply: CallResult) {
        match pending.reply_shape {
            ReplyShape::JobStep { job_id, step_id } => {
                return self.router.handle_step(&mut self.cx, job_id, step_id, reply, pending);
            }
            ReplyShape::ToFeedReaders(ticket) => {
                return self.feed_readers.handle_outcome(&mut self.cx, ticket, reply);
            }
            ReplyShape::ToPipelineSequencer(call) => {
                let (sequencer, clients) = (&mut self.router.sequencer, &mut self.cx.connections);
                let lookups = sequencer.handle_read_reply(clients, pending.connection, call, reply);
                return self.cx.stats.statistics.add_lookups(lookups);
            }
            _ => {}
        }
        let timing = Timing { end: self.cx.wall_time(), elapsed: self.cx.now.since(pending.start) };
        let Some(state) = self.cx.connections.get_mut(pending.connection) else { return };
        self.cx.outbox.answered_connections.push(pending.connection);
        let (pool, queue, monitors) = (&self.cx.pool, &self.cx.admission.short, &self.monitors);
        // A longer reply has got its room before it was fetched.
        let short_bytes = |reply: &SharedBytes| {
            Some(reply.len()).filter(|&it| it <= CLIENT_FRAME_BODY_MAX).unwrap_or(0)
        };
        let bytes = reply.as_ref().ok().map(short_bytes);
        if (ReplyGate { pool, queue, monitors }).maybe_abandon(state, &pending, bytes) {
            return;
        }
        let Pending { reply_position, no_reply, .. } = pending;
        match (pending.reply_shape, reply) {
            (ReplyShape::ValueOrNull, Ok(value)) => {
                state.complete_with_long_reply(reply_position, no_reply, LongReply::bulk(value));
            }
            (shape, outcome) => {
                let reply = state.outcome_to_reply(shape, outcome);
                state.complete_with(reply_position, no_reply, Some(reply));
            }
        }
        self.cx.stats.record_completed(state, reply_position, pending.command, timing);
    }

    /// Handles a group's response to a blocking command, or to putting back elements popped for a departed client.
    fn advance_blocked_command(&mut self, ticket: usize, pending: Pending, progress: WaitOutcome) {
        let Self { pop_delivery: delivery, cx, tracker, .. } = self;
        match delivery.push_backs_in_flight.remove(&ticket) {
            Some(it) => delivery.advance_push_back(cx, ticket, it, progress),
            None => delivery.advance_blocking_command(cx, tracker, pending, progress),
        }
    }

    /// Returns the next output for a connection that needs flushing: its replies, and then perhaps its close.
    pub(super) fn next_output(&mut self, connection: ConnectionId) -> Option<Output> {
        let mut state = self.cx.connections.get_mut(connection)?;
        let redirection = state.tracking_redirect_mut();
        if let Some(redirection) = redirection.filter(|it| !it.unsent_invalidations.is_empty()) {
            let (target, unsent) =
                (redirection.target, std::mem::take(&mut redirection.unsent_invalidations));
            self.tracker.redirect_invalidations(&mut self.cx, connection, target, unsent);
            return self.next_output(connection);
        }
        // Hold a write's reply until its invalidations are ready, or the client could read a stale cached value.
        if state.awaits_invalidations() {
            return None;
        }
        let replies = &state.replies;
        let is_large = replies.out.len() > SEND_BYTES_MAX || replies.unsent_bytes >= UNREAD_MAX;
        let lags = replies.unsent_bytes > 0 && state.receives_pushes();
        if is_large || lags || !replies.chunked_output.is_empty() {
            if self.needs_chunking(connection) {
                return self.next_chunk(connection);
            }
            state = self.cx.connections.get_mut(connection)?;
        }
        if state.is_closing && state.all_answered() && !state.is_disconnected {
            self.cx.outbox.emit(Output::Close { connection });
        }
        let is_kept = state.batch.closed_loop.phase_while_awaited == Some(ClientPhase::Running)
            && state.replies.out.len() < FLUSH_THRESHOLD
            && !state.replies.is_full;
        if state.replies.out.is_empty() || is_kept {
            return None;
        }
        let bytes = std::mem::take(&mut state.replies.out);
        state.update_charges();
        self.cx.stats.statistics.bytes_out += bytes.len() as u64;
        self.cx.stats.statistics.socket_writes += 1;
        if state.replies.is_full {
            self.cx.outbox.runnable.push_back(connection);
        }
        Some(Output::Send { connection, bytes })
    }

    /// Whether a connection's replies go to its socket in chunks. The unsent rest counts against the pool's long part.
    #[cold]
    fn needs_chunking(&self, connection: ConnectionId) -> bool {
        let state = self.cx.connections.get(connection).expect("the caller found it");
        let bytes = state.replies.out.len();
        let is_wide = state.batch.speculation.as_ref().is_some_and(|it| it.is_wide());
        let is_ahead = is_wide || self.cx.is_client_stuck(state);
        !state.replies.chunked_output.is_empty()
            || bytes > 0 && state.receives_pushes()
            || (bytes > SEND_BYTES_MAX || is_ahead && bytes > 0)
                && bytes <= self.cx.long_room_for(state)
    }

    /// Appends a connection's new output to its chunked output, and returns the next chunk if the socket can take it.
    #[cold]
    fn next_chunk(&mut self, connection: ConnectionId) -> Option<Output> {
        let chunk_bytes = self.cx.chunk_bytes();
        let state = self.cx.connections.get_mut(connection)?;
        // Backpressure limits smaller output, and messages are limited together (`close_clients_in_excess`).
        let bytes = state.replies.out.len();
        if bytes > SEND_BYTES_MAX && !self.cx.pool.can_fit(bytes) {
            return Some(Output::Disconnect { connection, reason: DropReason::OverMemoryBudget });
        }
        let part = if state.receives_pushes() { Part::Pushed } else { Part::Long };
        state.move_output_to_chunks(self.cx.pool.charge(part, 0));
        state.update_charges();
        if state.replies.unsent_bytes >= CHUNK_BYTES_MIN {
            self.cx.check_output_limit(connection);
            return None;
        }
        if state.bytes_copied_this_turn >= chunk_bytes {
            return None;
        }
        let Ok((bytes, wants_receipt)) = state.replies.chunked_output.next_chunk(chunk_bytes)
        else {
            let reason = DropReason::Other("a long reply cannot be read");
            return Some(Output::Disconnect { connection, reason });
        };
        self.cx.flow_control.record_copied_bytes(state, bytes.len());
        state.update_charges();
        self.cx.stats.statistics.bytes_out += bytes.len() as u64;
        self.cx.stats.statistics.socket_writes += 1;
        self.cx.outbox.connections_to_flush.push(connection);
        if state.replies.chunked_output.is_empty() && state.replies.unsent_bytes == 0 {
            // Reset the soft limit's timer here: `set_unsent_bytes` is not called if the socket takes all at once.
            state.replies.over_soft_limit_since = None;
        }
        if wants_receipt {
            return Some(Output::SendAndReportWritten { connection, bytes });
        }
        Some(Output::Send { connection, bytes })
    }
}

/// Returns why a read has failed, if that was in fetching its reply, and whether it may wait for room and start again.
#[inline]
fn failure_of_long_reply(pending: &Pending, outcome: &Outcome<'_>) -> Option<(Failure, bool)> {
    let &Outcome::Rejected(cause) = outcome else { return None };
    let may_wait = matches!(pending.reply_shape, ReplyShape::ValueOrNull | ReplyShape::Raw);
    let failure = match cause {
        Rejection::MemoryFull => (Refusal::OverMemoryBudget.into(), may_wait),
        Rejection::Overloaded if may_wait => (Failure::Rejected(cause), true),
        Rejection::Aborted if !pending.is_speculative => (Refusal::LongReplyLost.into(), false),
        _ => return None,
    };
    (pending.access.mode == AccessMode::Read).then_some(failure)
}

/// Returns the size of a command's result, if a group has executed it.
const fn result_bytes(outcome: &Outcome<'_>) -> Option<usize> {
    match outcome {
        Outcome::Applied(applied) => Some(applied.value.len()),
        Outcome::Rejected(Rejection::WrongType) => Some(0),
        _ => None,
    }
}

/// Fills a command's place among its connection's replies.
#[inline]
fn write_reply(
    state: &mut Connection,
    pending: &Pending,
    outcome: &Outcome<'_>,
    executed: Option<CommandTrackingInfo>,
) {
    if let (Some(tracking), Some(executed)) = (&mut state.tracking, executed) {
        tracking.record_command_executed(executed);
    }
    let &Pending { reply_position, no_reply, .. } = pending;
    if pending.reply_shape == ReplyShape::PartOfExecReplies {
        let replies = reply_or_failure(outcome).map(|it| split_exec_reply(&it.to_vec().into()));
        let reply = state.store_exec_replies(replies);
        state.complete_with(reply_position, no_reply, Some(reply));
    } else {
        state.complete(reply_position, no_reply, |it| pending.write_reply(outcome, it));
    }
}

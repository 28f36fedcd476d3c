//! Resumes a connection after its commands complete.

use sunstar_base::ConnectionId;
use sunstar_client::core::Parked;
use sunstar_wire::resp::Writer;

use super::state::Context;
use crate::connection::{ClientPhase, DeferredReply, QueueReason, UnsentWorkKind};
use crate::stats::Timing;

impl Context {
    /// Answers a command that has waited for other cores or the broker.
    pub(crate) fn complete_deferred(
        &mut self,
        awaited: &DeferredReply,
        write: impl FnOnce(&Self, &mut Writer<'_>),
    ) {
        let Some(mut state) = self.connections.take_out(awaited.connection) else { return };
        let timing = Timing { end: self.wall_time(), elapsed: self.now.since(awaited.started_at) };
        state.complete(awaited.reply_position, awaited.no_reply, |writer| write(self, writer));
        self.stats.record_completed(&mut state, awaited.reply_position, awaited.command, timing);
        self.connections.put_back(state);
        self.resume_connection(awaited.connection);
    }

    /// Removes a connection that has neither a client nor commands in flight, and unwatches its keys.
    pub(crate) fn remove_connection(&mut self, connection: ConnectionId) {
        self.admission.leave(connection);
        if let Some(state) = self.connections.remove(connection) {
            self.unwatch(&state.multi.watched);
        }
    }

    /// Puts an unexecuted command back in its connection's queue, because earlier pipelined commands must run first.
    pub(crate) fn requeue_unexecuted(&mut self, command: Parked) {
        let pending = *self.calls.pending_for_parked_command(&command);
        let Some(state) = self.connections.get_mut(pending.connection) else {
            return self.calls.client.resume(self.now, &command);
        };
        let queue = state.batch.queue.get_or_insert_default();
        queue.requeue(pending, command.slot(), QueueReason::BehindStoppedCommand(command));
        if state.batch.unsent_work().is_some() {
            self.resume_connection(pending.connection);
        }
    }

    /// Resumes a connection after completions: sends its queued commands and its replies, and schedules its next commands.
    pub(crate) fn resume_connection(&mut self, connection: ConnectionId) {
        let Some(state) = self.connections.get_mut(connection) else { return };
        if let Some(stall) = state.batch.unsent_work() {
            match stall {
                UnsentWorkKind::Commands => self.resend(connection),
                UnsentWorkKind::DeferredPublishes => {
                    let publishes = std::mem::take(&mut state.batch.deferred_publishes);
                    self.outbox.ready_publishes.extend(publishes);
                }
            }
            return self.resume_connection(connection);
        }
        let is_idle = state.batch.in_flight == 0;
        if state.is_disconnected {
            if is_idle {
                self.remove_connection(connection);
                self.connections.clientless_count -= 1;
            }
            return;
        }
        if is_idle && state.maybe_await_invalidations() {
            return self.outbox.awaiting_invalidations.push(connection);
        }
        if is_idle {
            state.batch.adapt_read_window(self.now, self.settings.command_timeout);
            state.maybe_release_pushes();
            state.invalidate_stale_keys();
            state.batch.slow_log_args.clear();
        }
        state.update_charges();
        self.outbox.connections_to_flush.push(connection);
        let has_more =
            state.input.is_paused || !state.input.is_empty() || state.multi.running_exec.is_some();
        if has_more
            && state.batch.closed_loop.phase_while_awaited == Some(ClientPhase::AwaitingInput)
        {
            // Wait, to batch the buffered commands with the client's next input. A timeout starts them if it is late.
            return;
        }
        if is_idle && (has_more || state.input.has_ended && !state.is_closing) {
            self.outbox.runnable.push_back(connection);
        }
    }
}

//! Resumes a connection after its commands complete.

use sunstar_base::ConnectionId;
use sunstar_client::core::Parked;
use sunstar_wire::resp::Writer;

use super::output::Output;
use super::state::Context;
use crate::connection::{ClientPhase, Deferred, Reason, UnsentWork};
use crate::stats::Timing;

impl Context {
    /// Answers a command that has waited for other cores or the broker.
    pub(crate) fn complete_deferred(
        &mut self,
        awaited: &Deferred,
        write: impl FnOnce(&Self, &mut Writer<'_>),
    ) {
        let Some(mut state) = self.connections.take_out(awaited.connection) else { return };
        let when = Timing { at: self.wall_time(), took: self.now.since(awaited.started_at) };
        state.complete(awaited.position, awaited.silent, |writer| write(self, writer));
        self.stats.complete(&mut state, awaited.position, awaited.command, when);
        self.connections.put_back(state);
        self.resume(awaited.connection);
    }

    /// Removes a connection that has neither a client nor commands in flight, and unwatches its keys.
    pub(crate) fn remove_connection(&mut self, connection: ConnectionId) {
        if let Some(state) = self.connections.remove(connection) {
            self.unwatch(&state.multi.watched);
        }
    }

    /// Requeues a command that the client core returned unexecuted, because it must wait for earlier pipelined commands.
    pub(crate) fn park(&mut self, command: Parked) {
        let pending = *self.calls.pending_of(&command);
        let Some(state) = self.connections.get_mut(pending.connection) else {
            return self.calls.core.resume(self.now, &command);
        };
        let queue = state.burst.queue.get_or_insert_default();
        queue.requeue(pending, command.slot(), Reason::Parked(command));
        if state.burst.unsent_work().is_some() {
            self.resume(pending.connection);
        }
    }

    /// Resumes a connection after completions: sends its queued commands and its replies, and schedules its next commands.
    pub(crate) fn resume(&mut self, connection: ConnectionId) {
        let Some(state) = self.connections.get_mut(connection) else { return };
        if let Some(stall) = state.burst.unsent_work() {
            match stall {
                UnsentWork::Queued => self.resend(connection),
                UnsentWork::Messages => {
                    self.outbox.messages.extend(std::mem::take(&mut state.burst.held_publishes));
                }
            }
            return self.resume(connection);
        }
        let is_idle = state.burst.in_flight == 0;
        if state.is_closed {
            if is_idle {
                self.remove_connection(connection);
                self.connections.disconnected -= 1;
            }
            return;
        }
        if is_idle && state.maybe_enter_barrier() {
            return self.outbox.at_barrier.push(connection);
        }
        if is_idle {
            state.maybe_release_pushes();
            state.end_reads();
        }
        self.outbox.to_flush.push(connection);
        let has_more =
            state.input.is_paused || !state.input.is_empty() || state.multi.exec.is_some();
        if has_more && state.burst.pacing.awaited_phase == Some(ClientPhase::AwaitingInput) {
            // Do not start the next batch yet: the client's next input or the sequencer will start it.
            return;
        }
        if is_idle && (has_more || state.input.has_ended && !state.is_closing) {
            self.outbox.ready.push_back(connection);
        } else if is_idle && let Some(bytes) = state.take_memory_report() {
            self.outbox.emit(Output::Memory { connection, bytes });
        }
    }
}

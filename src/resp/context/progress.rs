//! What follows when a connection's commands have their outcomes.

use sunstar_base::ConnectionId;
use sunstar_client::core::Parked;
use sunstar_wire::resp::Writer;

use super::output::Output;
use super::state::Context;
use crate::connection::{Awaited, Reason, Stall, Whereabouts};
use crate::stats::Timing;

impl Context {
    /// Answers a command that has waited for other cores or the broker.
    pub(crate) fn conclude(
        &mut self,
        awaited: &Awaited,
        write: impl FnOnce(&Self, &mut Writer<'_>),
    ) {
        let Some(mut state) = self.connections.take_out(awaited.connection) else { return };
        let when = Timing { at: self.wall_time(), took: self.now.since(awaited.began) };
        state.settle(awaited.place, awaited.silent, |writer| write(self, writer));
        self.stats.settled(&mut state, awaited.place, awaited.called, when);
        self.connections.put_back(state);
        self.proceed(awaited.connection);
    }

    /// Removes a connection that has neither a client nor commands in flight, and unwatches its keys.
    pub(crate) fn forget(&mut self, connection: ConnectionId) {
        if let Some(state) = self.connections.remove(connection) {
            self.unwatch(&state.multi.watched);
        }
    }

    /// Queues a command that the client core has given back, because it must wait for the earlier ones of its chain.
    pub(crate) fn park(&mut self, command: Parked) {
        let pending = *self.calls.pending_of(&command);
        let Some(state) = self.connections.get_mut(pending.connection) else {
            return self.calls.core.resume(self.now, &command);
        };
        let queue = state.burst.queue.get_or_insert_default();
        queue.put_back(pending, command.slot(), Reason::Parked(command));
        if state.burst.stall().is_some() {
            self.proceed(pending.connection);
        }
    }

    /// Lets a connection go on after outcomes: sends its queued commands and its replies, and begins its next burst.
    pub(crate) fn proceed(&mut self, connection: ConnectionId) {
        let Some(state) = self.connections.get_mut(connection) else { return };
        if let Some(stall) = state.burst.stall() {
            match stall {
                Stall::Queued => self.resend(connection),
                Stall::Messages => {
                    self.outbox.messages.extend(std::mem::take(&mut state.burst.messages));
                }
            }
            return self.proceed(connection);
        }
        let is_idle = state.burst.in_flight == 0;
        if state.is_gone {
            if is_idle {
                self.forget(connection);
                self.connections.gone -= 1;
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
        self.outbox.touched.push(connection);
        let has_more =
            state.input.is_paused || !state.input.is_empty() || state.multi.exec.is_some();
        if has_more && state.burst.habit.awaited == Some(Whereabouts::Away) {
            // The client's next bytes begin the burst, or else the sequencer does.
            return;
        }
        if is_idle && (has_more || state.input.has_ended && !state.is_closing) {
            self.outbox.ready.push_back(connection);
        } else if is_idle && let Some(bytes) = state.take_held() {
            self.outbox.emit(Output::Hold { connection, bytes });
        }
    }
}

//! From the client core's outcomes to the bytes that clients are sent.

use sunstar_base::ConnectionId;
use sunstar_client::Outcome;

use crate::connection::{Connection, Progress, Shape};
use crate::context::Output;
use crate::gateway::Gateway;
use crate::protocol::{elements_in, reply_of};
use crate::tracking::note_carried_out;

/// Reply buffers kept for reuse, at most.
const SPARES_MAX: usize = 256;

/// Capacity of such a buffer, at most. Larger replies cost more to copy than to allocate.
const SPARE_CAPACITY_MAX: usize = 4 << 10;

impl Gateway {
    /// Takes back the buffer of an [`Output::Send`], to be used for later replies. Optional: it saves one
    /// allocation per send.
    pub fn recycle(&mut self, mut bytes: Vec<u8>) {
        if self.cx.outbox.spare_buffers.len() < SPARES_MAX && bytes.capacity() <= SPARE_CAPACITY_MAX
        {
            bytes.clear();
            self.cx.outbox.spare_buffers.push(bytes);
        }
    }

    /// Turns every outcome that has arrived into its reply.
    pub(super) fn settle(&mut self) {
        let at = self.cx.wall_time();
        // Commands that came together mostly end together, and need one lookup.
        let mut current: Option<&mut Connection> = None;
        while let Some(completion) = self.cx.calls.core.poll_completion() {
            let ticket = usize::try_from(completion.ticket).expect("tickets are positions");
            let pending = self.cx.calls.pending[ticket].take().expect("an outcome comes once");
            self.cx.calls.free_tickets.push(ticket);
            if let Outcome::Applied(applied) = &completion.outcome {
                self.cx.stats.statistics.looked_up(pending.shape, applied);
            }
            let carried_out = self.tracker.carried_out(&pending, &completion.outcome);
            if let Shape::Step { number, step } = pending.shape {
                let outcome = reply_of(&completion.outcome);
                current = None;
                note_carried_out(&mut self.cx, pending.connection, carried_out);
                self.router.advance(&mut self.cx, (number, step), outcome, pending);
                continue;
            }
            if pending.is_blocking() {
                let progress = Progress::of(&completion.outcome);
                current = None;
                match self.blocking.returns.take(ticket) {
                    Some(it) => self.blocking.advance_return(&mut self.cx, ticket, it, progress),
                    None => self.blocking.advance_blocked(
                        &mut self.cx,
                        &mut self.tracker,
                        pending,
                        progress,
                    ),
                }
                continue;
            }
            if current.as_ref().is_none_or(|state| state.id != pending.connection) {
                current = self.cx.connections.get_mut(pending.connection);
                self.cx.outbox.answered.push(pending.connection);
            }
            let Some(state) = &mut current else { continue };
            if state.burst.logged_reads.sets_aside(&pending, &completion) {
                continue;
            }
            if let (Some(tracking), Some(carried_out)) = (&mut state.tracking, carried_out) {
                tracking.note(carried_out);
            }
            if state.replies.out.capacity() == 0 {
                state.replies.out = self.cx.outbox.spare_buffers.pop().unwrap_or_default();
            }
            let reply = (pending.shape == Shape::Queued).then(|| {
                state.learn_replies(reply_of(&completion.outcome).map(|it| elements_in(&it)))
            });
            state.settle(pending.place, pending.silent, |writer| match reply {
                Some(reply) => reply.tell(writer),
                None => pending.answer(&completion.outcome, writer),
            });
            let took = self.cx.now.since(pending.began);
            self.cx.stats.settled(state, pending.place, pending.command, (at, took));
        }
        while let Some(connection) = self.cx.outbox.answered.pop() {
            self.cx.proceed(connection);
        }
    }

    /// The next thing to do for a connection that was touched: to send its replies, then perhaps to close it.
    pub(super) fn next_output(&mut self, connection: ConnectionId) -> Option<Output> {
        let state = self.cx.connections.get_mut(connection)?;
        if let Some(redirection) = state.redirection_mut().filter(|it| !it.owed.is_empty()) {
            let (target, owed) = (redirection.target, std::mem::take(&mut redirection.owed));
            self.tracker.redirect(&mut self.cx, connection, target, owed);
            return self.next_output(connection);
        }
        if state.is_closing && state.is_settled() && !state.is_gone {
            self.cx.outbox.emit(Output::Close { connection });
        }
        if state.replies.out.is_empty() {
            return None;
        }
        let bytes = std::mem::take(&mut state.replies.out);
        self.cx.stats.statistics.bytes_out += bytes.len() as u64;
        self.cx.stats.statistics.sendings += 1;
        if state.replies.is_full {
            self.cx.outbox.ready.push_back(connection);
        }
        Some(Output::Send { connection, bytes })
    }
}

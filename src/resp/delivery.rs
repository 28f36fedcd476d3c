//! From the client core's outcomes to the bytes that clients are sent.

use sunstar_base::ConnectionId;
use sunstar_client::Outcome;

use super::answers::{Shape, elements_in, reply_of};
use super::blocking::Progress;
use super::connection::Connection;
use super::gateway::{Gateway, Output};

/// Reply buffers kept for reuse, at most.
const SPARES_MAX: usize = 256;
/// Capacity of such a buffer, at most. Larger replies cost more to copy than to allocate.
const SPARE_CAPACITY_MAX: usize = 4 << 10;

impl Gateway {
    /// Takes back the buffer of an [`Output::Send`], to be used for later replies. Optional: it saves one
    /// allocation per send.
    pub fn recycle(&mut self, mut bytes: Vec<u8>) {
        if self.spare_buffers.len() < SPARES_MAX && bytes.capacity() <= SPARE_CAPACITY_MAX {
            bytes.clear();
            self.spare_buffers.push(bytes);
        }
    }

    /// Turns every outcome that has arrived into its reply.
    pub(super) fn settle(&mut self) {
        let at = self.wall_time();
        // Commands that came together mostly end together, and need one lookup.
        let mut current: Option<&mut Connection> = None;
        while let Some(completion) = self.core.poll_completion() {
            let ticket = usize::try_from(completion.ticket).expect("tickets are positions");
            let pending = self.pending[ticket].take().expect("an outcome comes once");
            self.free_tickets.push(ticket);
            if let Outcome::Applied(applied) = &completion.outcome {
                self.books.statistics.looked_up(pending.shape, applied);
            }
            let carried_out = self.copies.carried_out(&pending, &completion.outcome);
            if let Shape::Step { errand, step } = pending.shape {
                let outcome = reply_of(&completion.outcome);
                current = None;
                self.note_carried_out(pending.connection, carried_out);
                self.advance((errand, step), outcome, pending);
                continue;
            }
            if pending.is_blocking() {
                let progress = Progress::of(&completion.outcome);
                current = None;
                match self.returns.take(ticket) {
                    Some(it) => self.advance_return(ticket, it, progress),
                    None => self.advance_blocked(pending, progress),
                }
                continue;
            }
            if current.as_ref().is_none_or(|state| state.id != pending.connection) {
                current = self.connections.get_mut(pending.connection);
                self.answered.push(pending.connection);
            }
            let Some(state) = &mut current else { continue };
            if state.logged_reads.sets_aside(&pending, &completion) {
                continue;
            }
            if let (Some(tracking), Some(carried_out)) = (&mut state.tracking, carried_out) {
                tracking.note(carried_out);
            }
            if state.out.capacity() == 0 {
                state.out = self.spare_buffers.pop().unwrap_or_default();
            }
            let said = (pending.shape == Shape::Queued).then(|| {
                state.learn_replies(reply_of(&completion.outcome).map(|it| elements_in(&it)))
            });
            state.settle(pending.place, pending.silent, |writer| match said {
                Some(said) => said.tell(writer),
                None => pending.answer(&completion.outcome, writer),
            });
            let took = self.now.since(pending.began);
            self.books.settled(state, pending.place, pending.command.into(), (at, took));
        }
        while let Some(connection) = self.answered.pop() {
            self.go_on(connection);
        }
    }

    /// Commands of this connection have their outcomes.
    pub(super) fn go_on(&mut self, connection: ConnectionId) {
        let Some(state) = self.connections.get_mut(connection) else { return };
        if state.logged_reads.is_fallback_due(state.under_way) {
            self.fall_back(connection);
            return self.go_on(connection);
        }
        let is_idle = state.under_way == 0;
        if state.is_gone {
            if is_idle {
                self.forget(connection);
                self.gone -= 1;
            }
            return;
        }
        if is_idle {
            state.maybe_release_pushes();
            state.end_reads();
        }
        self.touched.push(connection);
        let has_more = state.is_paused || !state.query.is_empty() || state.script.is_some();
        if is_idle && (has_more || state.has_ended && !state.is_closing) {
            self.ready.push_back(connection);
        } else if is_idle && let Some(bytes) = state.take_held() {
            self.outputs.push_back(Output::Hold { connection, bytes });
        }
    }

    /// The next thing to do for a connection that was touched: to send its replies, then perhaps to close it.
    pub(super) fn put_out(&mut self, connection: ConnectionId) -> Option<Output> {
        let state = self.connections.get_mut(connection)?;
        if let Some(redirection) = state.redirection_mut().filter(|it| !it.owed.is_empty()) {
            let (target, owed) = (redirection.target, std::mem::take(&mut redirection.owed));
            self.redirect(connection, target, owed);
            return self.put_out(connection);
        }
        if state.is_closing && state.is_settled() && !state.is_gone {
            self.outputs.push_back(Output::Close { connection });
        }
        if state.out.is_empty() {
            return None;
        }
        let bytes = std::mem::take(&mut state.out);
        self.books.statistics.bytes_out += bytes.len() as u64;
        self.books.statistics.sendings += 1;
        if state.is_full {
            self.ready.push_back(connection);
        }
        Some(Output::Send { connection, bytes })
    }
}

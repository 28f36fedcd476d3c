//! What follows when a connection's commands have their outcomes.

use sunstar_base::ConnectionId;
use sunstar_base::scope::Scope;
use sunstar_client::Outcome;
use sunstar_wire::resp::{RequestParser, Writer};

use super::output::Output;
use super::state::Context;
use crate::connection::{Awaited, Pending};
use crate::plan::{Reached, Way};
use crate::protocol::{Args, LIMITS, keys};

impl Context {
    /// Answers a command that has waited alone.
    pub(crate) fn conclude(
        &mut self,
        awaited: &Awaited,
        write: impl FnOnce(&Self, &mut Writer<'_>),
    ) {
        let Some(mut state) = self.connections.take_out(awaited.connection) else { return };
        let when = (self.wall_time(), self.now.since(awaited.began));
        state.settle(awaited.place, awaited.silent, |writer| write(self, writer));
        self.stats.settled(&mut state, awaited.place, awaited.called, when);
        self.connections.put_back(state);
        self.proceed(awaited.connection);
    }

    /// Nothing comes of a connection any more.
    pub(crate) fn forget(&mut self, connection: ConnectionId) {
        if let Some(state) = self.connections.remove(connection) {
            self.unwatch(&state.multi.watched);
        }
    }

    /// Commands of this connection have their outcomes.
    pub(crate) fn proceed(&mut self, connection: ConnectionId) {
        let Some(state) = self.connections.get_mut(connection) else { return };
        if state.burst.logged_reads.is_fallback_due(state.burst.in_flight) {
            self.fall_back(connection);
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
        if is_idle && (has_more || state.input.has_ended && !state.is_closing) {
            self.outbox.ready.push_back(connection);
        } else if is_idle && let Some(bytes) = state.take_held() {
            self.outbox.emit(Output::Hold { connection, bytes });
        }
    }

    /// Repeats the next commands that were set aside: as many as can go together without logged reads.
    #[cold]
    fn fall_back(&mut self, connection: ConnectionId) {
        let mut state = self.connections.take_out(connection).expect("the caller found it");
        let mut fallback = state.burst.logged_reads.fallback.take().expect("it is due");
        fallback.has_begun = true;
        let mut reached = Reached::default();
        while let Some(&(mut pending, rejection)) = fallback.failed.front() {
            if pending.reach.way == Way::LoggedRead {
                pending.reach.way = Way::Read;
            }
            if fallback.is_overtaken(&pending, state.burst.order) {
                let outcome = Outcome::Rejected(rejection);
                state.settle(pending.place, pending.silent, |writer| {
                    pending.answer(&outcome, writer);
                });
                let when = (self.wall_time(), self.now.since(pending.began));
                self.stats.settled(&mut state, pending.place, pending.command, when);
            } else if reached.takes(pending.reach) {
                reached.add(pending.reach);
                let scope = state.mode().scope_of(pending.command, state.modes.database);
                self.repeat(pending, scope, &fallback.bytes[pending.offset..]);
            } else {
                state.burst.logged_reads.fallback = Some(fallback);
                break;
            }
            fallback.failed.pop_front();
        }
        self.connections.put_back(state);
    }

    /// Submits the command that `bytes` begin with again.
    fn repeat(&mut self, pending: Pending, scope: Scope, bytes: &[u8]) {
        let command = pending.command;
        let mut parser = RequestParser::default();
        parser.step(bytes, &LIMITS).expect("it was parsed before");
        let args = Args::new(&parser, bytes);
        let key = keys::of(command, args).next().unwrap_or(args.at(0));
        let submitted = self.submit_keyed(command, (pending.reach, scope), key, args);
        let (ticket, shape) = submitted.expect("it was accepted before");
        self.put_in_flight(ticket, Pending { shape, ..pending });
    }
}

//! What follows when a connection's commands have their outcomes.

use sunstar_base::scope::Scope;
use sunstar_base::{ConnectionId, Slot};
use sunstar_client::Outcome;
use sunstar_client::core::Parked;
use sunstar_wire::resp::{RequestParser, Writer};

use super::output::Output;
use super::state::Context;
use crate::connection::{Awaited, Pending, Stall};
use crate::plan::{Order, Reached, Way};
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
        if let Some(stall) = state.burst.stall() {
            match stall {
                Stall::Failed => self.fall_back(connection),
                Stall::Parked => self.resume_chain(connection),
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
        if is_idle && (has_more || state.input.has_ended && !state.is_closing) {
            self.outbox.ready.push_back(connection);
        } else if is_idle && let Some(bytes) = state.take_held() {
            self.outbox.emit(Output::Hold { connection, bytes });
        }
    }

    /// The client core has given back a command that must wait for those before it.
    pub(crate) fn park(&mut self, command: Parked) {
        let &mut Pending { connection, place, .. } = self.calls.pending_of(&command);
        let Some(state) = self.connections.get_mut(connection) else {
            return self.calls.core.resume(self.now, &command);
        };
        state.burst.chain.get_or_insert_default().park(place, command);
        if state.burst.stall().is_some() {
            self.proceed(connection);
        }
    }

    /// Sends the next parked commands as a new chain.
    #[cold]
    fn resume_chain(&mut self, connection: ConnectionId) {
        let burst = &mut self.connections.get_mut(connection).expect("the caller found it").burst;
        let (chain, core) = (burst.chain.as_mut().expect("it is due"), &mut self.calls.core);
        for (command, rejection) in chain.take_doomed() {
            core.reject_parked(&command, rejection);
        }
        for command in chain.take_next(burst.logged_reads.first_failed().unwrap_or(u64::MAX)) {
            core.resume(self.now, &command);
            core.chain(true);
        }
        core.chain(false);
    }

    /// Repeats the next commands that were set aside: as many as can go together without logged reads.
    #[cold]
    fn fall_back(&mut self, connection: ConnectionId) {
        let mut state = self.connections.take_out(connection).expect("the caller found it");
        let mut fallback = state.burst.logged_reads.fallback.take().expect("it is due");
        fallback.has_begun = true;
        for command in state.burst.chain.iter_mut().flat_map(|chain| chain.commands()) {
            let reach = &mut self.calls.pending_of(command).reach;
            if reach.way == Way::LoggedRead {
                reach.way = Way::Read;
                command.keep_out_of_log();
            }
        }
        let (mut reached, end) = (Reached::default(), state.burst.first_parked());
        self.calls.core.share_stream(true);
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
            } else if reached.takes(pending.reach) && end.is_none_or(|end| pending.place < end) {
                reached.add(pending.reach);
                let scope = state.mode().scope_of(pending.command, pending.database);
                self.repeat(pending, scope, &fallback.bytes[pending.offset..]);
                self.calls.core.chain(state.burst.order == Order::Group);
            } else {
                state.burst.logged_reads.fallback = Some(fallback);
                break;
            }
            fallback.failed.pop_front();
        }
        self.calls.core.chain(false);
        self.calls.core.share_stream(false);
        self.connections.put_back(state);
    }

    /// Submits the command that `bytes` begin with again.
    fn repeat(&mut self, pending: Pending, scope: Scope, bytes: &[u8]) {
        let command = pending.command;
        let mut parser = RequestParser::default();
        parser.step(bytes, &LIMITS).expect("it was parsed before");
        let args = Args::new(&parser, bytes);
        let key = keys::of(command, args).next().unwrap_or(args.at(0));
        let submitted =
            self.submit_keyed(command, (pending.reach, scope), (key, Slot::of_key(key)), args);
        let (ticket, shape) = submitted.expect("it was accepted before");
        self.put_in_flight(ticket, Pending { shape, ..pending });
    }
}

//! When a client's socket is read, and when its commands are executed.
//!
//! A client that takes its replies is slowed down by them: its commands wait while [`REPLIES_MAX`] bytes are untaken, and
//! then its socket is not read. A client that writes its whole pipeline first would wait for ever that way. So one that
//! is *stuck*, which has taken nothing for a moment, is read ahead. Its commands are kept, or executed if their replies
//! are the shorter thing to keep. At the limit it is no longer read, and it is closed if it stays stuck.
//!
//! A client that holds some of the memory budget and has done nothing for ten seconds is closed when others lack room.

use sunstar_base::Micros;

use super::cut::CutReason;
use super::output::Output;
use super::state::Context;
use crate::connection::{AHEAD_MAX, Connection, LongCommand, REPLIES_MAX, SHORT_MAX};
use crate::node::Parameter;
use crate::plan::Transaction;
use crate::protocol::Charge;

/// A client that has taken no output for this time is stuck.
const STUCK_AFTER: Micros = Micros::from_millis(100);

/// How long a client may stay stuck when no more of its pipeline can be kept.
const STUCK_MAX: Micros = Micros::from_secs(10);

/// How long a lack of room in the budget is remembered. Every core checks its clients within that time.
const WANT_LASTS: Micros = Micros::from_secs(2);

/// Roughly the most bytes that are read behind a blocked command, in order to notice that its client has left.
const BEHIND_WAIT_MAX: usize = 4 << 20;

impl Context {
    /// Lets the client core fetch long replies into the room that is left, and notes whether any is wanted.
    #[inline]
    pub(crate) fn share_room(&mut self) {
        let calls = &mut self.calls;
        calls.fetched = Charge::default();
        calls.core.offer_room(self.budget.room());
        if calls.core.fetching() > 0 {
            calls.fetched = self.budget.charge(calls.core.fetching());
        }
        if self.budget.has_refused.take() || calls.core.lacks_room() {
            self.flow.lacks_room_until = self.now + WANT_LASTS;
        }
    }

    pub(crate) fn lacks_room(&self) -> bool {
        self.now < self.flow.lacks_room_until
    }

    /// Whether a client holds memory that others lack, and has done nothing for [`STUCK_MAX`] to give it back.
    pub(super) fn hoards(&self, state: &Connection) -> bool {
        let Connection { input, replies, multi, .. } = state;
        let is_unread =
            replies.unsent > 0 && !(replies.withheld.is_empty() && input.backlog.is_empty());
        let is_long = |transaction: &Transaction| transaction.held() > SHORT_MAX;
        let is_unfinished = input.ahead() == 0
            && (matches!(input.long.as_deref(), Some(LongCommand::Arriving(..)))
                || multi.queued.as_deref().is_some_and(is_long));
        (self.lacks_room() || self.flow.is_wanted_elsewhere)
            && (is_unread || is_unfinished)
            && self.now.since(state.client.heard.max(replies.taken_at)) >= STUCK_MAX
    }

    pub(crate) fn is_stuck(&self, state: &Connection) -> bool {
        state.replies.unsent > 0 && self.now.since(state.replies.taken_at) >= STUCK_AFTER
    }

    /// Whether a client's next command waits until it has taken replies.
    #[inline]
    pub(crate) fn is_full(&self, state: &Connection) -> bool {
        let (untaken, replies_max) = (state.replies.untaken(), self.replies_max(state));
        untaken >= replies_max.min(REPLIES_MAX) && self.has_enough(state, replies_max)
    }

    #[cold]
    fn has_enough(&self, state: &Connection, replies_max: usize) -> bool {
        if !state.replies.withheld.is_empty() && self.budget.room() == 0 {
            return true;
        }
        // A stuck client's replies may take the memory that their commands have freed, and an eighth of its waiting input.
        let is_ahead = self.is_stuck(state) && state.auth.login.is_some();
        let earned = if is_ahead { state.input.executed + state.input.ahead() / 8 } else { 0 };
        state.replies.untaken() >= replies_max.saturating_add(earned)
    }

    /// Pauses or resumes the reading of a client's socket.
    #[inline]
    pub(crate) fn regulate_input(&mut self, state: &mut Connection) {
        let pauses = state.input.ahead() >= AHEAD_MAX && self.is_too_far_ahead(state);
        if pauses != std::mem::replace(&mut state.input.is_paused, pauses) {
            let connection = state.id;
            self.outbox.emit(if pauses {
                Output::Pause { connection }
            } else {
                Output::Resume { connection }
            });
        }
    }

    fn is_too_far_ahead(&mut self, state: &Connection) -> bool {
        let ahead = state.input.ahead();
        // To notice that a blocked client has left, the gateway must read all that it has sent.
        if state.awaits_element() {
            return ahead >= BEHIND_WAIT_MAX;
        }
        if !state.replies.is_full || state.auth.login.is_none() {
            return state.is_waiting() || !state.input.backlog.is_empty();
        }
        let is_too_long = ahead >= self.stats.parameters.size(Parameter::QueryMax);
        if self.is_stuck(state) && !is_too_long && self.budget.room() > 0 {
            return false;
        }
        let is_overdue =
            self.is_stuck(state) && self.now.since(state.replies.taken_at) >= STUCK_MAX;
        let holds_budget = !state.input.backlog.is_empty() || !state.replies.withheld.is_empty();
        if is_overdue && (is_too_long || holds_budget) {
            let reason = if is_too_long { CutReason::PipelineTooLong } else { CutReason::NoRoom };
            self.outbox.emit(Output::Cut { connection: state.id, reason });
        }
        self.flow.full.insert(state.id);
        self.flow.check_at.get_or_insert(self.now + Micros(STUCK_AFTER.0 / 2));
        true
    }

    /// Looks again at the clients whose sockets are not read, if it is time.
    pub(crate) fn check_full_clients(&mut self) {
        if self.flow.check_at.take_if(|at| *at <= self.now).is_some() {
            self.outbox.ready.extend(std::mem::take(&mut self.flow.full));
        }
    }

    /// Whether the copying of a long command, call or reply goes on in the next turn.
    pub(crate) fn has_next_turn(&self) -> bool {
        !self.flow.moving.is_empty() || self.calls.long.is_gathering()
    }

    /// Goes on copying the long commands, calls and replies that take several turns.
    pub(crate) fn begin_turn(&mut self) {
        for connection in self.flow.moving.drain(..) {
            if let Some(state) = self.connections.get_mut(connection) {
                state.moved_bytes = 0;
                self.outbox.ready.push_back(connection);
            }
        }
        self.calls.long.gather(&mut self.calls.core, &self.budget, self.now);
    }
}

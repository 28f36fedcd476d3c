//! How many clients there may be, how long they may be silent, and how much they may leave untaken: as Redis
//! has it in `maxclients`, `timeout` and `client-output-buffer-limit`.
//!
//! A client that asks faster than it takes answers is not cut off where no limit says so: its next commands wait
//! (`flow`). With a limit they are executed until it is passed, or it would mean nothing. One that is told what others do (`MONITOR`, `SUBSCRIBE`, `CLIENT TRACKING ON BCAST`) cannot be made to wait.

use sunstar_base::{ConnectionId, Micros, Time};

use super::cut::CutReason;
use super::output::Output;
use super::state::Context;
use crate::connection::{Connection, PART_BYTES, REPLIES_MAX};
use crate::node::{Class, Parameter, WITHOUT_PASSWORD};

/// How often clients are checked against their timeouts and limits.
const CHECK_INTERVAL: Micros = Micros::from_secs(1);

/// How long a client may take to log in. A person may be typing.
const LOGIN_TIME: Micros = Micros::from_secs(30);

/// The most bytes of untaken replies for a client that has not logged in.
const NO_LOGIN_REPLIES_MAX: usize = 16 << 10;

const NO_LOGIN: CutReason = CutReason::Other("it did not authenticate in time");
const SILENT: CutReason = CutReason::Other("it said nothing for too long (timeout)");

impl Context {
    /// Whether `maxclients` allows another client, given the number of clients `elsewhere`, on the node's other cores.
    pub(crate) fn has_room(&self, elsewhere: usize) -> bool {
        let clients = (self.connections.clients() + elsewhere) as u64;
        clients < self.stats.parameters.amount(Parameter::ClientsMax)
    }

    /// Sends a new client an error, and closes its connection.
    pub(crate) fn turn_away(&mut self, connection: ConnectionId, error: &str) {
        self.stats.statistics.refused += 1;
        self.outbox.emit(Output::Send { connection, bytes: format!("-{error}\r\n").into_bytes() });
        self.outbox.emit(Output::Close { connection });
    }

    /// Bytes that a client may leave untaken before its next commands wait.
    pub(crate) fn replies_max(&self, state: &Connection) -> usize {
        if state.auth.login.is_none() {
            return NO_LOGIN_REPLIES_MAX;
        }
        let [hard, soft, _] = limits_of(state).map(|limit| self.stats.parameters.amount(limit));
        let limit = usize::try_from(hard.max(soft)).unwrap_or(usize::MAX);
        if limit == 0 { REPLIES_MAX } else { REPLIES_MAX.max(limit.saturating_add(1)) }
    }

    /// Notes how many of the bytes that were given to a client's socket are not taken yet.
    pub(crate) fn note_unsent(&mut self, connection: ConnectionId, bytes: usize) {
        let Some(state) = self.connections.get(connection) else { return };
        let withheld = state.replies.withheld.len();
        if bytes + withheld == 0 && state.replies.unsent == 0 && !state.replies.is_full {
            return;
        }
        let replies_max = self.replies_max(state);
        let Some(state) = self.connections.get_mut(connection) else { return };
        if bytes < state.replies.unsent || state.replies.unsent == 0 {
            (state.replies.taken_at, state.input.executed) = (self.now, 0);
        }
        state.replies.unsent = bytes;
        if withheld > 0 && bytes < PART_BYTES {
            self.outbox.touched.push(connection);
        }
        let goes_on = state.replies.is_full && bytes + withheld < replies_max;
        if self.check_untaken(connection) && goes_on {
            self.outbox.ready.push_back(connection);
        }
    }

    /// Applies `client-output-buffer-limit` to a client, and returns whether it stays.
    pub(crate) fn check_untaken(&mut self, connection: ConnectionId) -> bool {
        let Some(state) = self.connections.get_mut(connection) else { return false };
        let [hard, soft, _] = limits_of(state).map(|limit| self.stats.parameters.amount(limit));
        let bytes = (state.replies.unsent + state.replies.withheld.len()) as u64;
        let is_above_soft = soft > 0 && bytes > soft;
        state.replies.slow_since =
            is_above_soft.then(|| state.replies.slow_since.unwrap_or(self.now));
        let stays = hard == 0 || bytes <= hard;
        if !stays {
            self.outbox.emit(Output::Cut { connection, reason: CutReason::Untaken });
        }
        stays
    }

    /// When `check_clients` is due. With clients it always is: that also keeps the time fresh for `closed`.
    pub(crate) fn next_check(&self) -> Option<Time> {
        (self.connections.clients() > 0).then(|| self.checked_at + CHECK_INTERVAL)
    }

    /// Closes clients that said or took nothing for too long. Returns whether it was time to look.
    pub(crate) fn check_clients(&mut self) -> bool {
        if self.now.since(self.checked_at) < CHECK_INTERVAL {
            return false;
        }
        self.checked_at = self.now;
        let parameters = &self.stats.parameters;
        let idle = Micros::from_secs(parameters.amount(Parameter::IdleSeconds));
        for state in self.connections.iter() {
            let [_, _, seconds] = limits_of(state).map(|limit| parameters.amount(limit));
            let is_slow = state
                .replies
                .slow_since
                .is_some_and(|since| self.now.since(since) >= Micros::from_secs(seconds));
            let active_at = state.client.heard.max(state.replies.taken_at);
            let is_silent = idle.0 > 0 && self.now.since(active_at) > idle;
            let is_idle = is_silent
                && !state.is_waiting()
                && !state.modes.monitors
                && state.subscriber.is_none();
            let uses_sentinel = state.client.usage.has_asked_sentinel || state.subscriber.is_some();
            let is_late = state.auth.login.is_none()
                && !(uses_sentinel && self.is_on(WITHOUT_PASSWORD))
                && state.burst.in_flight == 0
                && self.now.since(state.auth.reset_at) > LOGIN_TIME;
            let reasons = [
                (is_slow, CutReason::Untaken),
                (is_idle, SILENT),
                (is_late, NO_LOGIN),
                (self.hoards(state), CutReason::HoldsRoom),
            ];
            if let Some(&(_, reason)) = reasons.iter().find(|(holds, _)| *holds) {
                self.outbox.emit(Output::Cut { connection: state.id, reason });
            }
        }
        true
    }
}

fn limits_of(state: &Connection) -> [Parameter; 3] {
    if state.hears_others() { Class::PubSub.limits() } else { Class::Normal.limits() }
}

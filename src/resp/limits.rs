//! How many clients there may be, how long they may be silent, and how much they may leave untaken: as Redis
//! has it in `maxclients`, `timeout` and `client-output-buffer-limit`.
//!
//! A client that asks faster than it takes answers is not cut off where no limit says so: its next commands wait
//! ([`REPLIES_MAX`]). With a limit they are carried out until it is passed, or it would mean nothing. One that is told what others do (`MONITOR`, `SUBSCRIBE`, `CLIENT TRACKING ON BCAST`) cannot be made to wait.

use sunstar_base::{ConnectionId, Micros, Time};

use super::connection::{Connection, REPLIES_MAX};
use super::gateway::{Gateway, Output};
use super::parameters::{Class, Parameter};

/// How often clients are looked at.
const WATCH_INTERVAL: Micros = Micros::from_secs(1);

/// How long a client may take to log in. A person may be typing.
const LOGIN_TIME: Micros = Micros::from_secs(30);
/// Bytes of replies that are held for a client that has not logged in.
const STRANGERS_REPLIES_MAX: usize = 16 << 10;

impl Gateway {
    /// Whether there may be another client, if the other cores have so many.
    pub(super) fn has_room(&self, elsewhere: usize) -> bool {
        let clients = (self.clients() + elsewhere) as u64;
        clients < self.books.parameters.amount(Parameter::ClientsMax)
    }

    /// Tells a new client why it cannot stay.
    pub(super) fn turn_away(&mut self, connection: ConnectionId, error: &str) {
        self.books.statistics.refused += 1;
        self.outputs
            .push_back(Output::Send { connection, bytes: format!("-{error}\r\n").into_bytes() });
        self.outputs.push_back(Output::Close { connection });
    }

    /// Bytes that a client may leave untaken before its next commands wait.
    pub(super) fn replies_max(&self, state: &Connection) -> usize {
        if state.login.is_none() {
            return STRANGERS_REPLIES_MAX;
        }
        let [hard, soft, _] = limits_of(state).map(|limit| self.books.parameters.amount(limit));
        let limit = usize::try_from(hard.max(soft)).unwrap_or(usize::MAX);
        if limit == 0 { REPLIES_MAX } else { REPLIES_MAX.max(limit.saturating_add(1)) }
    }

    /// Of what was sent to a client, so many bytes are not taken. To be told whenever that changes.
    pub fn unsent(&mut self, connection: ConnectionId, bytes: usize, now: Time) {
        self.now = self.now.max(now);
        let Some(state) = self.connections.get(connection) else { return };
        if bytes == 0 && state.unsent == 0 && !state.is_full {
            return;
        }
        let replies_max = self.replies_max(state);
        let [hard, soft, _] = limits_of(state).map(|limit| self.books.parameters.amount(limit));
        let Some(state) = self.connections.get_mut(connection) else { return };
        state.unsent = bytes;
        let bytes = bytes as u64;
        let is_above_soft = soft > 0 && bytes > soft;
        state.slow_since = is_above_soft.then(|| state.slow_since.unwrap_or(self.now));
        if hard > 0 && bytes > hard {
            self.outputs.push_back(Output::Cut { connection, reason: UNTAKEN });
        } else if state.is_full && state.unsent < replies_max {
            self.ready.push_back(connection);
        }
    }

    /// When `watch_clients` is due. With clients it always is: that also keeps the time fresh for `closed`.
    pub(super) fn next_watch(&self) -> Option<Time> {
        (self.clients() > 0).then(|| self.watched + WATCH_INTERVAL)
    }

    /// Closes clients that said or took nothing for too long.
    pub(super) fn watch_clients(&mut self) {
        if self.now.since(self.watched) < WATCH_INTERVAL {
            return;
        }
        self.watched = self.now;
        let parameters = &self.books.parameters;
        let idle = Micros::from_secs(parameters.amount(Parameter::IdleSeconds));
        for state in self.connections.iter() {
            let [_, _, seconds] = limits_of(state).map(|limit| parameters.amount(limit));
            let is_slow = state
                .slow_since
                .is_some_and(|since| self.now.since(since) >= Micros::from_secs(seconds));
            let is_silent = idle.0 > 0 && self.now.since(state.heard) > idle;
            let is_idle =
                is_silent && !state.is_waiting() && !state.monitors && state.subscriber.is_none();
            let is_late = state.login.is_none()
                && state.under_way == 0
                && self.now.since(state.reset_at) > LOGIN_TIME;
            let reasons = [(is_slow, UNTAKEN), (is_idle, SILENT), (is_late, NO_LOGIN)];
            if let Some(&(_, reason)) = reasons.iter().find(|(holds, _)| *holds) {
                self.outputs.push_back(Output::Cut { connection: state.id, reason });
            }
        }
    }
}

pub(super) const UNTAKEN: &str = "it did not take what it was sent (client-output-buffer-limit)";
const NO_LOGIN: &str = "it did not authenticate in time";
const SILENT: &str = "it said nothing for too long (timeout)";

fn limits_of(state: &Connection) -> [Parameter; 3] {
    if state.monitors || state.is_listener() || state.subscriber.is_some() {
        Class::Listener.limits()
    } else {
        Class::Normal.limits()
    }
}

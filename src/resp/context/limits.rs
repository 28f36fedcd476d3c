//! Enforces Redis' `maxclients`, `timeout` and `client-output-buffer-limit`.
//!
//! Without an output limit, a client that reads too slowly is not disconnected: its next commands wait (`flow`). With a
//! limit, they run until it is exceeded, or the limit would have no effect. Output that other clients cause (`MONITOR`,
//! `SUBSCRIBE`, `CLIENT TRACKING ON BCAST`) cannot be throttled.

use sunstar_base::{ConnectionId, Micros, Time};
use sunstar_pool::Part;

use super::drop_reason::DropReason;
use super::output::Output;
use super::state::Context;
use crate::connection::{CHUNK_BYTES_MIN, Connection, UNREAD_MAX};
use crate::node::{ClientClass, Parameter, WITHOUT_PASSWORD_SETTING};

/// How often clients are checked against their timeouts and limits.
const CLIENT_CHECK_INTERVAL: Micros = Micros::from_secs(1);

/// How long a client may take to log in. A person may be typing.
const LOGIN_TIMEOUT: Micros = Micros::from_secs(30);

/// The maximum bytes of unread replies for a client that has not logged in.
const UNAUTHENTICATED_OUTPUT_MAX: usize = 16 << 10;

const LOGIN_TIMED_OUT: DropReason = DropReason::Other("it did not authenticate in time");
const IDLE_TIMED_OUT: DropReason = DropReason::Other("it said nothing for too long (timeout)");

/// Windows of reads narrow as a core's use of the pool's long part nears this, as when clients leave their replies unread.
const READ_WINDOW_MEMORY_MAX: usize = 96 << 20;

impl Context {
    /// Whether `maxclients` allows another client, given the number of clients `elsewhere`, on the node's other cores.
    pub(crate) fn can_accept_client(&self, elsewhere: usize) -> bool {
        let clients = (self.connections.client_count() + elsewhere) as u64;
        clients < self.stats.node_parameters.get_u64(Parameter::ClientsMax)
    }

    /// Sends a new client an error, and closes its connection.
    pub(crate) fn reject_connection(&mut self, connection: ConnectionId, error: &str) {
        self.stats.statistics.refused_connections += 1;
        self.outbox.emit(Output::Send { connection, bytes: format!("-{error}\r\n").into_bytes() });
        self.outbox.emit(Output::Close { connection });
    }

    /// Returns the bytes of replies that a client may leave unread before its next commands wait.
    pub(crate) fn unread_bytes_max(&self, state: &Connection) -> usize {
        if state.auth.login.is_none() {
            return UNAUTHENTICATED_OUTPUT_MAX;
        }
        let [hard, soft, _] =
            output_limit_parameters(state).map(|it| self.stats.node_parameters.get_u64(it));
        let limit = usize::try_from(hard.max(soft)).unwrap_or(usize::MAX);
        if limit == 0 { UNREAD_MAX } else { UNREAD_MAX.max(limit.saturating_add(1)) }
    }

    /// Returns the widest window of reads that memory allows a client, whose replies may all stay unread.
    pub(crate) fn read_window_bytes_max(&self, state: &Connection) -> usize {
        let [hard, ..] = output_limit_parameters(state);
        let share = self.pool.long_room() / usize::from(self.settings.core_count);
        let free = share.min(READ_WINDOW_MEMORY_MAX.saturating_sub(self.pool.used(Part::Long)));
        let limit = match self.stats.node_parameters.get_usize(hard) {
            0 => free,
            hard => free.min(hard),
        };
        // A batch may take twice its target, and begins before the client has read all of the last one.
        limit / 3
    }

    /// Records how many bytes of a client's output the socket has not accepted yet.
    pub(crate) fn set_unsent_bytes(&mut self, connection: ConnectionId, bytes: usize) {
        let Some(state) = self.connections.get(connection) else { return };
        let withheld = state.replies.chunked_output.len();
        if bytes + withheld == 0 && state.replies.unsent_bytes == 0 && !state.replies.is_full {
            return;
        }
        let replies_max = self.unread_bytes_max(state);
        let Some(state) = self.connections.get_mut(connection) else { return };
        if bytes < state.replies.unsent_bytes || state.replies.unsent_bytes == 0 {
            (state.replies.client_last_read_output_at, state.input.executed_since_reply_read) =
                (self.now, 0);
        }
        state.replies.unsent_bytes = bytes;
        if withheld > 0 && bytes < CHUNK_BYTES_MIN {
            self.outbox.connections_to_flush.push(connection);
        }
        let resumes = state.replies.is_full && bytes + withheld < replies_max
            || state.pool_share.awaited_part == Some(Part::Short);
        if self.check_output_limit(connection) && resumes {
            self.outbox.runnable.push_back(connection);
        }
    }

    /// Applies `client-output-buffer-limit` to a client, and returns whether it stays connected.
    pub(crate) fn check_output_limit(&mut self, connection: ConnectionId) -> bool {
        let Some(state) = self.connections.get_mut(connection) else { return false };
        let [hard, soft, _] =
            output_limit_parameters(state).map(|it| self.stats.node_parameters.get_u64(it));
        let bytes = (state.replies.unsent_bytes + state.replies.chunked_output.len()) as u64;
        let is_above_soft = soft > 0 && bytes > soft;
        state.replies.over_soft_limit_since =
            is_above_soft.then(|| state.replies.over_soft_limit_since.unwrap_or(self.now));
        let stays = hard == 0 || bytes <= hard;
        if !stays {
            self.outbox.emit(Output::Disconnect { connection, reason: DropReason::OutputLimit });
        }
        stays
    }

    /// Returns when `close_idle_or_slow_clients` is next due.
    pub(crate) fn next_client_check_at(&self) -> Time {
        self.clients_checked_at + CLIENT_CHECK_INTERVAL
    }

    /// Closes clients that have been idle or slow for too long. Returns whether the check was due.
    pub(crate) fn close_idle_or_slow_clients(&mut self) -> bool {
        if self.now < self.next_client_check_at() {
            return false;
        }
        self.clients_checked_at = self.now;
        self.spool_blocked_clients();
        let parameters = &self.stats.node_parameters;
        let idle = Micros::from_secs(parameters.get_u64(Parameter::ClientIdleSeconds));
        for state in self.connections.iter() {
            let [_, _, seconds] =
                output_limit_parameters(state).map(|limit| parameters.get_u64(limit));
            let is_long_ago = |since| self.now.since(since) >= Micros::from_secs(seconds);
            let is_slow = state.replies.over_soft_limit_since.is_some_and(is_long_ago);
            let is_silent = idle.0 > 0 && self.now.since(state.last_progress_at()) > idle;
            let is_listening = state.client_modes.is_monitor || state.subscriber.is_some();
            let is_waiting = state.is_waiting() || state.pool_share.awaited_part.is_some();
            let is_idle = is_silent && !is_waiting && !is_listening;
            let uses_sentinel =
                state.client.sentinel_usage.sent_sentinel_command || state.subscriber.is_some();
            let is_late = state.auth.login.is_none()
                && !(uses_sentinel && self.is_setting_enabled(WITHOUT_PASSWORD_SETTING))
                && state.batch.in_flight == 0
                && self.now.since(state.auth.login_wait_start) > LOGIN_TIMEOUT;
            let reasons = [
                (is_slow, DropReason::OutputLimit),
                (is_idle, IDLE_TIMED_OUT),
                (is_late, LOGIN_TIMED_OUT),
                (self.is_hoarding_memory(state), DropReason::IdleHoldingMemory),
            ];
            if let Some(&(_, reason)) = reasons.iter().find(|(holds, _)| *holds) {
                self.outbox.emit(Output::Disconnect { connection: state.id, reason });
            }
        }
        true
    }
}

fn output_limit_parameters(state: &Connection) -> [Parameter; 3] {
    let class = if state.receives_pushes() { ClientClass::PubSub } else { ClientClass::Normal };
    class.limits()
}

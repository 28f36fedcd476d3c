//! Makes Redis clients wait for room in the core's pool (`crate::pool`), and closes those that keep it from others.
//!
//! A client is asked at three points, and only while the pool is tight: before its socket is read, before a command is
//! executed, and when a read's reply arrives. A reply that does not fit is dropped, and its read runs again later.

use sunstar_base::{ConnectionId, Micros};

use super::drop_reason::DropReason;
use super::flow::CLIENT_STUCK_AFTER;
use super::output::Output;
use super::state::Context;
use crate::connection::{CHUNK_BYTES, COMMAND_OVERHEAD_BYTES, Connection};
use crate::pool::Part;

impl Context {
    /// Returns how many bytes of a client's socket may be read while the pool is tight. With 0 the socket is paused.
    pub(crate) fn admit_input(&mut self, connection: ConnectionId) -> usize {
        let first = self.pool.first_read_bytes();
        let Some(mut state) = self.connections.take_out(connection) else { return first };
        self.admit_long_input(&mut state);
        let bytes = if state.awaits_element() {
            // Only reading reveals that a blocked client has left.
            if state.input.backlog.has_spooled() { self.admit_spooling(&state) } else { first }
        } else if state.may_block() {
            self.read_ahead_room(&state).min(first)
        } else if state.pool_share.awaited_part == Some(Part::Long) {
            0
        } else if state.input.long_command.is_some() || self.lines.lends_long_to(connection) {
            CHUNK_BYTES
        } else if state.batch.in_flight > 0 {
            self.read_ahead_room(&state).min(first)
        } else if self.lines.short.admit(connection, state.short_need(), self.now) {
            let reads_ahead =
                state.replies.is_full && self.lines.short.borrower() == Some(connection);
            if reads_ahead { CHUNK_BYTES } else { state.input.missing_bytes() + first }
        } else {
            0
        };
        if bytes == 0 && state.may_block() {
            // It waits in no line. It is served again when its command blocks or ends, or when the disk is ready.
            self.hurry_blocking_command(&state);
            self.set_paused(&mut state, true);
        } else if bytes == 0 {
            state.pool_share.awaited_part.get_or_insert(Part::Short);
            self.throttle_input(&mut state);
        }
        self.connections.put_back(state);
        bytes
    }

    /// The bytes that may still be read behind a client's commands in flight.
    fn read_ahead_room(&self, state: &Connection) -> usize {
        self.pool.threshold(Part::Short).saturating_sub(state.input.unexecuted_bytes())
    }

    /// Whether the command of `length` bytes may run while the pool is tight. `taken` bytes of commands precede it.
    #[cold]
    pub(crate) fn admit_command(
        &mut self,
        state: &mut Connection,
        taken: usize,
        length: usize,
    ) -> bool {
        if state.prefetched_data.is_some() {
            // The command has begun, and is only executed again to go on.
            return true;
        }
        let (threshold, reply) = (self.pool.threshold(Part::Short), state.expected_reply_bytes());
        if state.batch.in_flight > 0 {
            let replies = (state.batch.in_flight + 1) * (reply + COMMAND_OVERHEAD_BYTES);
            return state.retained_bytes() + taken + length + replies <= threshold;
        }
        if state.replies.out.len() > threshold {
            // The socket shows first whether the client takes its replies.
            state.replies.is_full = true;
            return false;
        }
        let need = state.retained_bytes() + length.max(reply);
        // The later commands of a pipeline are no newcomers, or a crowd's would keep passing the real ones.
        let since = state.pool_share.last_input_at;
        let is_admitted =
            self.lines.lends_long_to(state.id) || self.lines.short.admit(state.id, need, since);
        if !is_admitted {
            state.pool_share.awaited_part.get_or_insert(Part::Short);
            state.pool_share.awaited_reply_bytes = reply;
        }
        is_admitted
    }

    /// Lets a client that is about to be served ask the pool anew.
    #[inline]
    pub(crate) fn reset_pool_wait(&mut self, state: &mut Connection) {
        state.pool_share.awaited_part.take_if(|part| *part == Part::Short);
        if self.lines.are_in_use() {
            self.lines.leave_if_done(state, self.pool.own_bytes());
        }
    }

    /// Decides whether more of a long command or transaction may be read.
    #[inline]
    pub(crate) fn admit_long_input(&mut self, state: &mut Connection) {
        let need = state.long_need();
        if need > 0 && !self.lines.long.admit(state.id, need, self.now) {
            state.pool_share.awaited_part = Some(Part::Long);
        } else {
            state.pool_share.awaited_part.take_if(|part| *part == Part::Long);
        }
    }

    /// Ends the loans that are repaid, and serves the waiters for which there is room.
    #[cold]
    pub(crate) fn wake_pool_waiters(&mut self) {
        for borrower in [self.lines.short.borrower(), self.lines.long.borrower()] {
            if let Some(state) = borrower.and_then(|it| self.connections.get(it)) {
                self.lines.leave_if_done(state, self.pool.own_bytes());
            }
        }
        self.end_idle_loan();
        for connection in [self.lines.short.wake(), self.lines.long.wake()].concat() {
            if let Some(state) = self.connections.get_mut(connection) {
                // The client was not idle: it was not read.
                state.client.last_active = self.now;
                self.outbox.runnable.push_back(connection);
            }
        }
    }

    /// Passes the short part's loan on if its client does nothing, as long as that brings no overdraft near.
    fn end_idle_loan(&mut self) {
        if let Some(borrower) = self.idle_borrower(CLIENT_STUCK_AFTER)
            && self.pool.used(Part::Short) < self.pool.short_bytes_max() / 8 * 7
        {
            self.lines.short.leave(borrower);
        }
    }

    /// Returns the client that has the short part's loan, if others wait for that and it has done nothing for `span`.
    pub(super) fn idle_borrower(&self, span: Micros) -> Option<ConnectionId> {
        let state = self.connections.get(self.lines.short.borrower()?)?;
        let is_idle = state.batch.in_flight == 0
            && state.pool_share.awaited_part.is_none()
            && self.now.since(state.last_progress_at()) >= span;
        (is_idle && self.lines.short.waiter_count() > 0).then_some(state.id)
    }

    /// The bytes by which a client's buffered pipeline and replies may still grow.
    pub(crate) fn long_room_for(&self, state: &Connection) -> usize {
        if self.lines.lends_long_to(state.id) {
            self.pool.long_bytes_left()
        } else {
            self.pool.long_room()
        }
    }

    /// Closes the clients whose untaken output overdraws the pool.
    pub(crate) fn close_overdrawing_clients(&mut self) {
        for part in [Part::Short, Part::Pushed] {
            if self.pool.overdraft(part) == 0 {
                continue;
            }
            self.spool_blocked_clients();
            let untaken = self.connections.iter().map(|it| (it.untaken_bytes(part), it.id));
            let is_subscriber = |id| {
                part == Part::Pushed
                    && self.connections.get(id).is_some_and(Connection::receives_pushes)
            };
            for (_, connection) in self.pool.choose_to_close(part, untaken.collect(), is_subscriber)
            {
                let state = self.connections.get(connection).expect("it was just seen");
                let reason = if part == Part::Pushed && self.can_spool(state) {
                    continue;
                } else if state.awaits_element() {
                    DropReason::NoRoomWhileBlocked
                } else {
                    DropReason::OverMemoryBudget
                };
                self.outbox.emit(Output::Disconnect { connection, reason });
            }
        }
    }
}

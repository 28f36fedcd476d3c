//! Makes Redis clients wait for room in the core's pool (`crate::pool`), and closes those that keep it from others.
//!
//! A client is asked at three points, and only while the pool is tight: before its socket is read, before a command is
//! executed, and when a read's reply arrives. A reply that does not fit is dropped, and its read runs again later.

use sunstar_base::ConnectionId;

use super::drop_reason::DropReason;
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
        let bytes = if state.awaits_element() || state.input.spools_upload() {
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
        } else if state.input.unexecuted_bytes() < state.pool_share.reserved_command_bytes
            || self.lines.short.admit(connection, state.short_need(), self.now)
        {
            let reads_ahead = state.replies.is_full && self.lines.short.lends_to(connection);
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
        let is_reserved =
            taken == 0 && length.max(reply) <= state.pool_share.reserved_command_bytes;
        let is_admitted = is_reserved
            || self.lines.lends_long_to(state.id)
            || self.lines.short.admit(state.id, need, since);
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

    /// Sets room aside for the rest of a half-read command, if the tight pool has it. Otherwise a crowd would fill the pool
    /// with the halves of all its commands, and then go on only one loan at a time.
    #[cold]
    fn reserve_for_command(&self, state: &mut Connection) {
        let missing = state.input.missing_bytes();
        if missing > 0
            && !state.is_waiting()
            && state.input.backlog.is_empty()
            && state.short_need() <= self.pool.threshold(Part::Short)
        {
            state.pool_share.reserved_command_bytes = state.input.unexecuted_bytes() + missing;
        }
    }

    /// Decides whether more may be read of a command or transaction that takes several reads.
    #[inline]
    pub(crate) fn admit_long_input(&mut self, state: &mut Connection) {
        if state.input.unexecuted_bytes() > 0 && self.pool.is_tight(Part::Short) {
            self.reserve_for_command(state);
        }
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
        for borrower in self.lines.short.borrowers().chain(self.lines.long.borrowers()) {
            if let Some(state) = self.connections.get(borrower) {
                self.lines.leave_if_done(state, self.pool.own_bytes());
            }
        }
        self.end_slow_loans(Part::Short);
        self.end_slow_loans(Part::Long);
        for connection in [self.lines.short.wake(), self.lines.long.wake()].concat() {
            if let Some(state) = self.connections.get_mut(connection) {
                // The client was not idle: it was not read.
                state.client.last_active = self.now;
                self.outbox.runnable.push_back(connection);
            }
        }
    }

    /// Takes a part's loans from slow clients if others need the room. An upload gives back what it holds, too.
    fn end_slow_loans(&mut self, part: Part) {
        let is_wanted = self.lines.of(part).waiter_count() > 0
            || part == Part::Long && self.is_long_part_wanted();
        let awaits_client = |id| self.connections.get(id).is_some_and(Connection::awaits_client);
        for slow in self.lines.of(part).time_loans(self.now, awaits_client) {
            if is_wanted && !self.maybe_spool_upload(slow, part) {
                self.lines.of(part).pass_loan_on(slow);
            }
        }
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

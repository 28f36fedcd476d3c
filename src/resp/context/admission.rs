//! Makes Redis clients wait for room in the core's pool (`sunstar_pool`), and closes those that keep it from others.
//!
//! A client is asked at three points, and only while the pool is tight: before its socket is read, before a command is
//! executed, and when a read's reply arrives. A reply that does not fit is dropped, and its read runs again later.

use sunstar_base::ConnectionId;
use sunstar_pool::Part;

use super::drop_reason::DropReason;
use super::output::Output;
use super::state::Context;
use crate::connection::{CHUNK_BYTES, COMMAND_OVERHEAD_BYTES, Connection};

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
        } else if state.input.long_command.is_some() || self.admission.may_overdraw_long(connection)
        {
            CHUNK_BYTES
        } else if state.batch.in_flight > 0 {
            self.read_ahead_room(&state).min(first)
        } else if state.input.unexecuted_bytes() < state.pool_share.reserved_command_bytes
            || self.admission.short.admit(connection, state.short_need(), self.now)
        {
            let reads_ahead =
                state.replies.is_full && self.admission.short.may_overdraw(connection);
            if reads_ahead { CHUNK_BYTES } else { state.input.missing_bytes() + first }
        } else {
            0
        };
        if bytes == 0 && state.may_block() {
            // It waits in no queue. It is served again when its command blocks or ends, or when the disk is ready.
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
            || self.admission.may_overdraw_long(state.id)
            || self.admission.short.admit(state.id, need, since);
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
        if self.admission.are_in_use() {
            self.admission.leave_if_done(state, self.pool.own_bytes());
        }
    }

    /// Sets room aside for the rest of a half-read command, if the tight pool has it. Otherwise a crowd would fill the pool
    /// with the halves of all its commands, and then go on only one overdraft at a time.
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
        if need > 0 && !self.admission.long.admit(state.id, need, self.now) {
            state.pool_share.awaited_part = Some(Part::Long);
        } else {
            state.pool_share.awaited_part.take_if(|part| *part == Part::Long);
        }
    }

    /// Ends the overdrafts that are repaid, and serves the waiters for which there is room.
    #[cold]
    pub(crate) fn wake_pool_waiters(&mut self) {
        for holder in
            self.admission.short.overdraft_holders().chain(self.admission.long.overdraft_holders())
        {
            if let Some(state) = self.connections.get(holder) {
                self.admission.leave_if_done(state, self.pool.own_bytes());
            }
        }
        self.end_slow_overdrafts(Part::Short);
        self.end_slow_overdrafts(Part::Long);
        for connection in [self.admission.short.wake(), self.admission.long.wake()].concat() {
            if let Some(state) = self.connections.get_mut(connection) {
                // The client was not idle: it was not read.
                state.client.last_active = self.now;
                self.outbox.runnable.push_back(connection);
            }
        }
    }

    /// Takes a part's overdrafts from slow clients if others need the room. An upload gives back what it holds, too.
    fn end_slow_overdrafts(&mut self, part: Part) {
        let is_wanted = self.admission.of(part).waiter_count() > 0
            || part == Part::Long && self.is_long_part_wanted();
        let awaits_client = |id| self.connections.get(id).is_some_and(Connection::awaits_client);
        for slow in self.admission.of(part).time_overdrafts(self.now, awaits_client) {
            if is_wanted && !self.maybe_spool_upload(slow, part) {
                self.admission.of(part).pass_overdraft_on(slow);
            }
        }
    }

    /// The bytes by which a client's buffered pipeline and replies may still grow.
    pub(crate) fn long_room_for(&self, state: &Connection) -> usize {
        if self.admission.may_overdraw_long(state.id) {
            self.pool.long_bytes_left()
        } else {
            self.pool.long_room()
        }
    }

    /// Closes the clients whose untaken output overdraws the pool.
    pub(crate) fn close_clients_in_excess(&mut self) {
        for part in [Part::Short, Part::Pushed] {
            if self.pool.excess(part) == 0 {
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

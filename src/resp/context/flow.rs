//! Flow control: decides when a client's socket is read, and when its commands are executed.
//!
//! A client's commands wait while [`UNREAD_MAX`] bytes of replies are unread, and then its socket is not read. That
//! would deadlock a client that writes its whole pipeline before it reads. So the gateway reads ahead from a *stuck*
//! client: one that has read nothing for a moment. Its commands are buffered, or executed if their replies take less
//! memory. At the limit reading stops, and the client is closed if it stays stuck.
//!
//! A client that holds much of the pool (`admission`) and has been idle for ten seconds is closed when others need that memory.
//! No shorter time would do: TCP shows a slow reader's progress only in steps of 64 KiB or more.
//!
//! A pipeline's reads run in batches (`connection/speculation.rs`). The first has 16 reads, and that number doubles up to
//! 128, plus up to 4,096 speculative ones. While full batches take 10 ms or more, they widen up to 15 MiB and 15,360
//! reads, which a core's connections share. They stay narrower while the pool is over half full, and within a third of
//! the client's hard output limit. They also stay narrower if the commands are longer than a sixteenth of their replies.

use sunstar_base::Micros;
use sunstar_pool::{MemoryCharge, Part};

use super::drop_reason::DropReason;
use super::output::Output;
use super::state::Context;
use crate::connection::{
    CHUNK_BYTES, CHUNK_BYTES_MIN, Connection, LongCommand, READ_AHEAD_MAX, SHORT_COMMAND_MAX,
    UNREAD_MAX,
};
use crate::node::Parameter;
use crate::plan::Transaction;

/// A client that has read no output for this long counts as stuck.
const CLIENT_STUCK_AFTER: Micros = Micros::from_millis(100);

/// How long a client may leave its replies unread once the server can buffer no more of its pipelined commands.
const STUCK_CLIENT_TIMEOUT: Micros = Micros::from_secs(10);

/// How long a shortage in the pool's long part is remembered. Every core checks its clients within that time.
const MEMORY_SHORTAGE_TTL: Micros = Micros::from_secs(2);

/// A blocked client's socket is still read, to detect a disconnect. This much is taken whatever `client-query-buffer-limit` says.
const BLOCKED_INPUT_ALLOWANCE: usize = 4 << 20;

/// The bytes that one turn copies into the chunks of all its clients together.
const CHUNK_BYTES_PER_TURN: usize = 8 << 20;

/// A chunk takes at most 1/N of the room that the pool has for it.
const CHUNK_ROOM_DIVISOR: usize = 32;

impl Context {
    /// Tells the gateway's internal client how much memory it may use to fetch long replies, and records any shortage.
    #[inline]
    pub(crate) fn update_long_reply_budget(&mut self) {
        let calls = &mut self.calls;
        calls.long_reply_memory = MemoryCharge::default();
        let (client, free) = (&mut calls.client, self.pool.free(Part::Long));
        client.offer_room(free);
        if client.lacks_room() && !client.has_completions() && !self.connections.have_long_replies()
        {
            // No room will become free by waiting, so the next reply borrows, but not those after it.
            client.offer_room(self.pool.long_bytes_left());
            client.offer_room(free);
        }
        if calls.client.fetching() > 0 {
            calls.long_reply_memory = self.pool.charge(Part::Long, calls.client.fetching());
        }
        if self.pool.take_was_exhausted()
            || calls.client.lacks_room()
            || self.admission.long.is_stalled(self.now)
        {
            self.record_memory_shortage();
        }
    }

    pub(crate) fn record_memory_shortage(&mut self) {
        self.flow_control.memory_short_until = self.now + MEMORY_SHORTAGE_TTL;
    }

    pub(crate) fn has_memory_shortage(&self) -> bool {
        self.now < self.flow_control.memory_short_until
    }

    /// Whether any core of the node has lately lacked room in the pool's long part.
    pub(super) fn is_long_part_wanted(&self) -> bool {
        self.has_memory_shortage() || self.flow_control.other_core_lacks_memory
    }

    /// Whether a client has idly held memory for too long while other clients need it.
    pub(super) fn is_hoarding_memory(&self, state: &Connection) -> bool {
        let Connection { input, replies, multi, .. } = state;
        let is_unread = replies.unsent_bytes > 0
            && !(replies.chunked_output.is_empty() && input.backlog.is_empty());
        let is_long = |transaction: &Transaction| transaction.size() > SHORT_COMMAND_MAX;
        let is_unfinished = input.unexecuted_bytes() == 0
            && (matches!(input.long_command.as_deref(), Some(LongCommand::Receiving(..)))
                || multi.queued.as_deref().is_some_and(is_long));
        let is_read = state.pool_share.awaited_part.is_none();
        let hoards_long = self.is_long_part_wanted()
            && (is_unread || (is_unfinished || input.spools_upload()) && is_read);
        let begun = if is_read && !state.is_waiting() { state.short_need() } else { 0 };
        let hoards_short = self.admission.short.is_stalled(self.now)
            && begun.max(state.untaken_bytes(Part::Short)) > self.pool.threshold(Part::Short);
        (hoards_long || hoards_short)
            && self.now.since(state.last_progress_at()) >= STUCK_CLIENT_TIMEOUT
    }

    pub(crate) fn is_client_stuck(&self, state: &Connection) -> bool {
        state.replies.unsent_bytes > 0
            && self.now.since(state.replies.client_last_read_output_at) >= CLIENT_STUCK_AFTER
    }

    /// Whether a client's next command must wait until the client has read some replies.
    #[inline]
    pub(crate) fn is_output_full(&self, state: &Connection) -> bool {
        let (unread, replies_max) = (state.replies.unread_bytes(), self.unread_bytes_max(state));
        unread >= replies_max.min(UNREAD_MAX) && self.exceeds_reply_limit(state, replies_max)
    }

    #[cold]
    fn exceeds_reply_limit(&self, state: &Connection, replies_max: usize) -> bool {
        if !state.replies.chunked_output.is_empty() && self.long_room_for(state) == 0 {
            return true;
        }
        // A client that writes its whole pipeline before reading would deadlock at the limit on unread replies. So
        // raise that limit by the size of its executed commands plus 1/8 of its buffered input.
        let is_ahead = self.is_client_stuck(state) && state.auth.login.is_some();
        let credit = if is_ahead {
            state.input.executed_since_reply_read + state.input.unexecuted_bytes() / 8
        } else {
            0
        };
        state.replies.unread_bytes() >= replies_max.saturating_add(credit)
    }

    /// Pauses or resumes the reading of a client's socket.
    #[inline]
    pub(crate) fn throttle_input(&mut self, state: &mut Connection) {
        let pauses = state.input.unexecuted_bytes() >= READ_AHEAD_MAX
            && self.should_pause_input(state)
            || state.pool_share.awaited_part.is_some() && !state.may_block()
            || state.input.backlog.is_transferring();
        self.set_paused(state, pauses);
    }

    #[inline]
    pub(super) fn set_paused(&mut self, state: &mut Connection, pauses: bool) {
        use Output::{PauseReading, ResumeReading};
        if pauses != std::mem::replace(&mut state.input.is_paused, pauses) {
            let connection = state.id;
            let output =
                if pauses { PauseReading { connection } } else { ResumeReading { connection } };
            self.outbox.emit(output);
        }
    }

    fn should_pause_input(&mut self, state: &Connection) -> bool {
        use DropReason::{OverMemoryBudget, PipelineTooLong};
        let ahead = state.input.unexecuted_bytes();
        let is_too_long = ahead >= self.stats.node_parameters.get_usize(Parameter::QueryBufferMax);
        // To notice that a blocked client has left, the gateway must read all that it has sent. A client that cannot be read
        // is closed, or an element might be popped for nobody.
        if state.awaits_element() {
            let is_over = is_too_long && ahead >= BLOCKED_INPUT_ALLOWANCE;
            if is_over {
                let reason = DropReason::BlockedPipelineTooLong;
                self.outbox.emit(Output::Disconnect { connection: state.id, reason });
            }
            return is_over;
        }
        if state.input.spools_upload() {
            return false;
        }
        self.hurry_blocking_command(state);
        if state.batch.speculation.as_ref().is_some_and(|it| ahead < it.read_ahead_bytes()) {
            return false;
        }
        if !state.replies.is_full || state.auth.login.is_none() {
            return state.is_waiting() || !state.input.backlog.is_empty();
        }
        if self.is_client_stuck(state) && !is_too_long {
            if self.pool.long_room() == 0 {
                // The pipeline may be larger than the pool, so its client needs the overdraft.
                self.admission.long.admit(state.id, self.pool.long_bytes_max(), self.now);
            }
            if self.long_room_for(state) > 0 {
                return false;
            }
        }
        let is_overdue = self.is_client_stuck(state)
            && self.now.since(state.replies.client_last_read_output_at) >= STUCK_CLIENT_TIMEOUT;
        let holds_long =
            !state.input.backlog.is_empty() || !state.replies.chunked_output.is_empty();
        if is_overdue && (is_too_long || holds_long) {
            let reason = if is_too_long { PipelineTooLong } else { OverMemoryBudget };
            self.outbox.emit(Output::Disconnect { connection: state.id, reason });
        }
        self.flow_control.paused_connections.insert(state.id);
        let recheck_at = self.now + Micros(CLIENT_STUCK_AFTER.0 / 2);
        self.flow_control.recheck_paused_clients_at.get_or_insert(recheck_at);
        true
    }

    /// Asks at once whether a paused client's command has blocked. Otherwise the gateway would learn it only after a second.
    pub(super) fn hurry_blocking_command(&mut self, state: &Connection) {
        if let Some(blocking) =
            state.blocking.single_group.as_ref().filter(|_| !state.awaits_element())
        {
            self.calls.client.hurry(blocking.request_ticket as u64, true);
        }
    }

    /// Rechecks the clients whose sockets are paused, if the check is due.
    pub(crate) fn check_paused_clients(&mut self) {
        if self.flow_control.recheck_paused_clients_at.take_if(|at| *at <= self.now).is_some() {
            self.outbox.runnable.extend(std::mem::take(&mut self.flow_control.paused_connections));
        }
    }

    /// The size of the next chunk of a long reply or of shared messages. A socket may not take it, and then holds a copy.
    pub(crate) fn chunk_bytes(&self) -> usize {
        let clients = self.outbox.connections_to_flush.len()
            + self.flow_control.connections_to_resume_copy.len();
        let share = CHUNK_BYTES_PER_TURN / clients.max(1);
        // Sending frees memory, so it may use the room between the part's limit and its excess.
        let room = self.pool.short_bytes_max().saturating_sub(self.pool.used(Part::Short));
        share.min(room / CHUNK_ROOM_DIVISOR).clamp(CHUNK_BYTES_MIN, CHUNK_BYTES)
    }

    /// Whether sockets are taking long replies or shared messages as fast as they are given them.
    pub(crate) fn is_sending_chunks(&self) -> bool {
        !self.flow_control.connections_to_resume_copy.is_empty()
    }

    /// Whether a long command, call or reply is still being copied, and needs another event-loop turn.
    pub(crate) fn is_copying_large_payload(&self) -> bool {
        self.is_sending_chunks() || self.calls.long_calls.has_fragmented_calls()
    }

    /// Continues copying the long commands, calls and replies that take several event-loop turns.
    pub(crate) fn continue_payload_copies(&mut self) {
        for connection in self.flow_control.connections_to_resume_copy.drain(..) {
            if let Some(state) = self.connections.get_mut(connection) {
                state.bytes_copied_this_turn = 0;
                self.outbox.runnable.push_back(connection);
            }
        }
        self.calls.long_calls.concatenate_fragments(&mut self.calls.client, &self.pool, self.now);
    }
}

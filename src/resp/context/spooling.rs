//! Keeps slow uploads, and the commands behind a blocked one, on the disk while the pool has no room for them.
//!
//! Other clients wait for the pool with their sockets unread. A blocked client cannot: the end of its input lies behind
//! all that it has sent, and unless that is seen, an element is popped for nobody. So it is read on, into a *spool*.
//!
//! An upload that has the overdraft would keep all others waiting for as long as it trickles in. So what has arrived goes to the
//! spool, and the rest follows it there. The whole command then asks for room anew, and needs it only at the disk's speed.
//!
//! ```text
//! executed ◀── buffer ◀── spool ◀── backlog ◀── socket
//! ```
//!
//! A client has one chunk at a time on its way to or from the disk, and is not read meanwhile. That chunk counts as
//! [`Part::Short`], so a slow disk makes the crowd wait.

use sunstar_base::ConnectionId;
use sunstar_pool::{Part, SpoolId, SpoolResult, SpoolTask};

use super::drop_reason::DropReason;
use super::output::Output;
use super::state::Context;
use crate::connection::{BACKLOG_CHUNK_BYTES, Connection};
use crate::node::Parameter;

/// With this many chunks on their way, no more are read from sockets. They fit between the short part's limit and its excess.
const TRANSFERS_MAX: usize = 32;

/// A slow upload gathers 1/N of the long part's free room for one write. Small chunks would take long to read back.
const UPLOAD_CHUNK_DIVISOR: usize = 64;

impl Context {
    /// Sends a chunk of a client's input to its spool, or asks for one back, if either is due.
    #[inline]
    pub(crate) fn advance_spool(&mut self, state: &mut Connection) {
        if !state.input.is_empty() && (state.may_block() || state.input.backlog.has_spooled()) {
            self.begin_transfer(state);
        }
    }

    /// Begins to spool the command that a slow holder is sending, if that repays its overdraft of `part`. Returns whether it did.
    pub(super) fn maybe_spool_upload(&mut self, connection: ConnectionId, part: Part) -> bool {
        let Some(mut state) = self.connections.take_out(connection) else { return false };
        let staying = if part == Part::Short {
            state.retained_bytes()
        } else {
            state.long_transaction_bytes() + state.replies.chunked_output.len()
        };
        let own = self.pool.own_bytes();
        let begins = staying <= own
            && state.auth.login.is_some()
            && !state.is_waiting()
            && state.input.maybe_begin_spooling_upload(own);
        if begins {
            state.pool_share.reserved_command_bytes = 0;
            self.begin_transfer(&mut state);
            self.outbox.runnable.push_back(connection);
        }
        self.connections.put_back(state);
        begins
    }

    #[cold]
    fn begin_transfer(&mut self, state: &mut Connection) {
        let spool = SpoolId::Input(state.id);
        let (task, bytes) = if state.input.backlog.is_transferring() {
            return;
        } else if let Some((bytes, is_first)) = self.take_chunk_to_spool(state) {
            let capacity = bytes.capacity();
            let push = if is_first { SpoolTask::PushFront } else { SpoolTask::Push };
            (push(spool, bytes), capacity)
        } else if self.admit_unspooling(state) {
            (SpoolTask::Pop(spool), state.input.backlog.next_spooled_bytes_max())
        } else {
            return;
        };
        state.input.backlog.begin_transfer(&self.pool, bytes);
        self.flow_control.spool_transfers += 1;
        self.flow_control.spool_owners.insert(state.id);
        self.outbox.emit(Output::Spool(task));
    }

    /// Removes the spool of a client that has gone, if it has one.
    pub(crate) fn remove_spool(&mut self, connection: ConnectionId) {
        if self.flow_control.spool_owners.remove(&connection) {
            self.outbox.emit(Output::Spool(SpoolTask::Remove(SpoolId::Input(connection))));
        }
    }

    /// Takes the chunk that is due to go to a client's spool, and says whether to its front.
    fn take_chunk_to_spool(&self, state: &mut Connection) -> Option<(Vec<u8>, bool)> {
        if state.awaits_element() {
            let kept = self.lacks_room_for_blocked().then(|| self.input_to_keep(state))??;
            return Some(state.input.take_for_spool(kept));
        }
        state.is_closing |= state.input.spools_upload() && state.input.has_ended;
        let command_max = self.stats.node_parameters.get_usize(Parameter::QueryBufferMax);
        let gathered = (self.pool.free(Part::Long) / UPLOAD_CHUNK_DIVISOR).min(BACKLOG_CHUNK_BYTES);
        state.input.take_upload_for_spool(gathered.max(self.pool.own_bytes()), command_max)
    }

    /// Handles the end of a transfer to or from a client's spool.
    pub(crate) fn end_transfer(&mut self, connection: ConnectionId, result: &SpoolResult) {
        let flow = &mut self.flow_control;
        flow.spool_transfers -= 1;
        // A client that is woken may have nothing to spool, so the last transfer wakes all.
        let count = if flow.spool_transfers == 0 { usize::MAX } else { 1 };
        let woken = std::iter::from_fn(|| flow.spool_waiters.pop_first()).take(count);
        self.outbox.runnable.extend(woken);

        let state = self.connections.get_mut(connection);
        let Some(state) = state.filter(|it| it.input.backlog.is_transferring()) else { return };
        let bytes = match result {
            SpoolResult::Pushed => &[][..],
            SpoolResult::Popped(bytes) => bytes,
            SpoolResult::Failed => {
                use DropReason::{NoRoomForUpload, NoRoomWhileBlocked};
                let reason = if state.may_block() { NoRoomWhileBlocked } else { NoRoomForUpload };
                return self.outbox.emit(Output::Disconnect { connection, reason });
            }
        };
        state.input.end_transfer(bytes);
        // The client was not idle: it was not read.
        state.client.last_active = self.now;
        self.outbox.runnable.push_back(connection);
    }

    /// Returns how many bytes may be read from a client into its spool. With 0 it waits for the disk.
    pub(super) fn admit_spooling(&mut self, state: &Connection) -> usize {
        if self.flow_control.spool_transfers < TRANSFERS_MAX {
            return BACKLOG_CHUNK_BYTES;
        }
        // This much stays in memory, and reveals the departure of a client that has nothing more to send.
        let bytes = self.pool.own_bytes().saturating_sub(state.input.backlog.memory_bytes());
        self.flow_control.spool_waiters.extend((bytes == 0).then_some(state.id));
        bytes
    }

    /// Spools the input of clients that blocked while there was room for it, as fast as the short part allows.
    pub(super) fn spool_blocked_clients(&mut self) {
        if !self.lacks_room_for_blocked() {
            return;
        }
        let holders = self.connections.iter().filter(|it| self.can_spool(it));
        for connection in holders.map(|it| it.id).collect::<Vec<_>>() {
            if self.pool.is_tight(Part::Short) {
                return;
            }
            let mut state = self.connections.take_out(connection).expect("it was just seen");
            self.begin_transfer(&mut state);
            self.throttle_input(&mut state);
            state.update_charges();
            self.connections.put_back(state);
        }
    }

    /// Whether a client is blocked, and its spool frees memory or could do so.
    pub(crate) fn can_spool(&self, state: &Connection) -> bool {
        state.awaits_element()
            && (state.input.backlog.is_transferring() || self.input_to_keep(state).is_some())
    }

    fn lacks_room_for_blocked(&self) -> bool {
        // Chunks on their way have left the long part, but not the memory.
        self.flow_control.spool_transfers >= TRANSFERS_MAX
            || self.pool.is_tight(Part::Long)
            || self.is_long_part_wanted()
    }

    /// Returns how many bytes of a blocked client's input must stay in memory, if the others are worth a write.
    fn input_to_keep(&self, state: &Connection) -> Option<usize> {
        // These waits execute their command again whenever they are woken, so it is still the first in the buffer.
        let is_rerun = state.blocking.cross_group.is_some() || state.blocking.feed_reader.is_some();
        let kept = if is_rerun { state.input.first_command_bytes() } else { 0 };
        (state.input.memory_bytes() - kept > self.pool.own_bytes()).then_some(kept)
    }

    /// Whether a client needs the next chunk of its spool, and the pool has room for it.
    fn admit_unspooling(&mut self, state: &mut Connection) -> bool {
        let is_due = state.input.awaits_spooled()
            && !state.is_waiting()
            && state.pool_share.awaited_part.is_none();
        if is_due
            && !self.admission.may_overdraw_long(state.id)
            && !self.admission.short.admit(state.id, state.short_need(), self.now)
        {
            state.pool_share.awaited_part = Some(Part::Short);
            return false;
        }
        is_due
    }
}

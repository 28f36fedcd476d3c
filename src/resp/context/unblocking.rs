//! Ends clients' waits before their time: for `CLIENT UNBLOCK`, lost permissions, a full pool, or a shutdown.

use sunstar_base::ConnectionId;

use super::state::Context;
use crate::connection::{CancelReason, Connection};

impl Context {
    /// Cancels a connection's wait; returns whether it had one. An element that was popped already is still delivered.
    pub(crate) fn unblock(&mut self, connection: ConnectionId, cancel: CancelReason) -> bool {
        let Some(mut state) = self.connections.take_out(connection) else { return false };
        let is_unblocked = self.cancel_wait(&mut state, cancel);
        state.update_charges();
        self.connections.put_back(state);
        is_unblocked
    }

    /// Cancels the wait of the client with this ID, or of all; returns how many there were.
    pub(crate) fn unblock_clients(&mut self, client: Option<u64>, cancel: CancelReason) -> usize {
        let selected =
            self.connections.iter().filter(|it| client.is_none_or(|id| id == it.client.id));
        let selected: Vec<ConnectionId> = selected.map(|it| it.id).collect();
        selected.into_iter().filter(|&connection| self.unblock(connection, cancel)).count()
    }

    /// Like [`Self::unblock`], for a connection that is taken out of the table.
    pub(super) fn cancel_wait(&mut self, state: &mut Connection, cancel: CancelReason) -> bool {
        if let Some(reader) = &state.blocking.feed_reader {
            self.outbox.runnable.push_back(state.id);
            return reader.cancel_reason.set(cancel).is_ok();
        }
        let mut is_unblocked = false;
        if let Some(wait) =
            state.blocking.cross_group.as_mut().filter(|it| it.cancel_reason.is_none())
        {
            (wait.cancel_reason, is_unblocked) = (Some(cancel), true);
            self.outbox.runnable.push_back(state.id);
        }
        let blocked = state.blocking.single_group.as_mut();
        let Some(blocked) = blocked.filter(|it| it.cancel_reason.is_none()) else {
            return is_unblocked;
        };
        blocked.cancel_reason = Some(cancel);
        self.calls.client.hurry(blocked.request_ticket as u64, true);
        true
    }
}

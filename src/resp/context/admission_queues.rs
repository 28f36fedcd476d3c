//! The queues in which a core's Redis clients wait for its pool.

use sunstar_base::ConnectionId;
use sunstar_pool::{AdmissionQueue, Part, Pool};

use crate::connection::Connection;

/// The connections that wait for the pool.
#[derive(Debug)]
pub(crate) struct AdmissionQueues {
    pub(crate) short: AdmissionQueue,
    pub(crate) long: AdmissionQueue,
    /// Whether a turn has passed since waiters were last woken. They take their room only in the next one.
    pub(crate) may_wake: bool,
}

impl AdmissionQueues {
    pub(super) fn new(pool: &Pool) -> Self {
        let [short, long] = [Part::Short, Part::Long].map(|part| AdmissionQueue::new(pool, part));
        Self { short, long, may_wake: false }
    }

    #[inline]
    pub(crate) fn are_in_use(&self) -> bool {
        self.short.is_in_use() || self.long.is_in_use()
    }

    /// Whether a connection has the overdraft of the long part. It then needs no other, or two holders could wait for each other.
    pub(crate) fn may_overdraw_long(&self, connection: ConnectionId) -> bool {
        self.long.may_overdraw(connection)
    }

    pub(crate) fn waiter_count(&self) -> usize {
        self.short.waiter_count() + self.long.waiter_count()
    }

    pub(super) fn of(&mut self, part: Part) -> &mut AdmissionQueue {
        if part == Part::Short { &mut self.short } else { &mut self.long }
    }

    pub(crate) fn leave(&mut self, connection: ConnectionId) {
        self.short.leave(connection);
        self.long.leave(connection);
    }

    /// Ends the overdrafts and waits that a connection no longer needs.
    pub(super) fn leave_if_done(&mut self, state: &Connection, own_bytes: usize) {
        if state.awaits_element()
            || state.input.spools_upload() && state.input.long_command.is_none()
        {
            return self.leave(state.id);
        }
        if state.batch.in_flight == 0 && state.short_need() + state.replies.out.len() <= own_bytes {
            self.short.leave(state.id);
        }
        let is_read_ahead = state.replies.is_full || !state.input.backlog.is_empty();
        if state.batch.in_flight == 0
            && state.long_need() == 0
            && !state.has_long_reply()
            && !is_read_ahead
        {
            self.long.leave(state.id);
        }
    }
}

//! How a caching connection's replies wait for the invalidations of its writes (`tracking/barriers.rs`).

use super::state::Connection;
use super::tracking::OwnWrites;
use crate::plan::AccessMode;

impl Connection {
    pub(crate) fn own_writes(&mut self) -> Option<&mut OwnWrites> {
        self.tracking.as_mut().map(|tracking| &mut tracking.own_writes)
    }

    pub(crate) const fn awaits_invalidations(&self) -> bool {
        matches!(&self.tracking, Some(tracking) if tracking.own_writes.is_waiting)
    }

    /// Whether the connection has a write in flight, other than one that must run alone.
    pub(crate) const fn is_writing(&self) -> bool {
        self.batch.in_flight > 0 && self.batch.used_slots.command_count(AccessMode::Write) > 0
    }

    /// Keeps the next reply behind the invalidations of the writes in flight.
    #[inline]
    pub(crate) fn hold_for_invalidations(&mut self) {
        if self.tracking.is_some()
            && self.is_writing()
            && !self.multi.is_in_exec
            && let Some(tracking) = &mut self.tracking
        {
            let placeholder = &mut tracking.own_writes.placeholder_reply;
            placeholder.get_or_insert_with(|| self.replies.reserve_position());
        }
    }

    /// Called once all commands in flight have completed. Returns whether the connection must wait for invalidations.
    #[inline]
    pub(crate) fn maybe_await_invalidations(&mut self) -> bool {
        self.own_writes().is_some_and(|writes| {
            writes.is_waiting |= writes.placeholder_reply.is_some() || !writes.groups.is_empty();
            writes.is_waiting
        })
    }

    /// Releases the replies that waited for invalidations. If some may be missing, first invalidates the client's whole
    /// cache.
    pub(crate) fn release_held_replies(&mut self) {
        let Some(writes) = self.own_writes().map(std::mem::take) else { return };
        if writes.must_invalidate_all {
            self.invalidate_keys(None);
        }
        if let Some(gap) = writes.placeholder_reply {
            self.replies.fill_reserved(gap, true, |_| {});
        }
    }
}

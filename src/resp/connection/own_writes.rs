//! How a caching connection's replies wait for the invalidations of its writes (`tracking/barriers.rs`).

use super::state::Connection;
use super::tracking::OwnWrites;
use crate::plan::AccessMode;

impl Connection {
    pub(crate) fn own_writes(&mut self) -> Option<&mut OwnWrites> {
        self.tracking.as_mut().map(|tracking| &mut tracking.own_writes)
    }

    pub(crate) const fn awaits_invalidations(&self) -> bool {
        matches!(&self.tracking, Some(tracking) if tracking.own_writes.awaits_invalidations)
    }

    /// Whether the connection has a write in flight, other than one that must run alone.
    pub(crate) const fn is_writing(&self) -> bool {
        self.batch.in_flight > 0 && self.batch.used_slots.command_count(AccessMode::Write) > 0
    }

    /// Holds back the next reply until the client has been sent the cache invalidations for its own writes in flight.
    #[inline]
    pub(crate) fn hold_reply_for_invalidations(&mut self) {
        if self.tracking.is_some()
            && self.is_writing()
            && !self.multi.is_in_exec
            && let Some(tracking) = &mut self.tracking
        {
            let placeholder = &mut tracking.own_writes.placeholder_reply_position;
            placeholder.get_or_insert_with(|| self.replies.reserve_reply_position());
        }
    }

    /// Returns whether the connection, with all its commands done, must wait for its writes' cache invalidations.
    #[inline]
    pub(crate) fn maybe_await_invalidations(&mut self) -> bool {
        self.own_writes().is_some_and(|writes| {
            writes.awaits_invalidations |=
                writes.placeholder_reply_position.is_some() || !writes.groups.is_empty();
            writes.awaits_invalidations
        })
    }

    /// Releases the replies that were held back until the client's cache invalidations arrived. If some invalidations
    /// may have been missed, first invalidates the client's whole cache.
    pub(crate) fn release_held_replies(&mut self) {
        let Some(writes) = self.own_writes().map(std::mem::take) else { return };
        if writes.must_invalidate_all {
            self.invalidate_keys(None);
        }
        if let Some(gap) = writes.placeholder_reply_position {
            self.replies.fill_reserved(gap, true, |_| {});
        }
    }
}

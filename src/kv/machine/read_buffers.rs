//! Data that a replica keeps between reads: long replies, and temporary copies of keys for transactions that run at a
//! gateway. Neither is replicated, or accessible while a long command has the machine suspended.

use sunstar_base::WallTime;

use super::Machine;

impl Machine {
    /// Returns whether data is kept for follow-up reads: a long reply, or key copies for a cross-group transaction.
    #[doc(hidden)]
    #[inline]
    pub fn has_read_buffers(&self) -> bool {
        self.dataset.as_ref().is_some_and(|it| {
            !it.state.scratch_copies.borrow().is_empty()
                || !it.state.long_replies.borrow().is_empty()
        })
    }

    /// Estimates the memory used by temporary copies of keys, on which gateways try out cross-group transactions.
    #[doc(hidden)]
    pub fn scratch_copy_bytes(&self) -> u64 {
        self.dataset.as_ref().map_or(0, |it| it.state.scratch_copies.borrow().bytes())
    }

    /// Returns the memory of the long replies that wait to be fetched.
    #[doc(hidden)]
    pub fn buffered_reply_bytes(&self) -> u64 {
        self.dataset
            .as_ref()
            .map_or(0, |it| it.state.long_replies.borrow().allocated_bytes() as u64)
    }

    /// Frees the data buffered between reads (long replies, temporary key copies) that has expired by `now`.
    #[doc(hidden)]
    #[inline]
    pub fn expire_read_buffers(&mut self, now: WallTime) {
        if let Some(content) = &mut self.dataset {
            content.state.long_replies.get_mut().expire(now.0 / 1_000);
            content.state.scratch_copies.get_mut().expire(now.0 / 1_000);
        }
    }
}

//! Data that a replica buffers between reads: long replies, and scratch copies for gateways' trial runs. Neither is
//! replicated, and a suspended machine has neither.

use sunstar_base::WallTime;

use super::Machine;

impl Machine {
    /// Whether the replica keeps any long reply or scratch copy.
    #[doc(hidden)]
    #[inline]
    pub fn has_read_buffers(&self) -> bool {
        self.dataset.as_ref().is_some_and(|it| {
            !it.state.scratch_copies.borrow().is_empty()
                || !it.state.long_replies.borrow().is_empty()
        })
    }

    /// Estimates the extra memory used by the temporary key copies kept for gateways' trial runs.
    #[doc(hidden)]
    pub fn scratch_bytes(&self) -> u64 {
        self.dataset.as_ref().map_or(0, |it| it.state.scratch_copies.borrow().bytes())
    }

    /// Frees the replies and copies whose leases have ended by the log time `now`.
    #[doc(hidden)]
    #[inline]
    pub fn expire_read_buffers(&mut self, now: WallTime) {
        if let Some(content) = &mut self.dataset {
            content.state.long_replies.get_mut().expire(now.0 / 1_000);
            content.state.scratch_copies.get_mut().expire(now.0 / 1_000);
        }
    }
}

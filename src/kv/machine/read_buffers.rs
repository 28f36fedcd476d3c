//! Data that a replica buffers between reads: long replies, and scratch copies for gateways' trial runs. Neither is
//! replicated, and a suspended machine has neither.

use sunstar_base::WallTime;

use super::Machine;

impl Machine {
    /// Returns whether the replica buffers any long reply, or temporary key copies for a gateway's trial run.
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
    pub fn trial_run_copy_bytes(&self) -> u64 {
        self.dataset.as_ref().map_or(0, |it| it.state.scratch_copies.borrow().bytes())
    }

    /// Frees the buffered long replies and trial runs' key copies that have expired by the log time `now`.
    #[doc(hidden)]
    #[inline]
    pub fn expire_read_buffers(&mut self, now: WallTime) {
        if let Some(content) = &mut self.dataset {
            content.state.long_replies.get_mut().expire(now.0 / 1_000);
            content.state.scratch_copies.get_mut().expire(now.0 / 1_000);
        }
    }
}

//! What a replica keeps from one read to the next: long replies, and the scratch copies of rehearsals. Neither is part of
//! the state, and a machine that is suspended has neither.

use sunstar_base::WallTime;

use super::Machine;

impl Machine {
    /// Whether the replica keeps any long reply or scratch copy.
    #[doc(hidden)]
    #[inline]
    pub fn has_read_copies(&self) -> bool {
        self.content.as_ref().is_some_and(|it| {
            !it.state.scratches.borrow().is_empty() || !it.state.long_replies.borrow().is_empty()
        })
    }

    /// About how much memory the scratch copies take beside the keys.
    #[doc(hidden)]
    pub fn scratch_bytes(&self) -> u64 {
        self.content.as_ref().map_or(0, |it| it.state.scratches.borrow().bytes())
    }

    /// Frees the replies and copies whose leases have ended by the log time `now`.
    #[doc(hidden)]
    #[inline]
    pub fn expire_read_copies(&mut self, now: WallTime) {
        if let Some(content) = &mut self.content {
            content.state.long_replies.get_mut().expire(now.0 / 1_000);
            content.state.scratches.get_mut().expire(now.0 / 1_000);
        }
    }
}

//! Passes committed entries to the host's state machine, with backpressure.
//!
//! ```text
//!   commit advances ──▶ handed out, at most `apply_bytes_max` ──▶ host applies ──▶ Input::Applied
//!                            ▲                                                          │
//!                            └──────────────── room for more ◀──────────────────────────┘
//! ```
//!
//! A follower that returns after an hour may learn from one message that a long backlog is committed. Applying all
//! of it at once would block the host's event loop, and with it the responses to the leader. So entries wait in the
//! log until the host has applied the previous batch.

use sunstar_base::Index;

use crate::state::Raft;
use crate::types::Output;

impl Raft {
    /// Returns the highest index that the host has reported as applied.
    pub fn applied_index(&self) -> Index {
        self.log.applied_index()
    }

    /// Advances the commit index to `index`, outputs entries to apply, and resolves the proposals that this decides.
    pub(crate) fn commit_to(&mut self, index: Index, output: &mut Output) {
        let before = self.log.commit_index();
        if index <= before {
            return;
        }
        self.log.commit_to(index);
        self.log.emit_committed(self.config.apply_bytes_max, output);
        self.resolve_waiters(output);
        if before < self.membership.current_index() {
            self.abandon_waiters_if_removed(output);
        }
    }

    /// Records that the state machine has applied up to `index`, and outputs the next committed entries.
    ///
    /// # Panics
    /// If `index` was never output for applying.
    pub(crate) fn handle_applied(&mut self, index: Index, output: &mut Output) {
        if self.log.advance_applied(index) {
            self.log.emit_committed(self.config.apply_bytes_max, output);
            self.resolve_waiters(output);
        }
    }
}

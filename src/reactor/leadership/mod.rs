//! Leadership transfers: away from a stopping node, and back to the preferred leader. Also defines how client requests
//! are handled during a transfer.
//!
//! Owns the core's [`LeaderTransferScheduler`]. `handover` starts transfers; other modules check `Replica::awaits_leader`.
//!
//! ```text
//!   leads ──hand over──▶ transfer in flight ──successor stands──▶ nobody known ──▶ successor known
//!                        └──────────── requests wait ───────────────────────────┘   they are sent there
//! ```
//!
//! Requests wait rather than being refused: the successor is known in a moment, and a client rejected earlier would be
//! redirected in circles. They wait an election timeout at most, since a transfer is given up then, and a fraction of
//! it where nobody is known to lead.
//!
//! Any voter with a current log can win an election. While the preferred node is missing, a winner outside the leaders'
//! zone hands over to a member inside it. That needs neither a new map nor the shard master.
//!
//! Source: thesis, section 3.10; preferred leaders as in `placement`.

mod broken_links;
mod handover;

use sunstar_base::Time;

/// Schedules the core's checks of whether any leadership should be transferred.
pub(crate) struct LeaderTransferScheduler {
    /// When to next check whether any leadership should be transferred; `u64::MAX` while no transfer is needed.
    next_check_at: Time,
    /// Whether the node is about to stop, so that it must lead no group.
    is_stopping: bool,
}

impl LeaderTransferScheduler {
    pub(crate) fn new(now: Time) -> Self {
        Self { next_check_at: now, is_stopping: false }
    }

    pub(crate) fn deadline(&self) -> Time {
        self.next_check_at
    }
}

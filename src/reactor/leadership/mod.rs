//! Leadership as the host of a replica sees it: to whom it goes when the node stops, how it comes
//! back to the node that leads by preference, and what clients' requests do in between.
//!
//! Owns the core's [`Handovers`]. Offers transfers (`handover`); other topics ask `Replica::awaits_leader`.
//!
//! ```text
//!   leads ──hand over──▶ transfer in flight ──successor stands──▶ nobody known ──▶ successor known
//!                        └──────────── requests wait ───────────────────────────┘   they are sent there
//! ```
//!
//! Requests wait rather than being refused: the successor is known in a moment, and a client sent
//! away before that would ask in circles. They wait an election timeout at most, since a transfer
//! is given up then, and a fraction of it where nobody is known to lead.
//!
//! An election is won by whoever has the log. While the preferred node is missing, a winner outside the leaders' zone hands
//! over to a member inside it. That needs neither a new map nor the shard master.
//!
//! Source: thesis, section 3.10; preferred leaders as in `placement`.

mod broken_links;
mod handover;

use sunstar_base::Time;

/// When the core reviews who leads its groups.
pub(crate) struct Handovers {
    /// When leadership is next reviewed; the end of time while all leaders are in place.
    look_at: Time,
    /// The node is about to stop: nothing is to be led here.
    leaving: bool,
}

impl Handovers {
    pub(crate) fn new(now: Time) -> Self {
        Self { look_at: now, leaving: false }
    }

    pub(crate) fn deadline(&self) -> Time {
        self.look_at
    }
}

//! Handles client requests, from the incoming frame to the reply.
//!
//! Owns the core's [`Invalidations`]. `routing` accepts frames, and `proposing` turns commands into entries. Pending
//! requests are kept in `state::clients`, and the replica answers them (`replica::serving`).
//!
//! A follower rejects a write with `NotLeader` and serves a read: see `route_write` and `route_read` in `routing`.

mod changes;
mod out_of_space;
mod proposing;
pub(crate) mod read_copies;
pub(crate) mod routing;
mod vouchers;

use sunstar_base::Change;

use crate::effects::Effects;

/// Invalidations for clients that cache values.
#[derive(Default)]
pub(crate) struct Invalidations {
    /// The invalidations of this event-loop turn; `None` unless clients cache values.
    unsent_key_changes: Option<Vec<Change>>,
}

impl Invalidations {
    pub(crate) fn is_enabled(&self) -> bool {
        self.unsent_key_changes.is_some()
    }

    pub(crate) fn drain_into_effects(&mut self, effects: &mut Effects) {
        if let Some(pending) = &mut self.unsent_key_changes {
            effects.invalidations.append(pending);
        }
    }
}

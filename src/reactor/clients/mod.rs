//! Clients' requests, from the frame that arrives to the reply that leaves.
//!
//! Owns the core's [`Changes`]. Offers to accept a frame (`routing`) and to make entries of commands (`proposing`). What
//! waits is in `state::clients`, and the replica answers it (`replica::serving`).
//!
//! A follower refuses a write with `NotLeader` and serves a read: see `route_write` and `route_read` in `routing`.

mod changes;
mod no_room;
mod proposing;
pub(crate) mod read_copies;
pub(crate) mod routing;

use sunstar_base::Change;

use crate::effects::Effects;

/// Invalidations for clients that cache values.
#[derive(Default)]
pub(crate) struct Changes {
    /// This turn's changes; `None` unless clients cache values.
    noted: Option<Vec<Change>>,
}

impl Changes {
    pub(crate) fn is_wanted(&self) -> bool {
        self.noted.is_some()
    }

    /// Moves the turn's changes to `effects`.
    pub(crate) fn take(&mut self, effects: &mut Effects) {
        if let Some(noted) = &mut self.noted {
            effects.changes.append(noted);
        }
    }
}

//! Which nodes hold each group, and which replicas this core therefore hosts.
//!
//! Owns the core's [`Reviews`]. Offers to create and retire replicas (`presence`), to keep `state::directory` current
//! (`whereabouts`), and to change a group's members for the map (`following`) or for an administrator (`operations`,
//! `replacement`).

mod following;
pub(crate) mod operations;
pub(crate) mod presence;
pub(crate) mod replacement;
pub(crate) mod whereabouts;

use sunstar_base::Time;

/// When the core reviews its groups' members.
pub(crate) struct Reviews {
    /// When to look for replicas that are to leave this node.
    departures_at: Option<Time>,
    /// When members are next compared with the map's; `None` while all agree.
    members_at: Option<Time>,
}

impl Reviews {
    pub(crate) fn new(now: Time) -> Self {
        Self { departures_at: None, members_at: Some(now) }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.departures_at.into_iter().chain(self.members_at).min()
    }
}

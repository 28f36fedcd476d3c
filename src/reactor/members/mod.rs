//! Which nodes hold each group, and which replicas this core therefore hosts.
//!
//! Owns the core's [`MembershipChecks`]. Creates and retires replicas (`presence`), keeps `state::directory` current
//! (`locations`), and changes a group's members for the map (`following`) or for an administrator (`operations`,
//! `replacement`).

mod following;
pub(crate) mod locations;
pub(crate) mod operations;
pub(crate) mod presence;
pub(crate) mod replacement;

use sunstar_base::Time;

/// The timers for the core's checks of group membership.
pub(crate) struct MembershipChecks {
    /// When to look for replicas that are to leave this node.
    next_retirement_at: Option<Time>,
    /// When the groups' members are next compared with the shard map; `None` while they all match.
    next_map_check_at: Option<Time>,
}

impl MembershipChecks {
    pub(crate) fn new(now: Time) -> Self {
        Self { next_retirement_at: None, next_map_check_at: Some(now) }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.next_retirement_at.into_iter().chain(self.next_map_check_at).min()
    }
}

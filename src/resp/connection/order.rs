//! The order of a connection's commands between slots.

/// How the commands of a burst keep their order between slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Order {
    /// They do not, as in Redis Cluster.
    #[default]
    None,
    /// One log has all slots, so they go together as if they had one slot.
    Log,
    /// They have one slot, or are all deferred.
    Deferral,
}

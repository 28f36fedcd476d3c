//! The order of a connection's commands between slots.

/// Which commands of a burst are sent at once. Where others have an order to keep with them, all are deferred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Order {
    /// Any: they keep their order only within a slot, as in Redis Cluster.
    #[default]
    None,
    /// Those of one group, as a chain (`chain`).
    Group,
    /// Those of one slot, because groups of cluster version 4 do not stop a chain.
    Slot,
}

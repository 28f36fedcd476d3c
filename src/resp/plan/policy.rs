//! What the operator has chosen for work on keys of several groups, and the order of pipelines that follows from it.

use sunstar_base::Rules;

use crate::node::Mode;

/// The settings `cross-group` and `pipeline-order`, as far as the cluster's version allows them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// The setting `cross-group`. The driver sets it, because a node that has just started may not know the version yet.
    pub(crate) cross_group: CrossGroup,
    /// Where work is atomic, pipelined commands keep their order between slots too.
    pub(crate) orders_pipelines: bool,
}

/// What becomes of a plain client's work on keys of several groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrossGroup {
    Atomic,
    Split,
    Refuse,
}

/// Which commands of a burst keep their order if they are sent at once. Any other mix needs a locked batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Order {
    /// No order is kept between slots, as in Redis Cluster, so all commands are sent at once.
    #[default]
    None,
    /// Commands for one group keep their order, as a chain.
    Group,
    /// Only commands for one slot keep their order, because groups of cluster version 4 do not stop a chain.
    Slot,
}

impl Policy {
    /// Whether work across groups is atomic for the clients of a listener in this `mode`.
    #[inline]
    pub(crate) const fn is_atomic(self, mode: Mode) -> bool {
        matches!(self.cross_group, CrossGroup::Atomic) && mode.forwards()
    }

    /// How bursts keep their order on a listener in this `mode`, in a map with this number of groups.
    #[inline]
    pub(crate) const fn order(self, mode: Mode, rules: Rules, groups: usize) -> Order {
        if !(self.orders_pipelines && self.is_atomic(mode)) {
            Order::None
        } else if rules.stops_chains() || groups == 1 {
            Order::Group
        } else {
            Order::Slot
        }
    }
}

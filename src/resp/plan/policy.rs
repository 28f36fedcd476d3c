//! What the operator has chosen for work on keys of several groups, and the order of pipelines that follows from it.

use sunstar_base::ClusterVersion;

use crate::node::Mode;

/// The settings `cross-group` and `pipeline-order`, as far as the cluster's version allows them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    /// The driver sets this, because a node that has just started takes the cluster's version for an earlier one.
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

/// Which commands of a burst keep their order if they are sent at once. A burst with others is a locked batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Order {
    /// Commands need an order only within a slot, as in Redis Cluster, so any are sent at once.
    #[default]
    None,
    /// The commands for one group, as a chain.
    Group,
    /// The commands for one slot, because groups of cluster version 4 do not stop a chain.
    Slot,
}

impl Policy {
    /// Whether the work of such a listener's clients is atomic across groups.
    #[inline]
    pub(crate) const fn is_atomic(self, mode: Mode) -> bool {
        matches!(self.cross_group, CrossGroup::Atomic) && mode.forwards()
    }

    /// How the bursts of such a listener's clients keep their order, in a map with this number of groups.
    #[inline]
    pub(crate) const fn order(self, mode: Mode, version: ClusterVersion, groups: usize) -> Order {
        if !(self.orders_pipelines && self.is_atomic(mode)) {
            Order::None
        } else if version.stops_chains() || groups == 1 {
            Order::Group
        } else {
            Order::Slot
        }
    }
}

//! The operator's policy for cross-group commands, and the pipeline ordering that follows from it.

use sunstar_base::Rules;

use crate::node::RedisMode;

/// The settings `cross-group` and `pipeline-order`, as far as the cluster's version allows them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoutingPolicy {
    /// The setting `cross-group`. The driver sets it, because a node that has just started may not know the version yet.
    pub(crate) cross_group: CrossGroupPolicy,
    /// Whether pipelined commands also keep their order between slots, if cross-group commands are atomic.
    pub(crate) orders_pipelines: bool,
}

/// How a non-cluster client's commands on keys of several groups are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrossGroupPolicy {
    Atomic,
    Split,
    Refuse,
}

/// The scope within which pipelined commands stay ordered if sent at once. Beyond it, they must lock their keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum OrderScope {
    /// No order is kept between slots, as in Redis Cluster, so all commands are sent at once.
    #[default]
    None,
    /// Commands for one group keep their order, because the group stops at the first that it cannot run.
    Group,
    /// Only commands for one slot keep their order, because groups of cluster version 4 continue past a blocked command.
    Slot,
}

impl RoutingPolicy {
    /// Whether cross-group commands are atomic for the clients of a listener in this `mode`.
    #[inline]
    pub(crate) const fn is_atomic(self, mode: RedisMode) -> bool {
        matches!(self.cross_group, CrossGroupPolicy::Atomic) && mode.proxies()
    }

    /// Returns how pipelines are ordered on a listener in this `mode`, given the number of groups.
    #[inline]
    pub(crate) const fn ordering(self, mode: RedisMode, rules: Rules, groups: usize) -> OrderScope {
        if !(self.orders_pipelines && self.is_atomic(mode)) {
            OrderScope::None
        } else if rules.stops_chains() || groups == 1 {
            OrderScope::Group
        } else {
            OrderScope::Slot
        }
    }
}

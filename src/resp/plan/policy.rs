//! The settings for commands whose keys are in several groups, and how strictly pipelines then keep their order.

use sunstar_base::Rules;

use crate::node::RedisMode;

/// The settings `cross-group` and `pipeline-order`, as far as the cluster's version allows them.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoutingPolicy {
    /// The `cross-group` setting in effect. It depends on the cluster version, so the I/O layer sets it once that is known.
    pub(crate) cross_group: CrossGroupPolicy,
    /// Whether pipelined commands also keep their order between slots, if cross-group commands are atomic.
    pub(crate) keeps_pipeline_order: bool,
}

/// How a non-cluster client's commands on keys of several groups are handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CrossGroupPolicy {
    Atomic,
    SplitBySlot,
    Refuse,
}

/// Where pipelined commands keep their order without locks: within one slot or one group. A pipeline that spans more
/// must lock its keys first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum PipelineOrderScope {
    /// No order is kept between slots, as between the masters of Redis Cluster, so all commands are sent at once.
    #[default]
    None,
    /// Pipelined commands for one group stay in order: if the group cannot run one yet, it runs none after it.
    WithinGroup,
    /// Pipelined commands keep their order only within a slot. In cluster version 4, a group runs later commands even
    /// while an earlier one is blocked, so it cannot keep the order across slots.
    WithinSlot,
}

impl RoutingPolicy {
    /// Whether cross-group commands are atomic for the clients of a listener in this `mode`.
    #[inline]
    pub(crate) const fn is_atomic(self, mode: RedisMode) -> bool {
        matches!(self.cross_group, CrossGroupPolicy::Atomic) && mode.proxies()
    }

    /// Returns how pipelines are ordered, given the number of groups. A client can rely on an order between slots only if the
    /// node `serves_all_slots` to it. Otherwise its library splits the pipeline among the masters anyway.
    #[inline]
    pub(crate) const fn pipeline_order_scope(
        self,
        serves_all_slots: bool,
        rules: Rules,
        groups: usize,
    ) -> PipelineOrderScope {
        if !(self.keeps_pipeline_order && serves_all_slots && self.is_atomic(RedisMode::Plain)) {
            PipelineOrderScope::None
        } else if rules.stops_chains() || groups == 1 {
            PipelineOrderScope::WithinGroup
        } else {
            PipelineOrderScope::WithinSlot
        }
    }
}

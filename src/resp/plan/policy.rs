//! The settings for commands whose keys are in several groups, and how strictly pipelines then keep their order.

use crate::node::RedisMode;

/// The settings `cross-group` and `pipeline-order`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RoutingPolicy {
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

impl RoutingPolicy {
    /// Whether cross-group commands are atomic for the clients of a listener in this `mode`.
    #[inline]
    pub(crate) const fn is_atomic(self, mode: RedisMode) -> bool {
        matches!(self.cross_group, CrossGroupPolicy::Atomic) && mode.proxies()
    }

    /// Whether a pipeline keeps its order between slots. Within a group that needs no locks: if the group cannot run a
    /// command yet, it runs none after it. A pipeline that spans groups must lock its keys first.
    ///
    /// A client can rely on the order only if the node `serves_all_slots` to it. Otherwise its library splits the pipeline
    /// among the masters anyway.
    #[inline]
    pub(crate) const fn orders_pipelines(self, serves_all_slots: bool) -> bool {
        self.keeps_pipeline_order && serves_all_slots && self.is_atomic(RedisMode::Plain)
    }
}

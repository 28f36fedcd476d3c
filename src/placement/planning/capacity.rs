//! The nodes' memory capacity and utilization.

use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, NodeId};

use super::evictable::EvictionEstimate;
use super::report::NodeState;
use super::sizes::SizeEstimates;
use crate::{Policy, ShardMap};

/// No change fills a node beyond this share of its memory.
pub(super) const MEMORY_PERCENT_MAX: u64 = 90;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MemoryCapacity {
    /// The size at which the node may reject writes, even after evicting everything that the policy allows.
    pub(super) hard_limit_bytes: u64,
    /// The size at which the node starts to evict keys or reject writes. Utilization is relative to this.
    pub(super) soft_limit_bytes: u64,
}

/// A fraction of a node's [`MemoryCapacity::soft_limit_bytes`], in units of 2^-64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MemoryUtilization(pub(super) u128);

/// The sizes, capacities and node health that a map change must respect, but that the map does not contain.
#[derive(Debug)]
pub(super) struct CapacityStats {
    pub(super) sizes: SizeEstimates,
    /// The limits of the nodes that have reported, or that declared their memory when they joined.
    pub(super) capacities: VecMap<NodeId, MemoryCapacity>,
    /// The sizes of each node's replicas that are not in the map: learners, and replicas awaiting deletion.
    pub(super) unmapped_replica_bytes: VecMap<NodeId, VecMap<GroupId, u64>>,
    pub(super) down_nodes: BTreeSet<NodeId>,
    /// The groups that have no majority. Slots that they were given would be unavailable.
    pub(super) quorumless_groups: BTreeSet<GroupId>,
}

impl MemoryCapacity {
    pub(super) fn new(state: &NodeState, evictable: &EvictionEstimate) -> Self {
        let whole = state.memory.min(if state.maxmemory == 0 { u64::MAX } else { state.maxmemory });
        let usable = whole / 100 * MEMORY_PERCENT_MAX;
        let evictable_bytes = if state.evicts { evictable.min_evictable_bytes(usable) } else { 0 };
        let bytes_max =
            whole.saturating_add((evictable_bytes / MEMORY_PERCENT_MAX).saturating_mul(100));
        Self { hard_limit_bytes: bytes_max.min(state.memory), soft_limit_bytes: whole.max(1) }
    }
}

impl MemoryUtilization {
    /// The memory utilization (50 %) up to which slots stay in few groups and no data moves to balance memory.
    pub(super) const HALF_FULL: Self = Self(1 << 63);

    /// The utilization (75 %) above which data is moved off a node without delay.
    pub(super) const CRITICAL: Self = Self(3 << 62);

    pub(super) fn from_ratio(bytes: u64, whole: u128) -> Self {
        Self((u128::from(bytes) << 64) / whole.max(1))
    }

    /// Returns this fraction of `whole` bytes, rounded.
    pub(super) fn fraction_of_bytes(self, whole: u64) -> u64 {
        let bytes = self.0.saturating_mul(whole.into()).saturating_add(1 << 63) >> 64;
        u64::try_from(bytes).expect("128 bits less 64")
    }

    pub(super) fn percent(self) -> u64 {
        self.fraction_of_bytes(100)
    }
}

impl CapacityStats {
    /// Returns a node's limits. A node that has never reported is assumed to be as small as the smallest known node.
    pub(super) fn capacity(&self, node: NodeId) -> MemoryCapacity {
        let known = self.capacities.get(&node).or_else(|| self.capacities.values().min());
        known
            .copied()
            .unwrap_or(MemoryCapacity { hard_limit_bytes: u64::MAX, soft_limit_bytes: u64::MAX })
    }

    /// The nodes that may be given a replica now.
    pub(super) fn available_nodes(&self, map: &ShardMap, policy: &Policy) -> Vec<NodeId> {
        let is_available =
            |node: &NodeId| !self.down_nodes.contains(node) && !policy.away.contains(node);
        policy.eligible_nodes(map).into_iter().filter(is_available).collect()
    }

    pub(super) fn utilization(&self, node: NodeId, bytes: u64) -> MemoryUtilization {
        MemoryUtilization::from_ratio(bytes, self.capacity(node).soft_limit_bytes.into())
    }

    /// Returns a node's memory use: `bytes` of assigned replicas, plus unassigned replicas not yet deleted.
    pub(super) fn node_memory_used(&self, node: NodeId, bytes: u64) -> u64 {
        bytes + self.unmapped_replica_bytes.get(&node).map_or(0, |it| it.values().sum())
    }

    /// Returns the size of an undeleted old replica of `group` on `node`, up to `bytes`. [`Self::node_memory_used`] counts it.
    pub(super) fn unmapped_bytes(&self, node: NodeId, group: GroupId, bytes: u64) -> u64 {
        let size = self.unmapped_replica_bytes.get(&node).and_then(|it| it.get(&group));
        size.map_or(0, |&it| it.min(bytes))
    }

    /// Whether `node` has enough memory for replicas of `bytes` in total.
    pub(super) fn fits(&self, node: NodeId, bytes: u64) -> bool {
        self.free_bytes(node, bytes).is_some()
    }

    /// Returns how much more `node` may be assigned beyond `bytes`, or `None` if `bytes` already exceeds its limit.
    pub(super) fn free_bytes(&self, node: NodeId, bytes: u64) -> Option<u64> {
        (self.capacity(node).hard_limit_bytes / 100 * MEMORY_PERCENT_MAX)
            .checked_sub(self.node_memory_used(node, bytes))
    }
}

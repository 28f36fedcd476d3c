//! What the nodes can hold, and how full they are.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, NodeId};

use super::evictable::Evictable;
use super::report::NodeState;
use super::sizes::Weights;
use crate::{Policy, ShardMap};

/// No change fills a node beyond this share of its memory.
pub(super) const FULL_PERCENT: u64 = 90;

/// A node's limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Capacity {
    /// From here on it may refuse writes, even after evicting all that the policy allows.
    pub(super) bytes_max: u64,
    /// From here on it refuses writes or evicts keys. Nodes are compared by their share of this.
    pub(super) whole: u64,
}

/// A part of a node's [`Capacity::whole`], in units of 2^-64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Share(pub(super) u128);

/// What the map does not show, and a change must heed.
#[derive(Debug)]
pub(super) struct Facts {
    pub(super) weights: Weights,
    /// The limits of the nodes that have ever reported, or have named their memory when they joined.
    pub(super) capacities: BTreeMap<NodeId, Capacity>,
    /// The bytes of replicas that a node has and the map does not name: learners, and those that are yet to go.
    pub(super) unmapped: BTreeMap<NodeId, BTreeMap<GroupId, u64>>,
    pub(super) down: BTreeSet<NodeId>,
    /// The groups that own no slots and have no majority. Slots that they were given would be unavailable.
    pub(super) stranded: BTreeSet<GroupId>,
}

impl Capacity {
    pub(super) fn of(state: &NodeState, evictable: &Evictable) -> Self {
        let whole = state.memory.min(if state.maxmemory == 0 { u64::MAX } else { state.maxmemory });
        let beside = if state.evicts { evictable.beside(whole / 100 * FULL_PERCENT) } else { 0 };
        let bytes_max = whole.saturating_add((beside / FULL_PERCENT).saturating_mul(100));
        Self { bytes_max: bytes_max.min(state.memory), whole: whole.max(1) }
    }
}

impl Share {
    /// While no node is fuller, keys stay together and nothing moves for bytes.
    pub(super) const HALF: Self = Self(1 << 63);

    /// A fuller node is relieved without delay.
    pub(super) const PRESSING: Self = Self(3 << 62);

    pub(super) fn of(bytes: u64, whole: u128) -> Self {
        Self((u128::from(bytes) << 64) / whole.max(1))
    }

    /// This share of `whole`, rounded.
    pub(super) fn bytes(self, whole: u64) -> u64 {
        let bytes = self.0.saturating_mul(whole.into()).saturating_add(1 << 63) >> 64;
        u64::try_from(bytes).expect("128 bits less 64")
    }

    pub(super) fn percent(self) -> u64 {
        self.bytes(100)
    }
}

impl Facts {
    /// A node that has never reported is presumed to be as small as the smallest other.
    pub(super) fn capacity(&self, node: NodeId) -> Capacity {
        let known = self.capacities.get(&node).or_else(|| self.capacities.values().min());
        known.copied().unwrap_or(Capacity { bytes_max: u64::MAX, whole: u64::MAX })
    }

    /// The nodes that may be given a replica now.
    pub(super) fn takers(&self, map: &ShardMap, policy: &Policy) -> Vec<NodeId> {
        let is_there = |node: &NodeId| !self.down.contains(node) && !policy.away.contains(node);
        policy.hosts(map).into_iter().filter(is_there).collect()
    }

    pub(super) fn share(&self, node: NodeId, bytes: u64) -> Share {
        Share::of(bytes, self.capacity(node).whole.into())
    }

    /// What a node takes if the map gives it so many bytes.
    pub(super) fn taken(&self, node: NodeId, bytes: u64) -> u64 {
        bytes + self.unmapped.get(&node).map_or(0, |it| it.values().sum())
    }

    /// The part of a new member's `bytes` that [`Self::taken`] counts anyway, because the node still has that replica.
    pub(super) fn has_already(&self, node: NodeId, group: GroupId, bytes: u64) -> u64 {
        self.unmapped.get(&node).and_then(|it| it.get(&group)).map_or(0, |&it| it.min(bytes))
    }

    /// Whether the map may give a node so many bytes.
    pub(super) fn fits(&self, node: NodeId, bytes: u64) -> bool {
        self.room(node, bytes).is_some()
    }

    /// How much more it may give a node that has so many; nothing if they are too many.
    pub(super) fn room(&self, node: NodeId, bytes: u64) -> Option<u64> {
        (self.capacity(node).bytes_max / 100 * FULL_PERCENT).checked_sub(self.taken(node, bytes))
    }
}

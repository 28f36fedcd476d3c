//! The initial placement of a new cluster's groups: a pure function of the node ids and the numbers of groups and lanes.
//!
//! With `n` nodes, node `k` (counted from 0 in the order of ids) leads the `k`-th of `n` contiguous
//! runs of groups. A group's home core is `group mod smp`, and consecutive numbers fall on all cores
//! in turn: so each node's leaderships differ by at most one between its cores, whatever `smp` is.
//!
//! The followers of the `j`-th group of each run are the node `1 + j mod (n - 1)` places after the leader in the ring
//! of nodes, and the next one. Each place in a run thus gives every node one replica as first and one as second
//! follower, and when a node fails, its leaderships go to all the others.

use std::collections::BTreeSet;

use sunstar_base::collections::ColdSort;
use sunstar_base::{GroupId, NodeId, SLOT_COUNT};

use super::balance::{place_lanes, place_meta_group};
use super::handovers::HandoverHistory;
use super::shard_map::checked_nodes;
use super::{
    DEFAULT_REPLICAS, FIRST_EPOCH, GROUPS_MAX, GroupInfo, Layout, META, NodeInfo, PlacementError,
    Policy, Refusal, ShardMap,
};

impl ShardMap {
    /// Builds a new cluster's map: groups `1..=groups`, slots split evenly in contiguous runs, each group on
    /// `min(3, nodes)` nodes, leaders spread over nodes and cores.
    ///
    /// Every node computes the same map, whatever the order of `nodes`.
    ///
    /// # Errors
    /// If there is no node or group, a node is listed twice or numbered 0, or there are more nodes
    /// or groups than allowed.
    pub fn initial(nodes: Vec<NodeInfo>, groups: u32) -> Result<Self, PlacementError> {
        let nodes = checked_nodes(nodes)?;
        if groups == 0 {
            return Err(PlacementError::NoGroups);
        }
        if groups > u32::from(SLOT_COUNT) {
            return Err(PlacementError::TooManyGroups(groups));
        }
        let ids: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
        let slots = initial_owners(groups);
        let groups = initial_groups(&ids, groups);
        let (meta, draining, leaving) =
            (initial_meta_group(&ids, &groups), BTreeSet::new(), BTreeSet::new());
        let (epoch, lanes, handovers) = (FIRST_EPOCH, Vec::new(), HandoverHistory::default());
        let layout = Layout::Manual;
        Ok(Self { epoch, nodes, meta, groups, lanes, draining, leaving, layout, slots, handovers })
    }

    /// Gives each group of the initial shard map `lanes` Raft logs (lanes), each led by a different member.
    ///
    /// # Errors
    /// If a group has fewer members than lanes, or there are more groups and lanes than allowed.
    ///
    /// # Panics
    /// If the map is not [`ShardMap::initial`].
    pub fn with_lanes(mut self, lanes: u16) -> Result<Self, Refusal> {
        assert!(self.epoch == FIRST_EPOCH && self.lanes.is_empty(), "epoch {}", self.epoch);
        let replicas = self.groups[0].members.len();
        if usize::from(lanes) > replicas {
            return Err(Refusal::TooManyLanes { lanes: lanes.into(), replicas });
        }
        if lanes > 1 && self.groups.len() * usize::from(lanes) > GROUPS_MAX {
            return Err(Refusal::TooManyGroups);
        }
        self.lanes = initial_lanes(&self.groups, lanes);
        Ok(self)
    }
}

/// The owner of each slot: contiguous runs whose lengths differ by at most one.
fn initial_owners(groups: u32) -> Vec<GroupId> {
    let count = u32::from(SLOT_COUNT);
    (0..count).map(|slot| GroupId(slot * groups / count + 1)).collect()
}

/// The groups `1..=groups` on `nodes`, which are ascending and not empty.
fn initial_groups(nodes: &[NodeId], groups: u32) -> Vec<GroupInfo> {
    let mut infos = Vec::with_capacity(groups as usize);
    let runs = groups_per_leader(nodes.len(), groups);
    for (leader, run) in runs.enumerate() {
        for place in 0..run {
            let id = GroupId(u32::try_from(infos.len()).expect("bounded by groups") + 1);
            infos.push(initial_group(nodes, id, leader, place));
        }
    }
    infos
}

/// Returns the extra lanes (Raft logs) that give each group `count` leaders, ascending by ID.
fn initial_lanes(groups: &[GroupInfo], count: u16) -> Vec<GroupInfo> {
    let numbered = |lane| {
        groups.iter().map(move |group| GroupInfo { id: group.id.with_lane(lane), ..group.clone() })
    };
    let mut lanes: Vec<GroupInfo> = (1..count).flat_map(numbered).collect();
    place_lanes(&mut lanes, groups, &BTreeSet::new());
    lanes
}

/// Places the meta group on the first `nodes`, led by the member that leads the fewest `groups`.
fn initial_meta_group(nodes: &[NodeId], groups: &[GroupInfo]) -> GroupInfo {
    let members: Vec<NodeId> = nodes.iter().copied().take(DEFAULT_REPLICAS).collect();
    let mut meta = GroupInfo::new(META, members, NodeId(0), FIRST_EPOCH);
    place_meta_group(&mut meta, groups, nodes, &Policy::default());
    meta
}

/// Returns how many groups each node leads. The first nodes get the remainder.
fn groups_per_leader(nodes: usize, groups: u32) -> impl Iterator<Item = usize> {
    let groups = groups as usize;
    (0..nodes).map(move |node| groups / nodes + usize::from(node < groups % nodes))
}

/// Builds group `id`, led by `nodes[leader]`. `place`, its index among that node's groups, picks the followers.
fn initial_group(nodes: &[NodeId], id: GroupId, leader: usize, place: usize) -> GroupInfo {
    let others = nodes.len() - 1;
    let followers = (0..others.min(DEFAULT_REPLICAS - 1))
        .map(|follower| leader + 1 + (place + follower) % others)
        .map(|position| nodes[position % nodes.len()]);
    let mut members: Vec<NodeId> = followers.chain([nodes[leader]]).collect();
    members.cold_sort();
    GroupInfo::new(id, members, nodes[leader], FIRST_EPOCH)
}

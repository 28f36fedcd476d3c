//! Moves a replica off a drained or dead node when no single other node has enough free memory for it.
//!
//! Slots leave the group until the rest fits on one node, and only then does that node become a member. So a drained
//! node stays in the map for a while, and each step can be derived from the map.

use std::cmp::Reverse;

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::{GroupId, NodeId};

use super::capacity::CapacityStats;
use super::safety_check::meta_and_data_groups;
use super::split::{GroupSplit, with_member_replaced};
use crate::draft::MapDraft;
use crate::{Action, Command, GroupInfo, PlacementStep, Policy, ShardMap};

/// The maximum number of shard map changes simulated to predict whether a node can be fully drained.
const DRAIN_LOOKAHEAD_STEPS: usize = 256;

/// Returns the replicas that are still on draining nodes, largest first.
pub(super) fn replicas_on_draining_nodes<'a>(
    stats: &CapacityStats,
    map: &'a ShardMap,
) -> Vec<(&'a GroupInfo, NodeId)> {
    let drained = |group: &'a GroupInfo| {
        group.members.iter().filter(|it| map.draining.contains(it)).map(move |&node| (group, node))
    };
    let mut left: Vec<_> = meta_and_data_groups(map).flat_map(drained).collect();
    if left.len() > 1 {
        let sizes = stats.sizes.by_group(map);
        left.cold_sort_by_key(|(group, _)| Reverse(sizes.get(&group.id).copied()));
    }
    left
}

/// The group sizes and the nodes' free memory under one map. Computed once for all replicas of a node, because that
/// takes a pass over all slots and groups.
pub(super) struct EvacuationPlanner<'a> {
    stats: &'a CapacityStats,
    map: &'a ShardMap,
    policy: &'a Policy,
    group_bytes: VecMap<GroupId, u64>,
    /// The free bytes of each node that may receive a replica.
    free_bytes: VecMap<NodeId, u64>,
}

impl<'a> EvacuationPlanner<'a> {
    pub(super) fn new(stats: &'a CapacityStats, map: &'a ShardMap, policy: &'a Policy) -> Self {
        let group_bytes = stats.sizes.by_group(map);
        let held = bytes_by_node(map, &group_bytes);
        let free_on =
            |node| stats.free_bytes(node, held.get(&node).copied().unwrap_or(0)).unwrap_or(0);
        let free_bytes =
            stats.available_nodes(map, policy).into_iter().map(|it| (it, free_on(it))).collect();
        Self { stats, map, policy, group_bytes, free_bytes }
    }

    /// Returns the next step in moving the replica of `group` off node `from`, without reducing its spread over zones.
    pub(super) fn next_step(&self, group: &GroupInfo, from: NodeId) -> Option<(String, Action)> {
        let Self { stats, map, policy, .. } = *self;
        let bytes = self.group_bytes.get(&group.id).copied().unwrap_or(0);
        let mut targets: Vec<_> = self.free_bytes.keys().copied().collect();
        targets.retain(|&to| policy.swap_keeps_zones(&group.members, from, to));
        let free_on = |node: NodeId| self.free_bytes[&node];
        let to = targets.iter().copied().max_by_key(|&node| free_on(node))?;
        let target_members = with_member_replaced(&group.members, from, to);
        if bytes <= free_on(to) {
            let action =
                Action::Place { groups: vec![(group.id, target_members)], lost_nodes: Vec::new() };
            return Some((format!("put {} on {to}", group.id), action));
        }
        // Each destination gets a share proportional to its free memory, so none ends up much fuller than the others.
        let all: u128 = targets.iter().map(|&node| u128::from(free_on(node))).sum();
        if all < bytes.into() {
            return None;
        }
        let wanted = u128::from(bytes) * u128::from(free_on(to)) / all;
        let split = GroupSplit { stats, map, policy, group: group.id, target_members };
        let selection = split.select_slots(u64::try_from(wanted).ok()?, &[]);
        (1..=free_on(to)).contains(&selection.bytes).then(|| split.next_step(selection))?
    }
}

/// Whether automatic moves would get every replica off the draining nodes, assuming constant data sizes.
pub(super) fn would_finish_drain(stats: &CapacityStats, draft: &MapDraft) -> bool {
    let mut draft = draft.clone();
    draft.policy.is_paused = false;
    for _ in 0..DRAIN_LOOKAHEAD_STEPS {
        let remaining = replicas_on_draining_nodes(stats, &draft.map);
        let Some(&(group, from)) = remaining.first() else { return true };
        let next = EvacuationPlanner::new(stats, &draft.map, &draft.policy).next_step(group, from);
        let Some((reason, action)) = next else { return false };
        let step = PlacementStep { epoch: draft.map.epoch, reason, action };
        if draft.apply(&Command::Take(step)).is_err() {
            return false;
        }
    }
    false
}

fn bytes_by_node(map: &ShardMap, sizes: &VecMap<GroupId, u64>) -> VecMap<NodeId, u64> {
    let mut held = VecMap::new();
    for group in meta_and_data_groups(map) {
        for &node in &group.members {
            *held.entry(node).or_default() += sizes.get(&group.id).copied().unwrap_or(0);
        }
    }
    held
}

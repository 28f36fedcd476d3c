//! Which of a node's replicas decide whether it is ready.
//!
//! No client needs a group without slots, so such a group may lack a leader. Otherwise the loss of
//! two empty spares would take every node out of service.

use sunstar_base::{GroupId, NodeId, SLOT_COUNT};
use sunstar_placement::{META, ShardMap};

use super::GroupStatus;
use crate::planted::{PlantedBug, is_planted};

/// Filters a node's `replicas` down to those that affect readiness, dropping leaderless ones that no client needs.
///
/// `is_up` returns whether a node is reachable or is this node.
pub fn readiness_replicas<'a>(
    map: &ShardMap,
    mut replicas: Vec<&'a GroupStatus>,
    is_up: &dyn Fn(NodeId) -> bool,
) -> Vec<&'a GroupStatus> {
    let all_have_leaders = replicas.iter().all(|it| it.leader.is_some());
    if all_have_leaders || is_planted(PlantedBug::IdleGroupBlocksReadiness) {
        return replicas;
    }
    let owners = map.owning_groups();
    let is_owner = |group: GroupId| owners.binary_search(&group).is_ok();
    let reaches_keys = owners.iter().filter_map(|&group| map.group(group)).any(|info| {
        2 * info.members.iter().filter(|&&node| is_up(node)).count() > info.members.len()
    });
    // If no slot-owning group has a reachable majority, let all replicas decide readiness. A spare node hosts only
    // groups without slots, so ignoring those would hide that it is partitioned.
    if !reaches_keys {
        return replicas;
    }
    let is_settled =
        |it: &&&GroupStatus| is_owner(it.group) && it.epoch >= map.epoch && it.leaving == 0;
    let arrived: u32 = replicas.iter().filter(is_settled).map(|it| it.slots).sum();
    // A restarted replica without a leader is stuck at its snapshot, and may list slots that moved away long ago.
    let is_source = |it: &&&GroupStatus| {
        arrived < SLOT_COUNT.into() && it.catching_up == 0 && (it.slots > 0 || it.leaving > 0)
    };
    let sources: Vec<GroupId> = replicas.iter().filter(is_source).map(|it| it.group).collect();
    replicas.retain(|it| {
        let group = it.group.base();
        it.leader.is_some() || group == META || is_owner(group) || sources.contains(&group)
    });
    replicas
}

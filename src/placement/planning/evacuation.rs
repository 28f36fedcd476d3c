//! Takes a replica off a node that is drained or dead, where the other nodes have room for it only together.
//!
//! Slots leave the group until the rest fits on one node, and only then does that node become a member. So the map names a
//! drained node for a while, and each step follows from the map.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sunstar_base::{GroupId, NodeId};

use super::check::groups;
use super::room::Facts;
use super::split::{Split, replaced};
use crate::draft::Draft;
use crate::{Action, Command, GroupInfo, Policy, ShardMap, Step};

/// The most steps that a drain may be foreseen to take.
const STEPS_MAX: usize = 256;

/// The replicas of drained nodes that the map still names, the largest first.
pub(super) fn left<'a>(facts: &Facts, map: &'a ShardMap) -> Vec<(&'a GroupInfo, NodeId)> {
    let drained = |group: &'a GroupInfo| {
        group.members.iter().filter(|it| map.draining.contains(it)).map(move |&node| (group, node))
    };
    let mut left: Vec<_> = groups(map).flat_map(drained).collect();
    if left.len() > 1 {
        let sizes = facts.weights.by_group(map);
        left.sort_by_key(|(group, _)| Reverse(sizes.get(&group.id).copied()));
    }
    left
}

/// The next step that takes the replica of `group` off `from`, without leaving the group less spread over zones.
pub(super) fn step(
    facts: &Facts,
    (map, policy): (&ShardMap, &Policy),
    group: &GroupInfo,
    from: NodeId,
) -> Option<(String, Action)> {
    let sizes = facts.weights.by_group(map);
    let (held, bytes) = (held(map, &sizes), sizes.get(&group.id).copied().unwrap_or(0));
    let mut takers = facts.takers(map, policy);
    takers.retain(|&to| policy.may_replace(&group.members, from, to));
    let room = |node: NodeId| facts.room(node, held.get(&node).copied().unwrap_or(0)).unwrap_or(0);
    let to = takers.iter().copied().max_by_key(|&node| room(node))?;
    let members = replaced(&group.members, from, to);
    if bytes <= room(to) {
        let action = Action::Place { groups: vec![(group.id, members)], lost: Vec::new() };
        return Some((format!("put {} on {to}", group.id), action));
    }
    // Each taker gets a part by its room, so none ends up much fuller than the others.
    let all: u128 = takers.iter().map(|&node| u128::from(room(node))).sum();
    let wanted = (u128::from(bytes) * u128::from(room(to))).checked_div(all)?;
    let split = Split { facts, map, policy, group: group.id, members };
    let portion = split.portion(u64::try_from(wanted).ok()?, &[]);
    (all >= bytes.into() && (1..=room(to)).contains(&portion.bytes)).then(|| split.step(portion))?
}

/// Whether these steps would empty all drained nodes, if no size changed.
pub(super) fn would_end(facts: &Facts, draft: &Draft) -> bool {
    let mut draft = draft.clone();
    draft.policy.is_paused = false;
    for _ in 0..STEPS_MAX {
        let Some(&(group, from)) = left(facts, &draft.map).first() else { return true };
        let Some((why, action)) = step(facts, (&draft.map, &draft.policy), group, from) else {
            return false;
        };
        if draft.apply(&Command::Take(Step { epoch: draft.map.epoch, why, action })).is_err() {
            return false;
        }
    }
    false
}

fn held(map: &ShardMap, sizes: &BTreeMap<GroupId, u64>) -> BTreeMap<NodeId, u64> {
    let mut held = BTreeMap::new();
    for group in groups(map) {
        for &node in &group.members {
            *held.entry(node).or_default() += sizes.get(&group.id).copied().unwrap_or(0);
        }
    }
    held
}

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

/// The sizes of the groups and the room on the nodes under one map. They take a pass over all slots and groups, so the
/// replicas of a node share them.
pub(super) struct Evacuation<'a> {
    facts: &'a Facts,
    map: &'a ShardMap,
    policy: &'a Policy,
    sizes: BTreeMap<GroupId, u64>,
    /// The nodes that may be given a replica, each with its room.
    rooms: BTreeMap<NodeId, u64>,
}

impl<'a> Evacuation<'a> {
    pub(super) fn new(facts: &'a Facts, map: &'a ShardMap, policy: &'a Policy) -> Self {
        let sizes = facts.weights.by_group(map);
        let held = held(map, &sizes);
        let room = |node| facts.room(node, held.get(&node).copied().unwrap_or(0)).unwrap_or(0);
        let rooms = facts.takers(map, policy).into_iter().map(|it| (it, room(it))).collect();
        Self { facts, map, policy, sizes, rooms }
    }

    /// The next step that takes the replica of `group` off `from`, without leaving the group less spread over zones.
    pub(super) fn step(&self, group: &GroupInfo, from: NodeId) -> Option<(String, Action)> {
        let Self { facts, map, policy, .. } = *self;
        let bytes = self.sizes.get(&group.id).copied().unwrap_or(0);
        let mut takers: Vec<_> = self.rooms.keys().copied().collect();
        takers.retain(|&to| policy.may_replace(&group.members, from, to));
        let room = |node: NodeId| self.rooms[&node];
        let to = takers.iter().copied().max_by_key(|&node| room(node))?;
        let members = replaced(&group.members, from, to);
        if bytes <= room(to) {
            let action = Action::Place { groups: vec![(group.id, members)], lost: Vec::new() };
            return Some((format!("put {} on {to}", group.id), action));
        }
        // Each taker gets a part by its room, so none ends up much fuller than the others.
        let all: u128 = takers.iter().map(|&node| u128::from(room(node))).sum();
        if all < bytes.into() {
            return None;
        }
        let wanted = u128::from(bytes) * u128::from(room(to)) / all;
        let split = Split { facts, map, policy, group: group.id, members };
        let portion = split.portion(u64::try_from(wanted).ok()?, &[]);
        (1..=room(to)).contains(&portion.bytes).then(|| split.step(portion))?
    }
}

/// Whether these steps would empty all drained nodes, if no size changed.
pub(super) fn would_end(facts: &Facts, draft: &Draft) -> bool {
    let mut draft = draft.clone();
    draft.policy.is_paused = false;
    for _ in 0..STEPS_MAX {
        let Some(&(group, from)) = left(facts, &draft.map).first() else { return true };
        let Some((why, action)) =
            Evacuation::new(facts, &draft.map, &draft.policy).step(group, from)
        else {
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

//! Replaces groups without slots that have lost their majority.
//!
//! Such a group cannot change its members, and forcing a quorum would fork it if the lost members returned. It holds no
//! keys, so the map forgets it instead, and a node that returns deletes its replica. The commands are an operator's `Join`,
//! `Leave` and `Forget`, each amended so that no slot and no other replica moves. Any prefix of them leaves a sound map.

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::{GroupId, Incarnation, NodeId, WallTime};

use super::{Command, MapAmendment, Master, Policy, ShardMap};

impl Master {
    /// Returns the commands that replace the `quorumless` groups, to be logged in a row. A group that is leaving gets
    /// no successor.
    ///
    /// The caller must know that these groups hold no slots. `up`: the nodes that are up, ascending, with their incarnations.
    /// There are no commands if one of the groups owns slots, or too few nodes are up for a new group.
    pub fn replacement_commands(
        &self,
        quorumless: &[GroupId],
        up: &[(NodeId, Incarnation)],
    ) -> Vec<Command> {
        let (map, policy) = (self.map(), self.policy());
        let mut targets = policy.eligible_nodes(map);
        let replicas = targets.len().min(policy.replicas.into());
        targets.retain(|node| up.iter().any(|it| it.0 == *node) && !policy.away.contains(node));
        if targets.len() < replicas || map.owning_groups().iter().any(|it| quorumless.contains(it))
        {
            return Vec::new();
        }
        let mut by_lanes = VecMap::<u16, u32>::new();
        for &group in quorumless.iter().filter(|it| !map.leaving.contains(it)) {
            let lanes = map.lanes_of(group).take(replicas).map(|_| 1).sum();
            *by_lanes.entry(lanes).or_default() += 1;
        }
        let join = |(lanes, groups)| Command::Join { groups, lanes, incarnations: up.to_vec() };
        let plain = by_lanes.into_iter().map(join);
        let plain = plain.chain([Command::Leave { groups: quorumless.to_vec() }]);
        let plain = plain.chain(quorumless.iter().map(|&group| Command::Forget(group)));
        let mut master = self.clone();
        plain.filter_map(|command| master.apply_without_moving_data(command, &targets)).collect()
    }

    /// Applies the command `plain` without its usual rebalancing: no slot or replica moves, and new groups go on the
    /// nodes `targets`. Returns the command as modified, or `None` if it is rejected.
    fn apply_without_moving_data(&mut self, plain: Command, targets: &[NodeId]) -> Option<Command> {
        let (before, mut draft) = (self.map(), self.working_copy());
        draft.apply(&plain).ok()?;
        let mut wanted = draft.map.clone();
        wanted.slot_owners_mut().copy_from_slice(before.owners());
        (wanted.layout, wanted.meta) = (before.layout, before.meta.clone());
        for at in 0..wanted.groups.len() {
            match before.group(wanted.groups[at].id) {
                Some(known) => wanted.groups[at].clone_from(known),
                None => place_new_group(&mut wanted, at, self.policy(), targets)?,
            }
        }
        let command = plain.with_amendment(MapAmendment::from_diff(&draft.map, &wanted));
        self.apply(&command, WallTime(0)).ok().map(|_| command)
    }
}

/// Picks members for `map.groups[at]` from `targets`: in different zones, then the nodes with the fewest groups so far.
fn place_new_group(
    map: &mut ShardMap,
    at: usize,
    policy: &Policy,
    targets: &[NodeId],
) -> Option<()> {
    let (earlier, mut members) = (&map.groups[..at], Vec::new());
    let held = |node| earlier.iter().filter(|it| it.members.contains(&node)).count();
    while members.len() < map.groups[at].members.len() {
        let free = targets.iter().copied().filter(|node| !members.contains(node));
        let best = free.min_by_key(|&node| (policy.in_zone(&members, node, node), held(node)))?;
        members.push(best);
    }
    members.cold_sort();
    let led = |node: &NodeId| earlier.iter().filter(|it| it.preferred_leader == *node).count();
    let leader = policy.electable_members(&members).into_iter().min_by_key(led)?;
    (map.groups[at].members, map.groups[at].preferred_leader) = (members, leader);
    Some(())
}

#[cfg(test)]
mod tests {
    use sunstar_base::Slot;

    use super::*;
    use crate::layout_owners::tests::node_info;

    #[test]
    fn group_replacement_moves_nothing_and_is_resumable() {
        let map =
            ShardMap::initial((1..=5).map(node_info).collect(), 5).unwrap().with_lanes(2).unwrap();
        let mut first = Master::new(map);
        let gather = Command::Move { slots: Slot::all().collect(), to: GroupId(1) };
        first.apply(&gather, WallTime(0)).unwrap();
        let (up, quorumless) =
            ([1, 2, 3].map(|id| (NodeId(id), Incarnation(id))), [2, 4].map(GroupId));
        assert_eq!(first.replacement_commands(&[GroupId(1)], &up), [], "it owns slots");
        assert_eq!(first.replacement_commands(&quorumless, &up[..2]), [], "too few nodes are up");
        for done in 0..=4 {
            let mut master = first.clone();
            for count in [done, usize::MAX] {
                let mut left = quorumless.to_vec();
                left.retain(|&group| master.map().group(group).is_some());
                for command in master.replacement_commands(&left, &up).iter().take(count) {
                    master.apply(command, WallTime(0)).unwrap();
                    assert!(master.map().handovers().eq(first.map().handovers()));
                }
            }
            let map = master.map();
            assert_eq!(map.groups.len(), if done == 1 { 7 } else { 5 });
            assert_eq!(map.lanes.len(), map.groups.len());
            for info in map.all_groups() {
                assert!(!quorumless.contains(&info.id.base()));
                match first.map().group(info.id) {
                    Some(known) => assert_eq!(info, known),
                    None => assert_eq!(info.incarnations, up),
                }
            }
        }
    }
}

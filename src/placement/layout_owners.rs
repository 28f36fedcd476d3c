//! Chooses the groups that own slots in each [`Layout`], using only the map.
//!
//! From cluster version 6 on, the leader puts all slots in one group if they fit (`planning::admission`).

use std::cmp::Reverse;

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::{GroupId, NodeId, SLOT_COUNT};

use super::{DEFAULT_REPLICAS, GroupInfo, Layout, ShardMap};

/// How unevenly a few groups may spread slots over the nodes, where 100 is as evenly as using all groups would.
const IMBALANCE_PERCENT_MAX: usize = 110;

impl Layout {
    /// Returns the groups, ascending, that would own slots under this layout, or `None` if `map` cannot switch to it.
    ///
    /// An automatic switch is refused if it moves no slot, or if an operator has chosen a layout in the meantime.
    pub fn resulting_slot_owners(self, map: &ShardMap) -> Option<Vec<GroupId>> {
        let all = || map.active_groups().map(|group| group.id).collect();
        let owners = match self {
            Self::Gathered | Self::Pinned => return Some(fewest_groups_for_even_load(map, &[])),
            Self::Spread => return Some(all()),
            Self::New if map.slots_have_initial_owners() => fewest_groups_for_even_load(map, &[]),
            // Keep slots that were balanced by memory use: `Layout::Widened` would redistribute them by count.
            Self::Widened if map.layout == Self::Balanced => return None,
            Self::Widened if map.layout.is_automatic() => {
                fewest_groups_for_even_load(map, &map.owning_groups())
            }
            Self::Outgrown { .. } if map.layout.is_automatic() => all(),
            _ => return None,
        };
        (owners != map.owning_groups()).then_some(owners)
    }
}

/// Chooses the groups that will own slots, sorted: `kept`, plus as few others as spread the data evenly over nodes.
///
/// Repeatedly adds the group whose nodes have the fewest chosen replicas so far. No replica is moved.
fn fewest_groups_for_even_load(map: &ShardMap, kept: &[GroupId]) -> Vec<GroupId> {
    let (all, counts) = (GroupsWithNodeCounts::from_groups(map.active_groups()), map.slot_counts());
    let (chosen, mut others): (Vec<_>, Vec<_>) =
        map.active_groups().partition(|it| kept.contains(&it.id));
    let mut coverage = GroupsWithNodeCounts::from_groups(chosen);
    while !coverage.is_as_even_as(&all) {
        let cost = |group: &GroupInfo| {
            let missing_replicas = DEFAULT_REPLICAS.saturating_sub(group.members.len());
            let held: usize =
                group.members.iter().filter_map(|node| coverage.replica_counts.get(node)).sum();
            // Prefer a group that owns over half of the slots, then one that owns any, so that fewer slots have to move.
            let halves = counts.get(&group.id).map(|count| count.div_ceil(SLOT_COUNT / 2));
            let led = coverage.leader_counts.get(&group.preferred_leader).copied();
            (missing_replicas, held, Reverse(halves), led, group.id)
        };
        let best = (0..others.len()).min_by_key(|&at| cost(others[at]));
        coverage.add(others.swap_remove(best.expect("all groups are as even as themselves")));
    }
    coverage.groups.cold_sort();
    coverage.groups
}

/// A set of groups, with each node's number of replicas and leaders among them.
#[derive(Default)]
struct GroupsWithNodeCounts {
    groups: Vec<GroupId>,
    replica_counts: VecMap<NodeId, usize>,
    leader_counts: VecMap<NodeId, usize>,
}

impl GroupsWithNodeCounts {
    fn from_groups<'a>(groups: impl IntoIterator<Item = &'a GroupInfo>) -> Self {
        let mut coverage = Self::default();
        for group in groups {
            coverage.add(group);
        }
        coverage
    }

    fn add(&mut self, group: &GroupInfo) {
        self.groups.push(group.id);
        *self.leader_counts.entry(group.preferred_leader).or_default() += 1;
        for &node in &group.members {
            *self.replica_counts.entry(node).or_default() += 1;
        }
    }

    /// The shares of the slots on the emptiest and the fullest node that has any, in millionths.
    fn min_max_node_slot_share(&self) -> Option<[usize; 2]> {
        let counts = [self.replica_counts.values().min()?, self.replica_counts.values().max()?];
        Some(counts.map(|count| count * 1_000_000 / self.groups.len()))
    }

    fn is_as_even_as(&self, other: &Self) -> bool {
        let is_near = |less, more| more * 100 <= less * IMBALANCE_PERCENT_MAX;
        self.replica_counts.len() == other.replica_counts.len()
            && self.min_max_node_slot_share().zip(other.min_max_node_slot_share()).is_some_and(
                |([least, most], [floor, ceiling])| is_near(least, floor) && is_near(ceiling, most),
            )
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use sunstar_base::{Slot, WallTime};

    use super::*;
    use crate::{Command, Master, NodeInfo, Refusal};

    const CPU_SATURATED_LAYOUT: Layout =
        Layout::Outgrown { busy_percent: 99, throughput_percent: 400 };

    pub(crate) fn node_info(id: u64) -> NodeInfo {
        let (client_address, peer_address) = (format!("n{id}:1"), format!("n{id}:2"));
        NodeInfo { id: NodeId(id), client_address, peer_address }
    }

    pub(crate) fn gathered_master(nodes: u32, cores: u32) -> Master {
        let map = ShardMap::initial((1..=nodes.into()).map(node_info).collect(), nodes * cores);
        let mut master = Master::new(map.unwrap());
        apply_layout(&mut master, Layout::New).unwrap();
        master
    }

    /// Redistributes the slots according to `layout`, and returns how many groups then own slots.
    fn apply_layout(master: &mut Master, layout: Layout) -> Result<usize, Refusal> {
        master.apply(&Command::Arrange(layout), WallTime(0))?;
        Ok(master.map().owning_groups().len())
    }

    #[test]
    fn a_new_cluster_puts_its_slots_in_the_fewest_groups_that_load_nodes_evenly() {
        for (nodes, owners) in [(1, 1), (2, 1), (3, 1), (4, 4), (5, 5), (6, 2), (9, 3)] {
            let mut master = gathered_master(nodes, 4);
            assert_eq!(master.map().owning_groups().len(), owners, "{nodes} nodes");
            assert_eq!(apply_layout(&mut master, Layout::Widened), Err(Refusal::NoChange));
        }
    }

    #[test]
    fn a_fourth_node_gets_its_share_and_a_third_changes_nothing() {
        let mut master = gathered_master(2, 6);
        for (id, owners) in [(3, Err(Refusal::NoChange)), (4, Ok(4))] {
            master.apply(&Command::AddNode(node_info(id)), WallTime(0)).unwrap();
            assert_eq!(apply_layout(&mut master, Layout::Widened), owners);
        }
        assert_eq!(apply_layout(&mut master, CPU_SATURATED_LAYOUT), Ok(12));
        let layouts = [1, 2, 4, 5, 6].map(|epoch| master.map_at(epoch).unwrap().layout);
        let wanted =
            [Layout::Manual, Layout::New, Layout::New, Layout::Widened, CPU_SATURATED_LAYOUT];
        assert_eq!(layouts, wanted);
    }

    #[test]
    fn the_cluster_never_overrides_an_operator() {
        let moved = Command::Move { slots: vec![Slot::default()], to: GroupId(2) };
        for command in [moved, Command::Arrange(Layout::Pinned), Command::Arrange(Layout::Spread)] {
            let mut master = gathered_master(3, 2);
            master.apply(&command, WallTime(0)).unwrap();
            for step in [Layout::New, Layout::Widened, CPU_SATURATED_LAYOUT] {
                assert_eq!(apply_layout(&mut master, step), Err(Refusal::NoChange), "{command:?}");
            }
            assert_eq!(apply_layout(&mut master, Layout::Gathered), Ok(1));
            assert_eq!(apply_layout(&mut master, Layout::Gathered), Err(Refusal::NoChange));
            assert_eq!(apply_layout(&mut master, CPU_SATURATED_LAYOUT), Ok(6));
        }
    }

    #[test]
    fn slots_gather_in_the_group_that_owns_the_most() {
        let mut master = gathered_master(3, 1);
        let moved = Command::Move { slots: Slot::all().skip(9).collect(), to: GroupId(3) };
        master.apply(&moved, WallTime(0)).unwrap();
        apply_layout(&mut master, Layout::Pinned).unwrap();
        assert_eq!(master.map().owning_groups(), [GroupId(3)]);
    }
}

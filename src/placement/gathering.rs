//! Which groups own the slots in each [`Layout`], as far as the map alone can say.
//!
//! From cluster version 6 on the leader gathers them in one group if that has room (`planning::admission`).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sunstar_base::{GroupId, NodeId, SLOT_COUNT};

use super::{GroupInfo, Layout, REPLICAS, ShardMap};

/// Nodes are filled evenly if the emptiest and the fullest are within this ratio of what they would be with slots in all groups.
const EVEN_PERCENT: usize = 110;

impl Layout {
    /// The groups that own slots once `map` has changed to this layout, ascending; nothing if it cannot.
    ///
    /// The cluster's own steps must move a slot, and yield to an operator's command that has reached the log first.
    pub fn owners_after(self, map: &ShardMap) -> Option<Vec<GroupId>> {
        let all = || map.staying().map(|group| group.id).collect();
        let owners = match self {
            Self::Gathered | Self::Pinned => return Some(fewest_owners(map, &[])),
            Self::Spread => return Some(all()),
            Self::New if map.is_untouched() => fewest_owners(map, &[]),
            // It goes by the number of slots, and would undo what their bytes have called for.
            Self::Widened if map.layout == Self::Balanced => return None,
            Self::Widened if map.layout.is_automatic() => fewest_owners(map, &map.owning_groups()),
            Self::Outgrown { .. } if map.layout.is_automatic() => all(),
            _ => return None,
        };
        (owners != map.owning_groups()).then_some(owners)
    }
}

/// `kept`, and as few other groups as fill the nodes evenly; ascending.
///
/// Greedily takes the group whose members hold least so far. No replica moves for this.
fn fewest_owners(map: &ShardMap, kept: &[GroupId]) -> Vec<GroupId> {
    let (all, counts) = (Cover::of(map.staying()), map.slot_counts());
    let (chosen, mut others): (Vec<_>, Vec<_>) =
        map.staying().partition(|it| kept.contains(&it.id));
    let mut cover = Cover::of(chosen);
    while !cover.is_as_even_as(&all) {
        let cost = |group: &GroupInfo| {
            let missing_replicas = REPLICAS.saturating_sub(group.members.len());
            let held: usize = group.members.iter().filter_map(|node| cover.held.get(node)).sum();
            // Most slots, some or none: less has to move to a group that has more.
            let halves = counts.get(&group.id).map(|count| count.div_ceil(SLOT_COUNT / 2));
            let led = cover.led.get(&group.preferred_leader).copied();
            (missing_replicas, held, Reverse(halves), led, group.id)
        };
        let best = (0..others.len()).min_by_key(|&at| cost(others[at]));
        cover.add(others.swap_remove(best.expect("all groups are as even as themselves")));
    }
    cover.groups.sort_unstable();
    cover.groups
}

/// Some groups, and how many of them each node holds and leads.
#[derive(Default)]
struct Cover {
    groups: Vec<GroupId>,
    held: BTreeMap<NodeId, usize>,
    led: BTreeMap<NodeId, usize>,
}

impl Cover {
    fn of<'a>(groups: impl IntoIterator<Item = &'a GroupInfo>) -> Self {
        let mut cover = Self::default();
        for group in groups {
            cover.add(group);
        }
        cover
    }

    fn add(&mut self, group: &GroupInfo) {
        self.groups.push(group.id);
        *self.led.entry(group.preferred_leader).or_default() += 1;
        for &node in &group.members {
            *self.held.entry(node).or_default() += 1;
        }
    }

    /// The shares of the slots on the emptiest and the fullest node that has any, in millionths.
    fn extremes(&self) -> Option<[usize; 2]> {
        let counts = [self.held.values().min()?, self.held.values().max()?];
        Some(counts.map(|count| count * 1_000_000 / self.groups.len()))
    }

    fn is_as_even_as(&self, other: &Self) -> bool {
        let is_near = |less, more| more * 100 <= less * EVEN_PERCENT;
        self.held.len() == other.held.len()
            && self.extremes().zip(other.extremes()).is_some_and(
                |([least, most], [floor, ceiling])| is_near(least, floor) && is_near(ceiling, most),
            )
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use sunstar_base::{Slot, WallTime};

    use super::*;
    use crate::{Command, Master, NodeInfo, Refusal};

    const OUTGROWN: Layout = Layout::Outgrown { busy_percent: 99, throughput_percent: 400 };

    pub(crate) fn node(id: u64) -> NodeInfo {
        NodeInfo {
            id: NodeId(id),
            client_address: format!("n{id}:1"),
            peer_address: format!("n{id}:2"),
        }
    }

    pub(crate) fn gathered(nodes: u32, cores: u32) -> Master {
        let map = ShardMap::initial((1..=nodes.into()).map(node).collect(), nodes * cores);
        let mut master = Master::new(map.unwrap());
        arrange(&mut master, Layout::New).unwrap();
        master
    }

    /// Returns how many groups own slots then.
    fn arrange(master: &mut Master, layout: Layout) -> Result<usize, Refusal> {
        master.apply(&Command::Arrange(layout), WallTime(0))?;
        Ok(master.latest().owning_groups().len())
    }

    #[test]
    fn a_new_cluster_uses_as_few_groups_as_fill_its_nodes() {
        for (nodes, owners) in [(1, 1), (2, 1), (3, 1), (4, 4), (5, 5), (6, 2), (9, 3)] {
            let mut master = gathered(nodes, 4);
            assert_eq!(master.latest().owning_groups().len(), owners, "{nodes} nodes");
            assert_eq!(arrange(&mut master, Layout::Widened), Err(Refusal::NoChange));
        }
    }

    #[test]
    fn a_fourth_node_gets_its_share_and_a_third_changes_nothing() {
        let mut master = gathered(2, 6);
        for (id, owners) in [(3, Err(Refusal::NoChange)), (4, Ok(4))] {
            master.apply(&Command::AddNode(node(id)), WallTime(0)).unwrap();
            assert_eq!(arrange(&mut master, Layout::Widened), owners);
        }
        assert_eq!(arrange(&mut master, OUTGROWN), Ok(12));
        let layouts = [1, 2, 4, 5, 6].map(|epoch| master.query(epoch).unwrap().layout);
        assert_eq!(layouts, [Layout::Manual, Layout::New, Layout::New, Layout::Widened, OUTGROWN]);
    }

    #[test]
    fn the_cluster_never_overrides_an_operator() {
        let moved = Command::Move { slots: vec![Slot::default()], to: GroupId(2) };
        for command in [moved, Command::Arrange(Layout::Pinned), Command::Arrange(Layout::Spread)] {
            let mut master = gathered(3, 2);
            master.apply(&command, WallTime(0)).unwrap();
            for step in [Layout::New, Layout::Widened, OUTGROWN] {
                assert_eq!(arrange(&mut master, step), Err(Refusal::NoChange), "{command:?}");
            }
            assert_eq!(arrange(&mut master, Layout::Gathered), Ok(1));
            assert_eq!(arrange(&mut master, Layout::Gathered), Err(Refusal::NoChange));
            assert_eq!(arrange(&mut master, OUTGROWN), Ok(6));
        }
    }

    #[test]
    fn slots_gather_where_most_of_them_are() {
        let mut master = gathered(3, 1);
        let moved = Command::Move { slots: Slot::all().skip(9).collect(), to: GroupId(3) };
        master.apply(&moved, WallTime(0)).unwrap();
        arrange(&mut master, Layout::Pinned).unwrap();
        assert_eq!(master.latest().owning_groups(), [GroupId(3)]);
    }
}

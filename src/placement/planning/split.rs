//! Gives some of a group's slots to a group that has the same members but for one. So only two nodes gain or lose.

use sunstar_base::{GroupId, NodeId};

use super::room::Facts;
use super::words::{mebibytes, named};
use crate::{Action, FIRST_EPOCH, GROUPS_MAX, GroupInfo, Layout, Policy, ShardMap};

/// No group is added to a cluster that has so many for each node, besides those that it began with.
const ADDED_PER_NODE: usize = 8;

/// A group that is to be split.
pub(super) struct Split<'a> {
    pub(super) facts: &'a Facts,
    pub(super) map: &'a ShardMap,
    pub(super) policy: &'a Policy,
    pub(super) group: GroupId,
    /// The members of the group that is to take the slots, ascending.
    pub(super) members: Vec<NodeId>,
}

/// Runs of slots, and their bytes.
pub(super) struct Portion {
    pub(super) runs: Vec<(u16, u16)>,
    pub(super) bytes: u64,
}

impl Split<'_> {
    /// The group that has the members already.
    pub(super) fn sibling(&self) -> Option<GroupId> {
        self.takers().find(|it| it.members == self.members).map(|it| it.id)
    }

    /// Slots with about `wanted` bytes, none of them `barred`. The last slots go first, so runs stay long.
    pub(super) fn portion(&self, wanted: u64, barred: &[(u16, u16)]) -> Portion {
        let mut portion = Portion { runs: Vec::new(), bytes: 0 };
        let own = self.map.ranges().into_iter().filter(|range| range.2 == self.group);
        for slot in own.rev().flat_map(|(first, last, _)| (first..=last).rev()) {
            let bytes = self.facts.weights.of_run((slot, slot));
            let is_nearer = 2 * portion.bytes + bytes < 2 * wanted;
            if is_nearer && barred.iter().all(|&(first, last)| !(first..=last).contains(&slot)) {
                portion.bytes += bytes;
                match portion.runs.last_mut() {
                    Some((first, _)) if *first == slot + 1 => *first = slot,
                    _ => portion.runs.push((slot, slot)),
                }
                if portion.bytes >= wanted - wanted / 64 {
                    break;
                }
            }
        }
        portion
    }

    /// Moves the slots if there is a group to take them, and otherwise makes one: of an idle group if it can.
    pub(super) fn step(self, Portion { runs, bytes }: Portion) -> Option<(String, Action)> {
        let (map, from) = (self.map, self.group);
        if !may_shift(map, self.policy, from) {
            return None;
        }
        let share = format!("{} of {from}", mebibytes(bytes));
        if let Some(to) = self.sibling() {
            return Some((format!("give {share} to {to}"), Action::MoveSlots { from, to, runs }));
        }
        let (place, owners) =
            (format!("on {}, to take {share}", named(&self.members)), map.slot_counts());
        let is_idle = |it: &&GroupInfo| {
            !owners.contains_key(&it.id) && it.members.len() == self.members.len()
        };
        let idle = self.takers().find(is_idle).map(|it| it.id);
        if let Some(idle) = idle {
            let action = Action::Place { groups: vec![(idle, self.members)], lost: Vec::new() };
            return Some((format!("put the idle {idle} {place}"), action));
        }
        let added = map.groups.iter().filter(|it| it.born > FIRST_EPOCH).count();
        let has_room = map.groups.len() + map.lanes.len() < GROUPS_MAX;
        let action = Action::AddGroup { members: self.members, incarnations: Vec::new() };
        (has_room && added < ADDED_PER_NODE * map.nodes.len() && !map.has_lanes(from))
            .then(|| (format!("add a group {place}"), action))
    }

    /// The other groups that may be given slots of this one.
    pub(super) fn takers(&self) -> impl Iterator<Item = &GroupInfo> {
        let lanes = |group: GroupId| self.map.lanes_of(group).count();
        let is_alike =
            move |it: &&GroupInfo| it.id != self.group && lanes(it.id) == lanes(self.group);
        let working = self.map.groups.iter().filter(|it| !self.facts.stranded.contains(&it.id));
        working.filter(is_alike).filter(|it| may_shift(self.map, self.policy, it.id))
    }
}

/// Whether the cluster may change a group's slots. One with several leaders keeps those that an operator has given it.
pub(super) fn may_shift(map: &ShardMap, policy: &Policy, group: GroupId) -> bool {
    !policy.is_fixed(group)
        && !map.leaving.contains(&group)
        && map.layout != Layout::Pinned
        && (map.layout.is_automatic() || !map.has_lanes(group))
}

/// `members` with `to` in the place of `from`, ascending.
pub(super) fn replaced(members: &[NodeId], from: NodeId, to: NodeId) -> Vec<NodeId> {
    let mut members: Vec<_> =
        members.iter().copied().filter(|&it| it != from).chain([to]).collect();
    members.sort_unstable();
    members
}

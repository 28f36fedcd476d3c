//! Moves some of a group's slots to a group that differs in one member, so that only two nodes gain or lose data.

use sunstar_base::collections::ColdSort;
use sunstar_base::{GroupId, NodeId};

use super::capacity::CapacityStats;
use super::formatting::{format_mebibytes, join};
use crate::{Action, FIRST_EPOCH, GROUPS_MAX, GroupInfo, Layout, Policy, ShardMap};

/// Splitting may create groups until the cluster has this many per node, not counting its initial groups.
const ADDED_GROUPS_PER_NODE: usize = 8;

pub(super) struct GroupSplit<'a> {
    pub(super) stats: &'a CapacityStats,
    pub(super) map: &'a ShardMap,
    pub(super) policy: &'a Policy,
    pub(super) group: GroupId,
    /// The members of the destination group, ascending.
    pub(super) target_members: Vec<NodeId>,
}

/// The slot ranges chosen to move, with their total size.
pub(super) struct SlotSelection {
    pub(super) ranges: Vec<(u16, u16)>,
    pub(super) bytes: u64,
}

impl GroupSplit<'_> {
    /// Returns an existing group on the target nodes that may receive the slots being split off.
    pub(super) fn existing_destination_group(&self) -> Option<GroupId> {
        self.candidate_groups().find(|it| it.members == self.target_members).map(|it| it.id)
    }

    /// Picks slots that total about `wanted` bytes, except `excluded` ones. Goes downwards, so ranges stay contiguous.
    pub(super) fn select_slots(&self, wanted: u64, excluded: &[(u16, u16)]) -> SlotSelection {
        let mut selection = SlotSelection { ranges: Vec::new(), bytes: 0 };
        let own = self.map.ranges().into_iter().filter(|range| range.2 == self.group);
        for slot in own.rev().flat_map(|(first, last, _)| (first..=last).rev()) {
            let bytes = self.stats.sizes.range_bytes(slot..=slot);
            let is_nearer = 2 * selection.bytes + bytes < 2 * wanted;
            if is_nearer && excluded.iter().all(|&(first, last)| !(first..=last).contains(&slot)) {
                selection.bytes += bytes;
                match selection.ranges.last_mut() {
                    Some((first, _)) if *first == slot + 1 => *first = slot,
                    _ => selection.ranges.push((slot, slot)),
                }
                if selection.bytes >= wanted - wanted / 64 {
                    break;
                }
            }
        }
        selection
    }

    /// Returns the next shard map change: moving the slots or, if no group can take them yet, setting one up for them.
    pub(super) fn next_step(
        self,
        SlotSelection { ranges, bytes }: SlotSelection,
    ) -> Option<(String, Action)> {
        let (map, from) = (self.map, self.group);
        if !may_move_slots(map, self.policy, from) {
            return None;
        }
        let share = format!("{} of {from}", format_mebibytes(bytes));
        if let Some(to) = self.existing_destination_group() {
            return Some((format!("give {share} to {to}"), Action::MoveSlots { from, to, ranges }));
        }
        let (place, owners) =
            (format!("on {}, to take {share}", join(&self.target_members)), map.slot_counts());
        let is_idle = |it: &&GroupInfo| {
            !owners.contains_key(&it.id) && it.members.len() == self.target_members.len()
        };
        let idle = self.candidate_groups().find(is_idle).map(|it| it.id);
        if let Some(idle) = idle {
            let action =
                Action::Place { groups: vec![(idle, self.target_members)], lost_nodes: Vec::new() };
            return Some((format!("put the idle {idle} {place}"), action));
        }
        let added = map.groups.iter().filter(|it| it.born > FIRST_EPOCH).count();
        let has_room = map.groups.len() + map.lanes.len() < GROUPS_MAX;
        let action = Action::AddGroup { members: self.target_members, incarnations: Vec::new() };
        (has_room && added < ADDED_GROUPS_PER_NODE * map.nodes.len() && !map.is_multi_leader(from))
            .then(|| (format!("add a group {place}"), action))
    }

    /// Returns the groups that may receive slots from the group being split.
    pub(super) fn candidate_groups(&self) -> impl Iterator<Item = &GroupInfo> {
        let lanes = |group: GroupId| self.map.lanes_of(group).count();
        let is_alike =
            move |it: &&GroupInfo| it.id != self.group && lanes(it.id) == lanes(self.group);
        let working =
            self.map.groups.iter().filter(|it| !self.stats.quorumless_groups.contains(&it.id));
        working.filter(is_alike).filter(|it| may_move_slots(self.map, self.policy, it.id))
    }
}

/// Whether a group's slots may change automatically. A multi-leader group keeps the slots that an operator gave it.
pub(super) fn may_move_slots(map: &ShardMap, policy: &Policy, group: GroupId) -> bool {
    !policy.is_balancing_exempt(group)
        && !map.leaving.contains(&group)
        && map.layout != Layout::Pinned
        && (map.layout.is_automatic() || !map.is_multi_leader(group))
}

/// Returns `members` with `from` replaced by `to`, ascending.
pub(super) fn with_member_replaced(members: &[NodeId], from: NodeId, to: NodeId) -> Vec<NodeId> {
    let mut members: Vec<_> =
        members.iter().copied().filter(|&it| it != from).chain([to]).collect();
    members.cold_sort();
    members
}

//! Overrides of the default placement, which the shard master's leader logs along with a shard map command.
//!
//! All replicas must compute the same map, so the default only evens out counts. The leader also knows data sizes and
//! which nodes are up. It logs the result of its better choice, so its algorithm can change in any release.

use sunstar_base::{GroupId, Incarnation, NodeId};

use super::ranges::owner_ranges;
use super::{Layout, ShardMap, SlotRange};

/// Overrides of the default placement that a command would produce, logged with it. Requires cluster version 6.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapAmendment {
    /// The groups whose members or leader change, ascending. A group with the next free ID is added.
    pub changed_groups: Vec<AmendedGroup>,
    /// The slot ranges that move, each with its new owning group.
    pub moved_slots: Vec<SlotRange>,
    /// How slots are distributed over groups once these corrections to the shard map are applied.
    pub layout: Layout,
    /// The nodes' data directory IDs, recorded for the members of new groups; see [`Command::Join`](super::Command::Join).
    pub incarnations: Vec<(NodeId, Incarnation)>,
}

/// The new members and preferred leader of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AmendedGroup {
    /// The ID of the group that changes.
    pub group: GroupId,
    /// The group's new members, ascending.
    pub members: Vec<NodeId>,
    /// The group's preferred leader.
    pub preferred_leader: NodeId,
}

impl MapAmendment {
    /// Returns the overrides that turn a command's default result `plain` into the map `wanted`; `None` if equal.
    pub(super) fn from_diff(plain: &ShardMap, wanted: &ShardMap) -> Option<Self> {
        let changed = wanted.all_groups().filter(|info| {
            let is_same = plain.group(info.id).is_some_and(|it| {
                it.members == info.members && it.preferred_leader == info.preferred_leader
            });
            info.id.lane() == 0 && !is_same
        });
        let changed_groups = changed.map(|info| AmendedGroup {
            group: info.id,
            members: info.members.clone(),
            preferred_leader: info.preferred_leader,
        });
        let mut moved_slots = owner_ranges(wanted.owners());
        moved_slots.retain(|&(first, last, owner)| {
            plain.owners()[usize::from(first)..=usize::from(last)].iter().any(|it| *it != owner)
        });
        let (changed_groups, layout): (Vec<_>, _) = (changed_groups.collect(), wanted.layout);
        let differs =
            !changed_groups.is_empty() || !moved_slots.is_empty() || layout != plain.layout;
        differs.then_some(Self { changed_groups, moved_slots, layout, incarnations: Vec::new() })
    }
}

//! Adjustments that the shard master's leader logs with a command, to override its default placement.
//!
//! Every replica must compute the same map, so a command balances by counts alone. The leader also knows sizes and
//! which nodes are up. It logs its better choice as plain data, so its algorithm can change in any release.

use sunstar_base::{GroupId, Incarnation, NodeId};

use super::ranges::owner_ranges;
use super::{Layout, ShardMap, SlotRange};

/// Corrections to the shard map that a command produces, logged with that command. Requires cluster version 6.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapAmendment {
    /// The groups whose members or leader change, ascending. A group with the next free ID is added.
    pub groups: Vec<AmendedGroup>,
    /// The slot ranges that move, each with its new owning group.
    pub slots: Vec<SlotRange>,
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
    pub leader: NodeId,
}

impl MapAmendment {
    /// Returns the amendment that turns the unamended map `plain` into `wanted`, or `None` if they are equal.
    pub(super) fn from_diff(plain: &ShardMap, wanted: &ShardMap) -> Option<Self> {
        let changed = wanted.all_groups().filter(|info| {
            let is_same = plain.group(info.id).is_some_and(|it| {
                it.members == info.members && it.preferred_leader == info.preferred_leader
            });
            info.id.lane() == 0 && !is_same
        });
        let groups = changed.map(|info| AmendedGroup {
            group: info.id,
            members: info.members.clone(),
            leader: info.preferred_leader,
        });
        let mut slots = owner_ranges(wanted.owners());
        slots.retain(|&(first, last, owner)| {
            plain.owners()[usize::from(first)..=usize::from(last)].iter().any(|it| *it != owner)
        });
        let (groups, layout): (Vec<_>, _) = (groups.collect(), wanted.layout);
        let differs = !groups.is_empty() || !slots.is_empty() || layout != plain.layout;
        differs.then_some(Self { groups, slots, layout, incarnations: Vec::new() })
    }
}

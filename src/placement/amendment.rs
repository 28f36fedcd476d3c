//! Where a command's result is to differ from what the map alone makes of it.
//!
//! Every replica of the shard master must come to the same map, so a command goes by counts. The leader also knows sizes
//! and who is up. It logs its better choice beside the command, as plain data: how it chooses can change in any release.

use sunstar_base::{GroupId, Incarnation, NodeId};

use super::ranges::runs_of;
use super::{Layout, ShardMap, SlotRange};

/// Changes to the map that a command has led to. It exists from cluster version 6 on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Amendment {
    /// Groups that get other members or another leader, ascending. One with the next free ID is added.
    pub groups: Vec<Placed>,
    /// Slots that get another owner.
    pub slots: Vec<SlotRange>,
    /// The layout afterwards.
    pub layout: Layout,
    /// For the groups that it adds, as in [`Command::Join`](super::Command::Join).
    pub incarnations: Vec<(NodeId, Incarnation)>,
}

/// A group and who is to hold it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placed {
    /// The group.
    pub group: GroupId,
    /// Ascending.
    pub members: Vec<NodeId>,
    /// The member that is to lead.
    pub leader: NodeId,
}

impl Amendment {
    /// What makes `wanted` of `plain`; nothing if they are equal.
    pub(super) fn between(plain: &ShardMap, wanted: &ShardMap) -> Option<Self> {
        let changed = wanted.all_groups().filter(|info| {
            let is_same = plain.group(info.id).is_some_and(|it| {
                it.members == info.members && it.preferred_leader == info.preferred_leader
            });
            info.id.lane() == 0 && !is_same
        });
        let groups = changed.map(|info| Placed {
            group: info.id,
            members: info.members.clone(),
            leader: info.preferred_leader,
        });
        let mut slots = runs_of(wanted.owners());
        slots.retain(|&(first, last, owner)| {
            plain.owners()[usize::from(first)..=usize::from(last)].iter().any(|it| *it != owner)
        });
        let (groups, layout): (Vec<_>, _) = (groups.collect(), wanted.layout);
        let differs = !groups.is_empty() || !slots.is_empty() || layout != plain.layout;
        differs.then_some(Self { groups, slots, layout, incarnations: Vec::new() })
    }
}

//! A change of the map that the cluster makes by itself.

use sunstar_base::{GroupId, Incarnation, NodeId};

pub(super) const DESCRIPTION_BYTES_MAX: usize = 256;

/// An automatic repair or balancing step, as it is logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The epoch that the step was planned on. The step is dropped if another command changes the map first.
    pub epoch: u64,
    /// A human-readable description of the step and its reason.
    pub reason: String,
    /// The change that the step makes.
    pub action: Action,
}

/// What a [`Step`] does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Changes the members of groups.
    Place {
        /// Each changed group with its new members, ascending.
        groups: Vec<(GroupId, Vec<NodeId>)>,
        /// Nodes that count as replaced from now on.
        lost_nodes: Vec<NodeId>,
    },
    /// Gives a replaced node that has returned its share of the replicas again.
    ReinstateNode(NodeId),
    /// Adds a group without slots.
    AddGroup {
        /// The new group's members, ascending.
        members: Vec<NodeId>,
        /// The nodes' incarnations, as in [`Command::Join`](super::Command::Join).
        incarnations: Vec<(NodeId, Incarnation)>,
    },
    /// Moves the slots that one group owns within the given ranges to another group.
    MoveSlots {
        /// The source group.
        from: GroupId,
        /// The destination group.
        to: GroupId,
        /// The inclusive slot ranges.
        ranges: Vec<(u16, u16)>,
    },
    /// Changes a group's preferred leader.
    SetLeader(GroupId, NodeId),
}

//! A change of the map that the cluster makes by itself.

use sunstar_base::{GroupId, Incarnation, NodeId};

pub(super) const DESCRIPTION_BYTES_MAX: usize = 256;

/// An automatic repair or balancing step, as it is logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementStep {
    /// The epoch that the step was planned on. The step is dropped if another command changes the map first.
    pub epoch: u64,
    /// A human-readable description of this automatic shard map change and of why it is needed.
    pub reason: String,
    /// The shard map change that this automatic repair or balancing step makes.
    pub action: Action,
}

/// The shard map change made by an automatic repair or balancing [`PlacementStep`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Moves replicas by assigning new member nodes to the listed groups.
    Place {
        /// Each changed group with its new members, ascending.
        groups: Vec<(GroupId, Vec<NodeId>)>,
        /// The failed nodes to mark as replaced, so that they get no replicas until they return.
        lost_nodes: Vec<NodeId>,
    },
    /// Assigns replicas again to a node that was replaced after a failure and has come back.
    ReinstateNode(NodeId),
    /// Adds a group without slots.
    AddGroup {
        /// The new group's members, ascending.
        members: Vec<NodeId>,
        /// The incarnation (data directory ID) of each node, as in [`Command::Join`](super::Command::Join).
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

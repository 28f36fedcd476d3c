//! A change of the map that the cluster makes by itself.

use sunstar_base::{GroupId, Incarnation, NodeId};

/// Bytes of a step's reason that the history keeps.
pub(super) const WHY_MAX: usize = 256;

/// One step, as it is logged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// The map that it was planned on. It yields to any command that reaches the log first.
    pub epoch: u64,
    /// What it does and why, for people.
    pub why: String,
    /// What it does.
    pub action: Action,
}

/// What a [`Step`] does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Groups get other members.
    Place {
        /// Each with its members, ascending.
        groups: Vec<(GroupId, Vec<NodeId>)>,
        /// Nodes that count as replaced from now on.
        lost: Vec<NodeId>,
    },
    /// A node that was replaced has returned, and gets its share again.
    Welcome(NodeId),
    /// A new group without slots.
    AddGroup {
        /// Ascending.
        members: Vec<NodeId>,
        /// As for [`Command::Join`](super::Command::Join).
        incarnations: Vec<(NodeId, Incarnation)>,
    },
    /// One group gives another the slots that it has within some runs.
    MoveSlots {
        /// Whose they are.
        from: GroupId,
        /// Whose they become.
        to: GroupId,
        /// First and last slots.
        runs: Vec<(u16, u16)>,
    },
    /// A member is to lead its group.
    Lead(GroupId, NodeId),
}

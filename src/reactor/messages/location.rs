//! The announcements of a group's members and leader that nodes and cores exchange (`state::directory`).

use sunstar_base::{Index, NodeId, Term};
use sunstar_raft::Configuration;

/// An announcement of a group's members and leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupLocation {
    /// The term and index of the last entry that was known to be committed at the announcement.
    pub committed: (Term, Index),
    /// The group's members as of the entry `committed`.
    pub configuration: Configuration,
    /// The term in which `leader` leads.
    pub term: Term,
    /// The node that leads the group, or last led it as far as is known.
    pub leader: NodeId,
}

impl GroupLocation {
    pub(crate) fn has_had_leader(&self) -> bool {
        self.term > Term(0)
    }
}

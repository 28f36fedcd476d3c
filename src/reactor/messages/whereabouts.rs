//! What nodes and cores tell each other of where a group is (`state::directory`).

use sunstar_base::{Index, NodeId, Term};
use sunstar_raft::Configuration;

/// Where a group is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Whereabouts {
    /// The last entry that was known to be committed when this was told: its term and index.
    pub committed: (Term, Index),
    /// Who belongs to the group as of that entry.
    pub configuration: Configuration,
    /// The term in which `leader` leads.
    pub term: Term,
    /// Who leads, or last led as far as is known.
    pub leader: NodeId,
}

impl Whereabouts {
    /// Whether a leader of the group was ever heard of.
    pub(crate) fn is_led(&self) -> bool {
        self.term > Term(0)
    }
}

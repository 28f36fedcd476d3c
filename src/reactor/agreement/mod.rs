//! Detecting and repairing a replica whose state differs from its group's.
//!
//! Owns the core's [`Comparisons`]. In `state::agreement`, `hashes` decides who is wrong and `healing` when to ask for
//! another state; `quarantine` acts on both. Other topics ask `Replica::is_quarantined` and `governs` before they use a state.

mod quarantine;

use sunstar_base::Time;

/// The replicas of a core that have hashes to compare, or are quarantined.
#[derive(Debug, Default)]
pub(crate) struct Comparisons {
    /// The positions of those replicas, each once.
    pending: Vec<usize>,
    /// When the pending replicas are next reviewed; `None` while there are none.
    due: Option<Time>,
}

impl Comparisons {
    /// When `Self::compare_states` has something to do.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due
    }
}

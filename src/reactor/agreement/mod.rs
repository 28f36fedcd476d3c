//! Detecting and repairing a replica whose state differs from its group's.
//!
//! Owns the core's [`Comparisons`]. In `state::agreement`, `hashes` decides who is wrong and `healing` when to ask for
//! another state; `quarantine` acts on both. Other topics ask `Replica::is_quarantined` and `governs` before they use a state.

mod quarantine;

use sunstar_base::Time;

/// Groups whose replicas here have something to compare, or to be healed of.
#[derive(Debug, Default)]
pub(crate) struct Comparisons {
    /// Where they are in the tables; each once.
    pending: Vec<usize>,
    /// When they are looked at next; never while there are none.
    due: Option<Time>,
}

impl Comparisons {
    /// When `Self::compare_states` has something to do.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due
    }
}

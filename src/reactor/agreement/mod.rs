//! Detecting and repairing a replica whose state differs from its group's.
//!
//! Owns the core's [`HashCheckSchedule`]. In `state::agreement`, `hashes` finds the divergent replica and `healing`
//! when to ask for another state; `quarantine` acts on both. Other modules check `Replica::is_quarantined` and
//! `may_decide` before they use a state.

mod quarantine;

use sunstar_base::Time;

/// The replicas of a core that have hashes to compare, or are quarantined.
#[derive(Debug, Default)]
pub(crate) struct HashCheckSchedule {
    /// The positions of the replicas to review, without duplicates.
    pending: Vec<usize>,
    /// When the pending replicas are next reviewed; `None` while there are none.
    review_at: Option<Time>,
}

impl HashCheckSchedule {
    /// When `Self::compare_states` has something to do.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.review_at
    }
}

//! Detecting and repairing a replica whose state differs from its group's.
//!
//! Owns the core's [`HashCheckSchedule`]. In `state::agreement`, `hashes` finds the divergent replica and `repair_backoff`
//! decides when to ask for another state; `quarantine` acts on both. Other modules check `Replica::is_quarantined` and
//! `is_trusted_leader` before they use a state.

mod quarantine;

use sunstar_base::Time;

use crate::state::ReplicaIndex;

/// A core's replicas that must compare state hashes with their group, or are quarantined after a mismatch.
#[derive(Debug, Default)]
pub(crate) struct HashCheckSchedule {
    /// The positions of the replicas with a hash comparison or repair to run, without duplicates.
    pending_replicas: Vec<ReplicaIndex>,
    /// When the queued replicas next compare state hashes or continue their repair; `None` if no replica is queued.
    next_check_at: Option<Time>,
}

impl HashCheckSchedule {
    /// When `Self::compare_states` has something to do.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.next_check_at
    }
}

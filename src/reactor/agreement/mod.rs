//! Detecting and repairing a replica whose state differs from its group's.

pub(crate) mod hashes;
pub(crate) mod healing;
mod quarantine;

use sunstar_base::Time;
use sunstar_raft::SnapshotMeta;

use crate::snapshots::Install;

/// A replica whose state is wrong, or cannot go on.
#[derive(Default)]
pub(crate) struct Quarantine {
    /// The right state, durable here, while it is yet to be brought up to where this replica is.
    healing: Option<(SnapshotMeta, Install)>,
}

/// Groups whose replicas here have something to compare, or to be healed of.
#[derive(Debug, Default)]
pub(crate) struct Comparisons {
    /// Where they are in the tables; each once.
    pending: Vec<usize>,
    /// When they are looked at next; never while there are none.
    due: Option<Time>,
}

impl Comparisons {
    /// When `Reactor::compare_states` has something to do.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due
    }
}

//! Detecting and repairing a replica whose state differs from its group's.
//!
//! Owns each replica's [`Agreement`], and the core's [`Comparisons`] and [`Divergences`]. `hashes` decides who is wrong,
//! `healing` when to ask for another state, and `quarantine` acts on both. Offers `is_quarantined`, `governs` and
//! `distrusts`, which other topics ask before they use a state or choose a leader.

pub(crate) mod hashes;
mod healing;
mod quarantine;

use sunstar_base::{Index, NodeId, Time};
use sunstar_raft::SnapshotMeta;

use self::hashes::{Difference, Hashes};
use self::healing::Healing;
use crate::snapshots::Install;

/// Whether one replica's state agrees with its group's.
#[derive(Default)]
pub(crate) struct Agreement {
    /// After which entry a hash was noted this turn.
    noted: Option<Index>,
    /// Whether it is on the core's list of those with something to compare.
    compares: bool,
    /// Its state is known to be wrong.
    quarantine: Option<Box<Quarantine>>,
    /// How often it asked for another.
    healing: Healing,
    /// How its state compares with the others'.
    hashes: Hashes,
}

impl Agreement {
    /// Whether `member` is known to hold another state than the majority.
    pub(crate) fn distrusts(&self, member: NodeId) -> bool {
        self.hashes.distrusts(member)
    }

    /// The last entry after which this replica, leading, found all states equal.
    pub(crate) fn agreed(&self) -> Index {
        self.hashes.agreed()
    }

    /// The last difference that was found.
    pub(crate) fn difference(&self) -> Option<&Difference> {
        self.hashes.difference()
    }

    pub(crate) fn heal_attempts(&self) -> u32 {
        self.healing.attempts()
    }
}

/// A replica whose state is wrong, or cannot go on.
struct Quarantine {
    /// The right state, durable here, while it is yet to be brought up to where this replica is.
    healing: Option<(SnapshotMeta, Install)>,
    /// When the group was last seen to have a leader.
    led_at: Time,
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
    /// When `Self::compare_states` has something to do.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due
    }
}

/// How often the core has found that replicas differ.
#[derive(Default)]
pub(crate) struct Divergences(u64);

impl Divergences {
    pub(crate) fn count(&self) -> u64 {
        self.0
    }
}

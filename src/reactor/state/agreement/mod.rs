//! Whether a replica's state agrees with its group's.

pub(crate) mod hashes;
mod healing;

use sunstar_base::{Index, NodeId, Time};
use sunstar_raft::SnapshotMeta;

use self::hashes::{Difference, Hashes};
use self::healing::Healing;
use super::snapshots::Install;

/// Whether one replica's state agrees with its group's.
#[derive(Default)]
pub(crate) struct Agreement {
    /// After which entry a hash was noted this turn.
    pub noted: Option<Index>,
    /// Whether it is on the core's list of those with something to compare.
    pub compares: bool,
    /// Its state is known to be wrong.
    pub quarantine: Option<Box<Quarantine>>,
    /// How often it asked for another.
    pub healing: Healing,
    /// How its state compares with the others'.
    pub hashes: Hashes,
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
pub(crate) struct Quarantine {
    /// The right state, durable here, while it is yet to be brought up to where this replica is.
    pub healing: Option<(SnapshotMeta, Install)>,
    /// When the group was last seen to have a leader.
    pub led_at: Time,
}

/// How often the core has found that replicas differ.
#[derive(Default)]
pub(crate) struct Divergences(pub u64);

impl Divergences {
    pub(crate) fn count(&self) -> u64 {
        self.0
    }
}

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
    /// The entry after which a hash was noted in this turn, until the leader is told.
    pub noted: Option<Index>,
    /// Whether the replica is in the core's list `Comparisons::pending`.
    pub compares: bool,
    /// Set while the replica's state is known to be wrong, or cannot go on.
    pub quarantine: Option<Box<Quarantine>>,
    /// The replica's attempts to get its leader's state.
    pub healing: Healing,
    /// The comparisons of the replica's state hash with the other members'.
    pub hashes: Hashes,
}

impl Agreement {
    /// Whether `member` is known to hold another state than the majority.
    pub(crate) fn distrusts(&self, member: NodeId) -> bool {
        self.hashes.distrusts(member)
    }

    /// The last entry after which this replica, as leader, found all states equal.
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
    /// The leader's state, durable here, until it has caught up with this replica and replaces the
    /// wrong one.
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

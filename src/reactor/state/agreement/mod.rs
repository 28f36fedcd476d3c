//! The state for detecting and repairing a replica that has diverged from its group.

pub(crate) mod hashes;
mod repair_backoff;

use sunstar_base::{Index, NodeId, Time};

use self::hashes::StateHashes;
use self::repair_backoff::RepairBackoff;
use super::snapshots::PendingInstall;

/// One replica's state hash comparisons and quarantine status.
#[derive(Default)]
pub(crate) struct DivergenceState {
    /// The index at which a state hash was recorded, until it is reported to the leader.
    pub unreported_hash_index: Option<Index>,
    /// Whether the replica is in the core's list `HashCheckSchedule::pending_replicas`.
    pub is_hash_check_scheduled: bool,
    /// Set while the replica's state is known to have diverged, or lacks entries that it needs to continue.
    pub quarantine: Option<Box<QuarantineState>>,
    /// The backoff state of a diverged replica's requests for its leader's snapshot.
    pub repair_backoff: RepairBackoff,
    /// The comparisons of the replica's state hash with the other members'.
    pub hashes: StateHashes,
}

impl DivergenceState {
    pub(crate) fn has_diverged(&self, member: NodeId) -> bool {
        self.hashes.has_diverged(member)
    }

    /// Records the bytes of the keys that a quarantined replica is about to drop.
    pub(crate) fn record_dropped_bytes(&mut self, bytes: u64) {
        self.quarantine.iter_mut().for_each(|it| it.bytes_before_drop = Some(bytes));
    }

    /// Takes the snapshot that is to repair the replica, once its log is `applied` that far.
    pub(crate) fn take_repair(&mut self, applied: Index) -> Option<PendingInstall> {
        self.quarantine.as_mut()?.repair_snapshot.take_if(|it| it.snapshot.meta.index <= applied)
    }
}

/// The repair state of a replica that has diverged, or lacks entries that it needs to continue.
pub(crate) struct QuarantineState {
    /// The leader's snapshot, already on local disk. Once caught up, it replaces this replica's untrusted state.
    pub repair_snapshot: Option<PendingInstall>,
    /// When the group was last seen to have a leader.
    pub leader_seen_at: Time,
    /// The state's former size, if its keys were freed to make room for the leader's. Entries are then applied as empty
    /// ones, because their commands would fill the memory again.
    pub bytes_before_drop: Option<u64>,
}

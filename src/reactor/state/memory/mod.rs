//! The accounting of a node's memory on one core, and each replica's reservations.

pub(crate) mod apply_gate;
pub(crate) mod balancer;
pub(crate) mod image_cost;
pub(crate) mod offers;
pub(crate) mod pressure;
pub(crate) mod quotas;
pub(crate) mod ram;
pub(crate) mod reservations;
pub(crate) mod reserver;
pub(crate) mod share;

use sunstar_base::collections::VecSet;
use sunstar_base::{GroupId, Time};

use self::apply_gate::ApplyBackpressure;
use self::pressure::{GroupEvictionState, MemoryPressure};
use self::ram::RamGuard;
use self::reservations::Reservations;
use self::reserver::MemoryReserver;
use self::share::MemoryShare;
use super::timers::Timers;
use crate::config::ReactorConfig;

/// A core's view of its node's memory, and the groups that wait for memory.
#[derive(Default)]
pub(crate) struct CoreMemory {
    pub share: MemoryShare,
    pub pressure: MemoryPressure,
    pub ram: RamGuard,
    /// Groups with a request for memory that has no final answer yet, in the order in which they
    /// came.
    pub waiting_groups: Vec<GroupId>,
    /// The groups whose next entry cannot be applied until memory is free.
    pub apply_stalled_groups: VecSet<GroupId>,
    /// The timers for rechecking each group's memory requests and stalls. Firing early is harmless.
    pub recheck_timers: Timers<GroupId>,
    /// The earliest time at which unused reservations are reclaimed again.
    pub reclaim_reservations_at: Time,
    /// How many replicas are in the core's tables.
    pub replica_count: u64,
    /// The approximate bytes held only by this core's copy-on-write images (`images`).
    pub cow_image_bytes: u64,
    /// The groups that need a snapshot because their state has shrunk.
    pub shrunk_groups_to_snapshot: VecSet<GroupId>,
}

impl CoreMemory {
    pub(crate) fn new(config: &ReactorConfig) -> Self {
        Self { share: MemoryShare::new(config), ..Self::default() }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let alarm = self.recheck_timers.earliest();
        alarm.into_iter().chain(self.share.deadline()).chain(self.pressure.eviction_check_at).min()
    }

    /// Returns the approximate number of replicas on the node.
    pub(crate) fn node_replica_count(&self) -> u64 {
        (self.replica_count + self.share.other_cores_usage().replica_count).max(1)
    }
}

/// One replica's reservations and requests for memory.
#[derive(Default)]
pub(crate) struct ReplicaMemoryState {
    /// The memory that the replica has reserved, and for which proposers.
    pub reservations: Reservations,
    /// The replica's memory request to the members, if it proposes commands or imports slots.
    pub reserver: Option<Box<MemoryReserver>>,
    pub apply_backpressure: ApplyBackpressure,
    pub eviction: GroupEvictionState,
    /// The state machine's peak size in bytes. Shrinking far below it triggers a snapshot, which resets the peak.
    pub peak_bytes: u64,
    /// The replica's entry in `CoreMemory::recheck_timers`.
    pub recheck_at: Option<Time>,
}

impl ReplicaMemoryState {
    pub(crate) const fn set_apply_paused(&mut self, is_paused: bool) {
        self.apply_backpressure.is_paused = is_paused;
    }

    /// Returns [`MemoryUsage::lag_bytes`] for a replica whose state has `state_bytes`.
    pub(crate) fn lag_bytes(&self, state_bytes: u64) -> u64 {
        let stall = self.apply_backpressure.memory_stall;
        stall.map_or(0, |_| self.reservations.proposer_state_bytes().saturating_sub(state_bytes))
    }

    /// Sets the timer that rechecks this replica's memory needs to `at` or earlier. `group` is the replica's group.
    pub(crate) fn schedule_check(&mut self, memory: &mut CoreMemory, group: GroupId, at: Time) {
        if self.recheck_at.is_none_or(|alarm| at < alarm) {
            memory.recheck_timers.reschedule(group, self.recheck_at.replace(at), Some(at));
        }
    }
}

/// The bytes that one replica holds, or all replicas of a core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(clippy::struct_field_names, reason = "each name carries its unit")]
pub(crate) struct MemoryUsage {
    /// The bytes of the state machine: its data and its working memory.
    pub state_bytes: u64,
    /// The part of `state_bytes` that trimming the histories of feeds can free now.
    pub trimmable_bytes: u64,
    /// The bytes of `state_bytes` that are user data, not working memory. 0 unless `maxmemory` or eviction is configured.
    pub data_bytes: u64,
    /// The part of `data_bytes` that the cluster's policy may evict.
    pub evictable_bytes: u64,
    /// The bytes of non-evictable data that prepared transactions are going to remove.
    pub pending_removal_bytes: u64,
    /// The bytes of memory reserved for the state machine to grow beyond its current size.
    pub reserved_bytes: u64,
    /// The bytes by which the leader's state exceeds that of a replica that waits for memory.
    pub lag_bytes: u64,
    /// Log entries in memory, applied or not.
    pub log_entry_bytes: u64,
    /// The bytes of client frames and control commands that are not yet in an entry.
    pub queued_bytes: u64,
    /// Frames of reads that are not yet answered.
    pub pending_read_bytes: u64,
    /// The bytes of a snapshot being received, or of the state restored from it.
    pub incoming_snapshot_bytes: u64,
}

impl MemoryUsage {
    /// Updates a core's totals for a replica that held `before` and now holds `after`.
    pub(crate) fn apply_change(&mut self, before: Self, after: Self) {
        let replace = |total: &mut u64, before, after| *total = *total - before + after;
        replace(&mut self.state_bytes, before.state_bytes, after.state_bytes);
        replace(&mut self.trimmable_bytes, before.trimmable_bytes, after.trimmable_bytes);
        replace(&mut self.data_bytes, before.data_bytes, after.data_bytes);
        replace(&mut self.evictable_bytes, before.evictable_bytes, after.evictable_bytes);
        replace(
            &mut self.pending_removal_bytes,
            before.pending_removal_bytes,
            after.pending_removal_bytes,
        );
        replace(&mut self.reserved_bytes, before.reserved_bytes, after.reserved_bytes);
        replace(&mut self.lag_bytes, before.lag_bytes, after.lag_bytes);
        replace(&mut self.log_entry_bytes, before.log_entry_bytes, after.log_entry_bytes);
        replace(&mut self.queued_bytes, before.queued_bytes, after.queued_bytes);
        replace(&mut self.pending_read_bytes, before.pending_read_bytes, after.pending_read_bytes);
        replace(
            &mut self.incoming_snapshot_bytes,
            before.incoming_snapshot_bytes,
            after.incoming_snapshot_bytes,
        );
    }
}

//! The queries and settings that the driver uses between event-loop turns, or before the first.

use std::cell::LazyCell;

use sunstar_base::collections::ColdSort;
use sunstar_base::limits::DATABASES;
use sunstar_base::{ClusterVersion, GroupId, Micros, NodeId, Slot, SlotSet, Time};
use sunstar_kv::Limits;
use sunstar_placement::META;
use sunstar_raft::hosting::lower_middle;
use sunstar_txn::Unfinished;
use sunstar_wal::BatchNumber;
use sunstar_wire::map::SlotRun;

use super::Reactor;
use crate::members::operations::describe_members;
use crate::messages::admin::GroupMembers;
use crate::replica::Replica;
use crate::state::catching_up::ReplayProgress;
use crate::state::clients::locality::SlotLocalityStats;
use crate::state::memory::ram::{RamLevel, RamUsage};
use crate::state::movement::state::to_slot_ranges;
use crate::state::skipping::{CommandSkipList, LoggedCommandId};
use crate::status::readiness::groups_lacking_vote;
use crate::status::usage::CoreUsage;
use crate::status::{CoreMemoryStats, CoreStatus, GroupStatus, ReplicaView};
use crate::storage::size_limit;
use crate::time::wall_clock::{reset_clocks_to_last_entry, wall_clock_catch_up_delay};

impl Reactor {
    /// Returns the approximate bytes of the core's states, log entries, incoming snapshots and copy-on-write images.
    pub const fn memory_held_bytes(&self) -> u64 {
        let (usage, memory) = (&self.host.core.usage, &self.host.core.memory);
        usage.state_bytes
            + usage.log_entry_bytes
            + usage.incoming_snapshot_bytes
            + memory.cow_image_bytes
    }

    /// Returns the last non-empty log batch that is durable. The I/O layer records it as the log's end (`wal::EndMark`).
    pub fn durable_log_end(&self) -> BatchNumber {
        self.host.core.persistence.log().last_durable_data_batch()
    }

    /// Tells the reactor the volume's free bytes. While disk space is ample, the log may grow as large as the core's
    /// state before snapshots cut it. To be called about once a second, or never.
    pub fn record_free_space(&mut self, free_bytes: u64) {
        size_limit::record_free_space(&mut self.host, free_bytes);
    }

    /// Returns the free disk space that the node's logs and snapshots need, and other files must leave them.
    pub fn needed_disk_bytes(&self) -> u64 {
        size_limit::needed_disk_bytes(&self.host.core)
    }

    /// Tells the reactor how much RAM its node has left, or that this is unknown. To be called on every core, once for
    /// each new reading, or never. It may bring [`Self::deadline`] forward.
    pub fn record_ram_usage(&mut self, now: Time, usage: Option<RamUsage>) {
        self.host.core.record_ram_usage(now, usage);
        if self.ram_level() == RamLevel::Full {
            self.leader_transfers.schedule_leader_check(&self.host.core, now);
        }
    }

    /// Returns how close the node is to the limit of its RAM.
    pub const fn ram_level(&self) -> RamLevel {
        self.host.core.memory.ram.level()
    }

    /// Tells the reactor how long its thread waits for a CPU per event-loop turn. If CPUs are contended, it may delay
    /// small requests a few milliseconds to batch them. Optional; if used, call it a few times a second.
    pub fn record_cpu_wait(&mut self, wait: Micros) {
        self.host.core.batch_timer.set_cpu_wait(wait);
    }

    /// Returns how many replicas cache data for a later read: a large reply, or a script's copies of keys.
    #[doc(hidden)]
    pub fn count_read_buffer_replicas(&self) -> usize {
        self.host.replicas.iter().filter(|it| it.machine.has_read_buffers()).count()
    }

    /// The keys and the expiring keys of databases 1 and up, in the groups led here.
    pub fn database_sizes(&self) -> [(u64, u64); DATABASES as usize] {
        let mut totals = Default::default();
        for replica in self.host.replicas.iter().filter(|replica| replica.is_leader()) {
            replica.machine.add_database_sizes(&mut totals);
        }
        totals
    }

    /// Returns the records of unfinished cross-group transactions, each with whether its replica is the leader.
    #[doc(hidden)]
    pub fn open_txns(&self) -> Vec<(Unfinished, bool)> {
        let here = self.host.replicas.iter().filter(|replica| replica.is_hosted());
        let spare = |mut left: Unfinished| {
            // Gateways finish a transaction whose lease has expired, which here would resend a command that was skipped
            // because it crashes nodes. So report an endless lease, but still list the transaction as prepared.
            let skipped = &self.host.core.outbox.executor.skipped_commands;
            if skipped.skips_end_of_transaction(left.transaction.nonce) {
                left.transaction.lease_ms = u32::MAX;
            }
            left
        };
        here.flat_map(|it| it.machine.open_txns().map(|left| (spare(left), it.is_leader())))
            .collect()
    }

    /// Returns a slot of each group that this core leads and a restore has closed, with that restore's run.
    #[doc(hidden)]
    pub fn closed_slots(&self) -> Vec<(Slot, u64)> {
        let led = self.host.replicas.iter().filter(|it| it.is_hosted() && it.is_leader());
        led.filter_map(|it| it.machine.closed_slot()).collect()
    }

    /// Returns how many microseconds the median of the nodes' wall clocks is ahead of this node's.
    #[doc(hidden)]
    pub fn median_clock_ahead_us(&self, now: Time) -> i64 {
        let own = self.host.core.config.clock(now);
        let median = lower_middle(self.host.core.peers.wall_clocks(now).chain([own]).collect());
        median.unwrap_or(own).0.wrapping_sub(own.0).cast_signed()
    }

    /// Returns this core's status for the admin API. `with_hash` adds state hashes, which means reading all data.
    pub fn status(&self, with_hash: bool) -> CoreStatus {
        let counters = self.host.core.outbox.executor.counters;
        let (log_writes, log_bytes, waits) = self.host.core.persistence.write_stats();
        let data = self.host.replicas.iter().map(|replica| replica.machine.data_size().bytes);
        let pressure = &self.host.core.memory.pressure;
        CoreStatus {
            core: self.host.core.config.core,
            groups: self.local_replica_statuses(with_hash),
            groups_lacking_vote: groups_lacking_vote(&self.host),
            state_bytes: self.host.core.usage.state_bytes,
            working_bytes: self.host.core.usage.state_bytes.saturating_sub(data.sum()),
            history_bytes: self.host.replicas.iter().map(|it| it.machine.history_bytes()).sum(),
            memory_max: self.host.core.memory_share_for_status(),
            reserved_bytes: self.host.core.usage.reserved_bytes,
            memory_full: self.host.core.is_out_of_memory(),
            data_limit: (pressure.maxmemory, pressure.eviction_config.is_some()),
            disk_full: self.host.core.persistence.is_full(),
            turns: self.turn_count,
            commands: counters.commands,
            reads: counters.reads,
            deduplicated: counters.deduplicated,
            expired_keys: counters.expired_key_count,
            evicted_keys: counters.evicted_key_count,
            log_writes,
            log_bytes,
            log_segment_waits: waits.count,
            log_segment_wait_ms: waits.total_wait_time.0 / 1_000,
            log_segment_wait_max_ms: waits.longest_finished_wait.0 / 1_000,
            log_reads: self.host.core.log_retention.log_read_queue.started_read_count,
            log_segments: self.host.core.persistence.log().live_segment_count() as u64,
            log_size_bytes: self.host.core.persistence.log().live_bytes(),
            entries_in_memory_bytes: self.host.core.usage.log_entry_bytes,
            under_way_bytes: self.host.in_flight_bytes(),
            under_way_max: self.host.core.in_flight_bytes_max(),
            snapshots_frozen_bytes: self.host.core.snapshots.retained_bytes_max(),
            images_bytes: self.host.core.memory.cow_image_bytes,
            snapshots_received_bytes: self.host.core.usage.incoming_snapshot_bytes,
            unreclaimed_keys: self.slot_mover.unreclaimed_key_count(&self.host),
            snapshots: self.host.core.snapshots.finished_count(),
            makes_snapshot: self.host.core.snapshots.write_job.is_some(),
            divergences: self.host.core.replica_divergence_count,
        }
    }

    /// Returns the data sizes of the groups led here, and their command counts since the last call. Takes up to 1 ms.
    pub fn take_keyspace_usage(&mut self) -> CoreUsage {
        self.usage_tracker.measure(&mut self.host)
    }

    /// Since when another node is up, if it is.
    pub fn up_since(&self, node: NodeId) -> Option<Time> {
        self.host.core.peers.up_since(node)
    }

    /// The newest cluster version that another node supports, if it is up and has said so.
    pub fn version_supported_by(&self, node: NodeId) -> Option<ClusterVersion> {
        self.host.core.peers.reported_version(node)
    }

    /// Returns the core's progress in replaying its log after a restart. Leaderless groups that own no slots are left
    /// out, because they may never get a leader and so never finish.
    pub fn replay_progress(&self) -> ReplayProgress {
        let mut replay = ReplayProgress::default();
        let owners = LazyCell::new(|| self.host.core.map.owning_groups());
        let counts = |it: &Replica| {
            it.raft.leader().is_some()
                || it.group == META
                || owners.binary_search(&it.group.base()).is_ok()
        };
        for replica in self.host.replicas.iter().filter(|it| it.is_hosted() && counts(it)) {
            replica.catching_up.add_to_replay(&mut replay, &replica.raft, replica.is_leader());
        }
        replay
    }

    /// The bytes that the core holds in memory. Cheap.
    pub fn memory_usage(&self) -> CoreMemoryStats {
        let core = &self.host.core;
        CoreMemoryStats {
            state_bytes: core.usage.state_bytes,
            reserved_bytes: core.usage.reserved_bytes,
            cow_image_bytes: core.memory.cow_image_bytes,
            incoming_snapshot_bytes: core.usage.incoming_snapshot_bytes,
            overcommit_bytes_max: core.config.overcommitted_memory_max(),
        }
    }

    /// A view of each replica on this core, in no particular order. Cheap.
    pub fn replicas(&self) -> impl Iterator<Item = ReplicaView> {
        self.host.replicas.iter().filter(|replica| replica.is_hosted()).map(Replica::view)
    }

    /// Returns the slot ranges still moving into or out of the groups led here, each with its owner in the map.
    pub fn slots_in_transit(&self) -> impl Iterator<Item = SlotRun> {
        let led = self.host.replicas.iter().filter(|replica| replica.is_leader());
        let sets = led.flat_map(|it| [it.slots.arriving_slots(), it.slots.leaving_slots()]);
        let map = &self.host.core.map;
        sets.flat_map(move |set| to_slot_ranges(set.iter().map(|&slot| (slot, map.group_of(slot)))))
    }

    fn local_replica_statuses(&self, with_hash: bool) -> Vec<GroupStatus> {
        let here = self.host.replicas.iter().filter(|replica| replica.is_hosted());
        let evictable = self.host.core.memory.pressure.evictable_key_kind();
        let mut statuses: Vec<_> =
            here.map(|replica| replica.status(with_hash, evictable)).collect();
        for lane in statuses.iter_mut().flat_map(|status| &mut status.lanes) {
            lane.leader = self.host.leader_of(lane.lane);
        }
        // A further lane applies no entries itself, so its own state would show the first version for ever.
        for status in statuses.iter_mut().filter(|it| it.group.lane() > 0) {
            status.version = self.host.core.cluster_version().0;
        }
        statuses.cold_sort_by_key(|status| status.group);
        statuses
    }

    /// Replaces the default execution limits of commands and scripts. For tests and simulators, which must give the
    /// same ones to every reactor of a cluster before its first turn.
    pub const fn set_execution_limits(&mut self, limits: Limits) {
        self.host.core.outbox.executor.limits = limits;
    }

    /// Makes the reactor refuse these commands instead of executing them. Every reactor of a
    /// cluster must be given the same ones before its first turn.
    pub fn set_commands_to_skip(&mut self, commands: &[LoggedCommandId]) {
        self.host.core.outbox.executor.skipped_commands = CommandSkipList::new(commands);
    }

    /// Whether, after `Input::HandOverLeadership`, every group led here is led elsewhere or cannot be.
    pub fn has_handed_over(&self) -> bool {
        self.host.replicas.iter().all(Replica::has_handed_over)
    }

    /// Whether a new cluster's shard map is about to be replaced to put all slots in a few groups. On core 0 only.
    pub fn awaits_initial_slot_layout(&self) -> bool {
        self.shard_master.awaits_initial_slot_layout(&self.host)
    }

    /// How the commands that were executed here are distributed over slots.
    pub const fn slot_locality(&self) -> SlotLocalityStats {
        self.host.core.outbox.executor.slot_locality_stats
    }

    /// Returns when a delayed log write is due. Unlike the rest of [`Self::deadline`], this needs a precise timer.
    pub fn log_write_deadline(&self) -> Option<Time> {
        self.host.core.persistence.delayed_write_deadline()
    }

    /// Returns when more followers must be asked to confirm a pending read. This needs a precise timer.
    pub fn read_fan_out_deadline(&self) -> Option<Time> {
        self.host.read_timers.earliest()
    }

    /// Returns when the requests delayed for batching are released. This needs a precise timer.
    pub const fn batch_deadline(&self) -> Option<Time> {
        self.host.core.batch_timer.hold_requests_until()
    }

    /// Returns the epoch of this core's current shard map.
    pub fn map_epoch(&self) -> u64 {
        self.host.core.map.epoch
    }

    /// The members of each group led here, as an administrator would see them.
    pub fn groups_led(&self) -> impl Iterator<Item = GroupMembers> {
        let led = self.host.indexes().filter(|&i| self.host.replicas[i].is_leader());
        led.map(|i| describe_members(&self.host, i))
    }

    /// The slots that `group` serves by the state of its replica here, if there is one.
    pub fn served_slots(&self, group: GroupId) -> Option<&SlotSet> {
        self.host.index_of(group).map(|i| self.host.replicas[i].machine.served_slots())
    }

    /// Whether nothing is in flight: no log bytes, no command or read that awaits its outcome.
    pub fn is_quiescent(&self) -> bool {
        self.host.core.persistence.is_quiescent() && self.has_no_pending_requests()
    }

    /// Whether no command or read awaits its outcome here. The log may still be writing entries of
    /// groups led elsewhere.
    pub fn has_no_pending_requests(&self) -> bool {
        self.host.core.outbox.replies.is_empty()
            && self.host.merge_queues.is_quiescent()
            && self.host.replicas.iter().all(Replica::has_no_requests)
    }

    /// Asserts the invariants that must hold after every event-loop turn. For tests and simulators.
    pub fn check_invariants(&self) {
        self.host.replicas.iter().for_each(Replica::check_invariants);
        self.host.assert_memory_totals();
        self.host.assert_nothing_forgotten();
    }

    /// The leader of `group`, as far as is known here; `None` while the replica here knows none.
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.host.leader_of(group)
    }

    /// Returns the leader that clients of `group` are told to use. If this node is one of a multi-leader group's
    /// leaders, it returns itself, on the assumption that clients contact the node nearest to them.
    pub fn preferred_leader_for_clients(&self, group: GroupId) -> Option<NodeId> {
        self.host.preferred_leader_for_clients(group)
    }

    /// The cluster version that is in force. `None` until this core has confirmed one at which clients are served.
    pub fn cluster_version(&self) -> Option<ClusterVersion> {
        self.host.core.peers.is_version_confirmed.then(|| self.host.core.cluster_version())
    }

    /// Returns how long to wait after recovery for the wall clock to catch up with the last log entries' times.
    ///
    /// Entry timestamps cannot go back. If all members started with clocks behind their logs, the group's calendar time
    /// would have to, and every key would report an earlier expiry than it was given. Call [`Self::reset_clocks_to_last_entry`]
    /// after the wait.
    pub fn wall_clock_catch_up_delay(&self, now: Time) -> Micros {
        wall_clock_catch_up_delay(&self.host, now)
    }

    /// Resets each group's clock to its last entry's timestamp as of `now`. Only valid before the first input.
    pub fn reset_clocks_to_last_entry(&mut self, now: Time) {
        reset_clocks_to_last_entry(&mut self.host, now);
    }
}

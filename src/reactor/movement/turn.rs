//! The slot migration work of each event-loop turn: delivers messages to local leaders, and performs their effects.

use sunstar_base::{AlignedBuf, GroupId, Micros, NodeId, Slot, Time};
use sunstar_placement::{Command, META};
use sunstar_wire::movement::Message;

use super::SlotMover;
use super::paths::{MessageOrigin, Route};
use crate::config::window_bytes_within;
use crate::convert::map::encode_command;
use crate::core::{CoreState, KEYS_FREED_PER_TURN, RECLAIM_RETRY_DELAY};
use crate::host::Host;
use crate::state::ReplicaIndex;
use crate::state::memory::image_cost::CowImageMemoryCost;
use crate::state::movement::effects::{MessageToGroupLeader, MigrationEffects};
use crate::state::movement::import_budget::ImportBudget;
use crate::state::movement::report::{ProgressReporter, REPORT_REPEATS};
use crate::state::movement::view::MigrationResources;

/// The maximum bytes of queued migration messages. Further messages are dropped.
const INBOX_BYTES_MAX: usize = 32 << 20;

impl SlotMover {
    /// Queues a message from another group's leader to the leader of `group`, for the end of the event-loop turn.
    pub(crate) fn queue_message(
        &mut self,
        core: &mut CoreState,
        group: GroupId,
        origin: Option<MessageOrigin>,
        frame: &[u8],
    ) {
        if core.migration_inbox_bytes + frame.len() <= INBOX_BYTES_MAX {
            core.migration_inbox_bytes += frame.len();
            self.inbox.push_back((group, origin, AlignedBuf::copy_of(frame)));
        }
    }

    /// Has every group led here report its progress again, because group 0 has a new leader or
    /// there is a new map.
    pub(crate) fn resend_migration_progress(&mut self, host: &mut Host) {
        for i in host.indexes() {
            if host.replicas[i].is_slot_migration_leader() {
                self.schedule_progress_report(host, i);
            }
        }
    }

    /// If `node` leads the shard master, local leaders resend their slot migration progress, in case it missed that.
    pub(crate) fn resend_progress_if_master(&mut self, host: &mut Host, node: NodeId) {
        if host.core.known_leader(META) == Some(node) {
            self.resend_migration_progress(host);
        }
    }

    fn schedule_progress_report(&mut self, host: &mut Host, i: ReplicaIndex) {
        let replica = &mut host.replicas[i];
        replica.slot_migration.reported_term = replica.raft.term();
        replica.slot_migration.reporter =
            ProgressReporter { last_sent: None, repeats_left: REPORT_REPEATS };
        self.replicas_to_advance.insert(i);
    }

    /// Pops the oldest slot migration message. If its group is running a long command, requeues it and returns `None`.
    pub(crate) fn next_message(
        &mut self,
        host: &mut Host,
    ) -> Option<(GroupId, Option<MessageOrigin>, AlignedBuf)> {
        let (group, origin, frame) = self.inbox.pop_front()?;
        if host.index_of(group).is_some_and(|i| host.replicas[i].machine.is_suspended()) {
            self.inbox.push_back((group, origin, frame));
            return None;
        }
        host.core.migration_inbox_bytes -= frame.len();
        Some((group, origin, frame))
    }

    /// Runs the next slot migration step of each leader that is ready or due, and performs its effects.
    pub(crate) fn advance_slot_migrations(&mut self, host: &mut Host, now: Time) {
        while let Some(i) = self.timers.pop_expired(now) {
            host.replicas[i].slot_migration.next_step_at = None;
            self.replicas_to_advance.insert(i);
        }
        if self.replicas_to_advance.is_empty() {
            return;
        }
        for i in std::mem::take(&mut self.replicas_to_advance) {
            if host.replicas[i].machine.is_suspended() {
                self.replicas_to_advance.insert(i);
                continue;
            }
            self.timers.reschedule(i, host.replicas[i].slot_migration.next_step_at.take(), None);
            let resources = self.migration_resources(host, now, i);
            let map = host.core.shard_map_for_migration().clone();
            let effects = host.replicas[i].advance_slot_migrations(&map, resources, now);
            self.perform_effects(host, now, i, None, effects);
        }
    }

    /// Schedules a migration step, or the freeing of dropped slots, if the replica at `i` needs either.
    pub(crate) fn schedule_work(&mut self, host: &mut Host, i: ReplicaIndex) {
        let (replica, core) = (&host.replicas[i], &host.core);
        let term = replica.raft.term();
        if replica.is_slot_migration_leader() && replica.slot_migration.reported_term != term {
            self.schedule_progress_report(host, i);
        } else if replica
            .needs_migration_step(core.shard_map_for_migration().epoch, core.cluster_version())
        {
            self.replicas_to_advance.insert(i);
        }
        let machine = &host.replicas[i].machine;
        if machine.unfreed_key_count() > 0 && self.replicas_freeing_slots.insert(i) {
            self.free_slots_at = Some(Time(0));
        }
    }

    /// Schedules a migration step for a group whose incoming slots wait for memory, if more has become available.
    #[inline]
    pub(crate) fn resume_import_if_memory_free(&mut self, host: &mut Host, i: ReplicaIndex) {
        let replica = &mut host.replicas[i];
        let has_grown = replica.take_import_capacity_grew();
        if has_grown && replica.slot_migration.importer.reservation_shortfall_bytes().is_some() {
            self.replicas_to_advance.insert(i);
        }
    }

    pub(crate) fn measure_cow_images(
        &mut self,
        host: &mut Host,
        now: Time,
        costs: &mut Vec<CowImageMemoryCost>,
    ) {
        self.exporting_replicas.retain(|&i| {
            let replica = &mut host.replicas[i];
            replica.slot_migration.exporter.measure_cow_images(now, &replica.machine, costs);
            replica.slot_migration.exporter.has_exports()
        });
    }

    /// Returns the number of keys in dropped slots and discarded state machines whose memory is not freed yet.
    pub(crate) fn unreclaimed_key_count(&self, host: &Host) -> u64 {
        let reclaiming = self.replicas_freeing_slots.iter();
        let dropped = reclaiming.map(|&i| host.replicas[i].machine.unfreed_key_count() as u64);
        dropped.sum::<u64>() + host.core.states_to_free.key_count() as u64
    }

    /// Frees the memory of dropped slots and discarded state machines, up to the limit for one event-loop turn.
    pub(crate) fn reclaim_memory(&mut self, host: &mut Host, now: Time) {
        host.core.reclaim_memory(now);
        if self.free_slots_at.is_none_or(|at| at > now) {
            return;
        }
        let mut more = false;
        let replicas = &mut host.replicas;
        self.replicas_freeing_slots.retain(|&i| {
            let machine = &mut replicas[i].machine;
            more |= machine.free_dropped_keys(KEYS_FREED_PER_TURN);
            machine.unfreed_key_count() > 0
        });
        let held = !self.replicas_freeing_slots.is_empty();
        self.free_slots_at = held.then_some(if more { Time(0) } else { now + RECLAIM_RETRY_DELAY });
    }

    /// Handles a slot migration message of `length` bytes for replica `i`. Returns the total size of the messages and
    /// log entries that it produces.
    pub(crate) fn handle_group_message(
        &mut self,
        host: &mut Host,
        now: Time,
        i: ReplicaIndex,
        origin: Option<MessageOrigin>,
        message: Message<'_>,
        length: usize,
    ) -> usize {
        let is_overloaded = host.exceeds_in_flight_limit(length);
        // Drop incoming slot data while this group's cluster version lags: the sender may already use the newer one.
        let is_outdated =
            host.replicas[i].machine.cluster_version() < host.core.target_cluster_version();
        if (is_overloaded || is_outdated) && matches!(message, Message::PieceSent { .. }) {
            return 0;
        }
        match message {
            Message::DiskFull { node } => host.replicas[i].record_full_disk(node, now),
            Message::DiskHasRoom { node } => {
                _ = host.replicas[i].slot_migration.full_disks.remove(&node);
            }
            message => {
                let resources = self.migration_resources(host, now, i);
                let effects = host.replicas[i].handle_migration_message(message, resources, now);
                let bytes = effects.total_frame_bytes();
                self.perform_effects(host, now, i, origin, effects);
                return bytes;
            }
        }
        0
    }

    /// Returns the free memory, disk space and settings for the slot moves of the replica at `i`.
    fn migration_resources(&self, host: &Host, now: Time, i: ReplicaIndex) -> MigrationResources {
        let (config, persistence) = (&host.core.config, &host.core.persistence);
        let disk_full =
            persistence.is_full() || host.replicas[i].full_disks_block_quorum(Micros(0), now);
        let segment = if disk_full { 0 } else { persistence.log().segment_bytes() };
        let mut import_budget =
            ImportBudget::new(host.replicas[i].import_capacity_with_loans(&host.core.map), segment);
        let mut imports = 0;
        for &i in &self.leaders_with_import_capacity {
            let importer = &host.replicas[i].slot_migration.importer;
            importer.reserved_bytes_per_slot().for_each(|it| import_budget.deduct_log_space(it));
            imports += importer.flowing_fetch_count();
        }
        let window_bytes = window_bytes_within(host.core.in_flight_bytes_max());
        let window_share = |count: usize| window_bytes / count.max(1) as u64;
        MigrationResources {
            import_budget,
            disk_full,
            is_cow_memory_high: host.core.is_cow_memory_high(),
            piece_bytes: config.slot_piece_bytes.min(config.entry_bytes_max()),
            export_window_bytes: window_share(self.exporting_replicas.len()),
            import_window_bytes: window_share(imports),
            election_timeout: config.election_timeout,
            log_time: host.replicas[i].clock_state.estimate_log_time(now),
            map_epoch: host.core.shard_map_for_migration().epoch,
            cluster_version: host.core.cluster_version(),
        }
    }

    /// Performs the effects of a migration step. `origin` is the sender of the message that caused it, if any.
    fn perform_effects(
        &mut self,
        host: &mut Host,
        now: Time,
        i: ReplicaIndex,
        origin: Option<MessageOrigin>,
        effects: MigrationEffects,
    ) {
        let replica = &mut host.replicas[i];
        let reserved: u64 = replica.slot_migration.importer.reserved_bytes_per_slot().sum();
        if reserved > 0 {
            self.leaders_with_import_capacity.insert(i);
        } else {
            self.leaders_with_import_capacity.remove(&i);
        }
        let shortfall = replica.slot_migration.importer.reservation_shortfall_bytes();
        replica.reserve_for_slots(&mut host.core, now, reserved, shortfall);
        self.resume_import_if_memory_free(host, i);
        if host.replicas[i].slot_migration.exporter.has_exports() {
            self.exporting_replicas.insert(i);
        }
        let MigrationEffects {
            messages,
            control_frames,
            leader_queries,
            wake_at,
            has_more_to_send,
        } = effects;
        if has_more_to_send {
            self.replicas_to_advance.insert(i);
        }
        for (frame, reserved) in control_frames {
            host.queue_control_frame(i, &frame, reserved);
        }
        let sender = host.replicas[i].group;
        for MessageToGroupLeader { to, frame, is_retry } in messages {
            let route = match origin.filter(|origin| origin.sender_group == to) {
                Some(origin) => Route::ViaNode(origin.node),
                None if is_retry => Route::DirectAndRelayed,
                None => Route::LastKnown,
            };
            self.send_to_leader(host, now, sender, to, route, frame);
        }
        for group in leader_queries {
            host.core.query_location(group);
        }
        let moves = &mut host.replicas[i].slot_migration;
        if let Some(at) = wake_at
            && moves.next_step_at.is_none_or(|due| at < due)
        {
            assert!(at > now, "movements of a group: {at:?} is not after {now:?}");
            self.timers.reschedule(i, moves.next_step_at.replace(at), Some(at));
        }
    }

    /// Asks the shard master to record a manual change of `group` in the map. The message may be
    /// lost.
    pub(crate) fn report_manual_group_change(
        &mut self,
        host: &mut Host,
        now: Time,
        group: GroupId,
        command: &Command,
    ) {
        let message = Message::DoneByHand { command: &encode_command(command) };
        self.send_message(host, now, group, META, Route::LastKnown, &message);
    }
}

/// Drops the export of a slot, so that the destination group restarts the transfer.
pub(crate) fn drop_slot_export(host: &mut Host, group: GroupId, slot: Slot) {
    if let Some(i) = host.index_of(group) {
        host.replicas[i].slot_migration.exporter.drop_export(slot);
    }
}

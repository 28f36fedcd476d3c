//! The reactor's event loop: it owns all state, and calls each subsystem in order.
//!
//! Only this folder depends on [`Reactor`]. `incoming` dispatches messages, `agenda` runs the chores, `cluster` handles changes
//! of nodes and of the map, and `queries` answers the reactor's driver.

mod agenda;
mod cluster;
mod incoming;
mod pool_share;
mod queries;
mod raft_output;
pub(crate) mod relocating;

use sunstar_base::Time;
use sunstar_raft as raft;
use sunstar_wire::retries::Timeout;

use crate::admin::{AdminCaller, AdminRequests};
use crate::agreement::HashCheckSchedule;
use crate::backups::Backups;
use crate::clients::Invalidations;
use crate::clients::read_copies::{expire_read_buffers_if_due, schedule_read_buffer_expiry};
use crate::clients::routing::{
    handle_client_closed, reject_as_overloaded, route_client_frame, send_busy_notices,
};
use crate::config::{ReactorConfig, RecoverError};
use crate::effects::Effects;
use crate::host::Host;
use crate::images::CowImageLimiter;
use crate::input::Input;
use crate::leadership::LeaderTransferScheduler;
use crate::master::ShardMasterService;
use crate::master::own_address::AddressCorrection;
use crate::master::versions::{cap_version, try_confirm_cluster_version};
use crate::members::MembershipChecks;
use crate::members::locations::locate_group_if_leaderless;
use crate::members::presence::handle_snapshots_removed;
use crate::memory::turn::{report_usage_wake_waiters, update_replica_memory};
use crate::merging::turn::{forward_to_lanes, merge_lanes, next_entry_timestamp, schedule_merge};
use crate::messages::master::MasterRequest;
use crate::movement::SlotMover;
use crate::recovery::first_start::AwaitedNodesLogger;
use crate::recovery::{self, Recovered};
use crate::snapshots::making::{snapshot_chunk_written, snapshot_failed};
use crate::snapshots::transfer::{restore_received, spool_done};
use crate::state::ReplicaIndex;
use crate::status::usage::KeyspaceUsageTracker;
use crate::storage::disk_full::{segment_creation_failed, segment_ready};
use crate::storage::durable::{evict_old_entries, run_actions_after_log_write};
use crate::storage::old_entries::{handle_log_read, read_old_entries};
use crate::storage::rewriting::compact_log;
use crate::time::ClockTimers;
use crate::time::expiring::pause_key_removal;
use crate::users::state::AclUserReplicator;

/// One core's replicas, log, sessions and routing, as one deterministic state machine.
pub struct Reactor {
    pub(crate) host: Host,
    turn_count: u64,

    // The remaining fields hold the state of the reactor's subsystems.
    invalidations: Invalidations,
    admin: AdminRequests,
    awaited_nodes_logger: AwaitedNodesLogger,
    leader_transfers: LeaderTransferScheduler,
    members: MembershipChecks,
    clock_timers: ClockTimers,
    hash_checks: HashCheckSchedule,
    backups: Backups,
    cow_image_limiter: CowImageLimiter,
    slot_mover: SlotMover,
    shard_master: ShardMasterService,
    address_correction: Option<AddressCorrection>,
    users: AclUserReplicator,
    usage_tracker: KeyspaceUsageTracker,
}

impl Reactor {
    /// Handles one input. This is cheap, because most work is deferred to [`Reactor::finish_turn`].
    pub fn step(&mut self, now: Time, input: Input<'_>) {
        let host = &mut self.host;
        match input {
            Input::ClientFrame { connection, frame } => {
                route_client_frame(host, &mut self.backups, now, connection, frame);
            }
            Input::PeerFrame { from, frame } => self.handle_peer_frame(now, from, frame),
            Input::CoreMessage { from, message } => self.handle_core_message(now, from, message),
            Input::FrameForwardingFailed { connection, frame } => {
                reject_as_overloaded(&mut host.core, connection, frame);
            }
            Input::LogWritten { write_id } => {
                let ready = host.core.persistence.write_completed(write_id);
                run_actions_after_log_write(host, now, ready);
            }
            Input::LogReadDone { id, bytes } => handle_log_read(host, now, id, bytes),
            Input::SegmentReady { segment } => segment_ready(&mut host.core, segment),
            Input::SegmentCreationFailed { segment } => {
                segment_creation_failed(host, &mut self.leader_transfers, now, segment);
            }
            Input::SnapshotChunkWritten { snapshot_id } => {
                snapshot_chunk_written(host, now, snapshot_id);
            }
            Input::SnapshotFailed { snapshot_id } => snapshot_failed(host, now, snapshot_id),
            Input::SnapshotsRemoved { group } => handle_snapshots_removed(host, group),
            Input::SpoolDone { spool, result } => spool_done(host, now, spool, result),
            Input::AdminGroup { ticket, group, operation } => {
                self.run_group_operation(now, ticket, group, &operation);
            }
            Input::Placement { ticket, operation } => {
                let request = MasterRequest::Govern { author: None, operation };
                self.send_to_shard_master(now, AdminCaller::Local(ticket), request);
            }
            Input::AskMaster { ticket, request } => {
                self.send_to_shard_master(now, AdminCaller::Local(ticket), *request);
            }
            Input::UsersLoaded { table } => self.users.load_stored(&mut host.core, table),
            Input::UsersWritten { version } => self.users.mark_version_on_disk(version),
            Input::ShardMapWritten { epoch } => self.map_written(now, epoch),
            Input::MapFromHandshake { epoch, bytes } => {
                self.shard_master.receive_map(host, &mut self.slot_mover, now, epoch, bytes);
            }
            Input::NodeUp { node, incarnation, is_first_incarnation, core_count } => {
                self.handle_node_up(now, node, incarnation, is_first_incarnation, core_count);
            }
            Input::NodeDown { node } => self.handle_node_down(now, node),
            Input::PeerLinkReset { peer } => self.handle_link_reset(now, peer.node),
            Input::HandOverLeadership => self.leader_transfers.hand_over_all(host, now),
            Input::TrackKeyChanges { enabled } => self.invalidations.set_enabled(host, enabled),
            Input::ClientsPaused { until } => pause_key_removal(host, now, until),
            Input::PubSub(message) => {
                let (broker, nodes) = host.core.pubsub_broker_and_nodes();
                broker.handle_gateway(nodes, now, message);
            }
            Input::CapClusterVersion { version_max } => cap_version(host, version_max),
            Input::Advertise(node) => {
                self.address_correction = Some(AddressCorrection::new(now, node.clone()));
            }
            Input::LeaderZone { nodes } => {
                if *nodes != *host.core.peers.leader_zone_nodes {
                    nodes.clone_into(&mut host.core.peers.leader_zone_nodes);
                    self.leader_transfers.schedule_leader_check(&host.core, now);
                }
            }
            Input::GatherSlotsAtBootstrap => self.shard_master.enable_initial_gathering(),
            Input::SuperviseAtBootstrap { auto_balance } => {
                self.shard_master.enable_supervision(auto_balance);
            }
            Input::SetFullMeshNodeLimit { nodes_max } => {
                host.core.peers.set_full_mesh_limit(nodes_max);
            }
            Input::WallClockChanged { offset_us } => {
                self.clock_timers.set_wall_clock_offset(&mut host.core, now, offset_us);
            }
            // Commands already accepted from a closed connection are still executed.
            Input::ClientClosed { connection } => handle_client_closed(host, now, None, connection),
            Input::Tick => {}
        }
    }

    /// Ends an event-loop turn: proposes, replicates and applies entries, and adds the resulting I/O to `effects`.
    pub fn finish_turn(&mut self, now: Time, effects: &mut Effects) {
        self.turn_count += 1;
        self.host.core.long_commands.current_turn += 1;
        send_busy_notices(&mut self.host);
        // Timers and chores come first: they may depose a leader, free memory or end a pause, and they propose too.
        self.tick_replicas(now);
        self.do_chores(now);
        self.propose(now);
        self.replicate_and_apply(now);
        // All groups have staged their records by now, so they share one write.
        self.write_log(now, effects);
        self.settle(now, effects);
        // Last, so that each peer and each client gets one frame for all that the turn has made.
        self.send(now, effects);
    }

    /// When the next turn is needed even if nothing arrives: at once while entries wait to be
    /// applied.
    pub fn deadline(&self) -> Time {
        if !self.host.replicas_to_process.is_empty() || self.host.merge_queues.has_pending_work() {
            return Time(0);
        }
        let deadlines = [
            self.host.timers.earliest(),
            self.host.read_timers.earliest(),
            self.host.core.deadline(),
            self.chores_deadline(),
            self.users.deadline(),
            self.cow_image_limiter.deadline(),
            self.host.core.broker.deadline(),
            self.host.core.outbox.replies.deadline(),
        ];
        deadlines.into_iter().flatten().fold(Time(u64::MAX), Time::min)
    }

    /// Recovers a core as it was when its process ended.
    ///
    /// # Errors
    /// If entries are missing between a snapshot and its log, the map is lost, or a newer program wrote the log.
    pub fn new(
        now: Time,
        config: ReactorConfig,
        recovered: Recovered,
    ) -> Result<Self, RecoverError> {
        let (mut core, mut replicas) = recovery::recover(now, config, recovered)?;
        for replica in &mut replicas {
            replica.reserve_for_log();
            replica.update_log_clock(now);
            replica.report_applied_index_to_raft(&core, now);
        }
        core.log_retention.replicas_with_unloaded_payloads =
            (0..replicas.len()).map(ReplicaIndex).collect();
        let versions = replicas.iter().map(|replica| replica.machine.cluster_version());
        core.peers.cluster_versions.in_force = versions.max().unwrap_or_default();
        let seed = core.config.seed;
        let mut reactor = Self {
            host: Host::new(core, replicas),
            clock_timers: ClockTimers::default(),
            admin: AdminRequests::new(seed),
            hash_checks: HashCheckSchedule::default(),
            slot_mover: SlotMover::new(seed),
            backups: Backups::default(),
            cow_image_limiter: CowImageLimiter::default(),
            awaited_nodes_logger: AwaitedNodesLogger::new(now),
            shard_master: ShardMasterService::default(),
            address_correction: None,
            users: AclUserReplicator::default(),
            members: MembershipChecks::new(now),
            leader_transfers: LeaderTransferScheduler::new(now),
            invalidations: Invalidations::default(),
            usage_tracker: KeyspaceUsageTracker::default(),
            turn_count: 0,
        };
        reactor.leader_transfers.campaign_if_preferred_leader(&mut reactor.host, now);
        Ok(reactor)
    }

    /// Fires the Raft timers that have expired.
    fn tick_replicas(&mut self, now: Time) {
        // Just discard expired read timers: their only job is to wake the core punctually. The next loop ticks Raft for
        // them, since `timers` has the same deadlines.
        while let Some(i) = self.host.read_timers.pop_expired(now) {
            self.host.replicas[i].read_timer = None;
        }
        while let Some(i) = self.host.timers.pop_expired(now) {
            // Timers are rearmed lazily when they fire, because every heartbeat postpones most deadlines.
            if self.host.replicas[i].raft.deadline() <= now {
                let Host { core, replicas, .. } = &mut self.host;
                let timeout = core.config.election_timeout;
                let grace = core.peers.large_batches.extra_quorum_timeout(now, timeout);
                replicas[i].raft.allow_silence(grace);
                self.host.step_raft(now, i, raft::Input::Tick);
                // Only a leader has periodic work. Any other timer means that an answer is missing.
                if !self.host.replicas[i].is_leader() {
                    Timeout::Raft.count();
                }
                let next = self.host.replicas[i].raft.deadline();
                assert!(next > now, "a tick moves the deadline on: {next:?} at {now:?}");
            }
            self.host.rearm_timer(i);
        }
    }

    /// Proposes the queued client and internal commands to Raft, if the log can be written. While the core is waiting
    /// to collect a larger batch, it starts neither proposals nor read-index rounds.
    fn propose(&mut self, now: Time) {
        if self.host.core.batch_timer.poll_is_delaying(now) {
            return;
        }
        while let Some(i) = self.host.core.batch_timer.pop_replica_with_delayed_reads() {
            self.host.schedule_replica(i);
        }
        if self.backups.pauses_writes() {
            return;
        }
        forward_to_lanes(&mut self.host, now);
        let accepts =
            self.host.core.persistence.can_write() || self.host.core.persistence.is_full();
        if accepts || self.host.core.disk_stall.is_active() {
            let mut queued = std::mem::take(&mut self.host.replicas_to_propose);
            queued.retain(|&i| {
                // Only leaders wait for the disk. Any other replica just redirects its clients to the leader.
                if !accepts && self.host.replicas[i].is_leader() {
                    return true;
                }
                self.host.schedule_replica(i);
                let wall = next_entry_timestamp(&mut self.host, i, now);
                self.host.replicas[i].propose(&mut self.host.core, now, wall);
                self.host.replicas[i].has_queued_proposals()
            });
            assert!(self.host.replicas_to_propose.is_empty(), "proposing queues no other replica");
            self.host.replicas_to_propose = queued;
        }
    }

    /// Stages and sends the replicas' new entries, applies their committed ones, and answers their reads.
    fn replicate_and_apply(&mut self, now: Time) {
        if !self.host.core.snapshots.restore_queue.is_empty() {
            restore_received(&mut self.host, now);
        }
        self.process_replicas(now);
        if self.host.merge_queues.has_pending_work() && merge_lanes(&mut self.host, now) {
            self.process_replicas(now);
        }
        // A replica is retired only after its output, so that the record of its removal is its last.
        self.members.retire_removed_replicas(&mut self.host, now);
    }

    fn write_log(&mut self, now: Time, effects: &mut Effects) {
        compact_log(&mut self.host, now, effects);
        self.host.core.persistence.issue_writes(now, effects);
        // Some actions wait for the log to be durable without adding to it. With no write in flight, they can run now.
        let ready = self.host.core.persistence.take_ready_actions();
        if !ready.is_empty() {
            run_actions_after_log_write(&mut self.host, now, ready);
            self.process_replicas(now);
            self.host.core.persistence.issue_writes(now, effects);
        }
        self.leader_transfers.check_for_disk_stall(&mut self.host.core, now);
    }

    /// Does what the applied entries call for: takes and limits images, frees memory, and adopts versions and users.
    /// Each step begins with an inlined test of its mark.
    fn settle(&mut self, now: Time, effects: &mut Effects) {
        let Self { host, slot_mover, backups, .. } = self;
        backups.take_requested_images(host);
        self.usage_tracker.measure_missed_groups(host);
        self.cow_image_limiter.enforce_budget(host, slot_mover, backups, now);
        slot_mover.reclaim_memory(host, now);
        expire_read_buffers_if_due(host, now);
        report_usage_wake_waiters(&mut host.core, now);
        evict_old_entries(&mut self.host, now);
        read_old_entries(&mut self.host, now, effects);
        if !self.host.core.peers.is_version_confirmed {
            try_confirm_cluster_version(&mut self.host);
        }
        if self.host.core.peers.is_monitored_set_stale() {
            self.recompute_monitored_set(effects);
        }
        self.users.sync_table(&mut self.host, &mut self.admin, now, effects);
    }

    fn send(&mut self, now: Time, effects: &mut Effects) {
        let core = &mut self.host.core;
        core.broker.flush_if_due(&mut core.peers, &core.map, now, effects);
        core.snapshots.outgoing.send(now, &mut core.peers);
        core.snapshots.outgoing.serve_spools(&mut core.snapshots.spool_tasks);
        core.outbox.executor.report_deliveries(now, &core.broker, &mut core.outbox.replies);
        self.handle_address_answers(now);
        self.drain_into_effects(effects);
        let core = &mut self.host.core;
        for send in &effects.peer_sends {
            let bytes = send.bytes.len() as u64;
            core.peers.large_batches.record_sent_batch(now, bytes, core.config.election_timeout);
        }
    }

    fn drain_into_effects(&mut self, effects: &mut Effects) {
        let core = &mut self.host.core;
        core.peers.drain_into_effects(effects);
        core.outbox.replies.drain(effects);
        effects.core_sends.append(&mut core.cross_core_sends);
        core.snapshots.drain_into_effects(effects);
        self.admin.drain_into_effects(effects);
        self.shard_master.drain_into_effects(effects);
        self.invalidations.drain_into_effects(effects);
    }

    /// Processes the Raft output of each replica in `Host::replicas_to_process`.
    fn process_replicas(&mut self, now: Time) {
        // Replicas are processed in the order in which they were scheduled, which is deterministic.
        let mut touched = std::mem::take(&mut self.host.replicas_to_process);
        let mut needs_check = false;
        // With a lease, reads need no read-index round, so they are not delayed for batching.
        let reads_wait = self.host.core.batch_timer.hold_requests_until().is_some()
            && self.host.core.config.lease.is_none();
        for &i in &touched {
            let replica = &mut self.host.replicas[i];
            replica.needs_processing = false;
            if !replica.is_multi_lane() && !reads_wait {
                replica.start_read_round(&mut self.host.core, now);
            }
            replica.process_output(&mut self.host.core, now);
            if reads_wait && replica.requests.reads.due_round_id().is_some() {
                self.host.core.batch_timer.delay_replica_reads(i);
            }
            needs_check |= replica.needs_leader_check(&self.host.core);
            if replica.raft.deadline() < replica.raft_deadline {
                self.host.timers.remove(replica.raft_deadline, i);
                self.host.rearm_timer(i);
            }
            self.host.rearm_read_timer(i);
            self.notify_subsystems(now, i);
        }
        if needs_check {
            self.leader_transfers.schedule_leader_check(&self.host.core, now);
        }
        assert!(self.host.replicas_to_process.is_empty(), "performing touches no other replica");
        touched.retain(|&i| {
            let replica = &mut self.host.replicas[i];
            replica.needs_processing = replica.has_more_to_apply() || replica.has_reads_to_answer();
            replica.needs_processing
        });
        // Rotate the order, so that the same replica does not always use up the per-turn limits.
        let first = touched.len().min(1);
        touched.rotate_left(first);
        self.host.replicas_to_process = touched;
    }

    /// Lets each subsystem react after the replica at `i` was processed.
    fn notify_subsystems(&mut self, now: Time, i: ReplicaIndex) {
        let Self { host, slot_mover, members, clock_timers, shard_master, admin, users, .. } = self;
        host.update_memory_usage(i);
        update_replica_memory(host, now, i);
        slot_mover.resume_import_if_memory_free(host, i);
        schedule_read_buffer_expiry(host, now, i);
        members.announce_location(host, slot_mover, i);
        locate_group_if_leaderless(host, now, i);
        members.update_presence(host, now, i);
        self.hash_checks.schedule_check_if_needed(host, now, i);
        schedule_merge(host, i);
        slot_mover.schedule_work(host, i);
        clock_timers.schedule_expiry(host, now, i);
        clock_timers.schedule_wall_clock_check(host, now, i);
        shard_master.on_entries_applied(host, slot_mover, admin, users, now, i);
        members.schedule_if_members_differ(host, now, i);
        shard_master.schedule_upgrade(host, i);
        let replica = &host.replicas[i];
        if replica.is_hosted() {
            host.core.peers.ensure_members_monitored(replica.group, &replica.raft);
        }
        if self.invalidations.is_enabled() {
            self.invalidations.collect(host, i);
        }
    }
}

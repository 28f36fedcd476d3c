//! The reactor's event loop: it owns all state, and calls each subsystem in order.
//!
//! Only this folder depends on [`Reactor`]. `incoming` dispatches messages, `cluster` handles changes of nodes and of
//! the map, and `queries` answers the reactor's driver.

mod cluster;
mod incoming;
mod queries;
mod raft_output;

use sunstar_base::{ClusterVersion, Time};
use sunstar_raft as raft;
use sunstar_wire::peer::PeerVersions;

use crate::admin::{AdminRequests, Caller};
use crate::agreement::HashCheckSchedule;
use crate::backups::Backups;
use crate::clients::Invalidations;
use crate::clients::read_copies::{expire_read_copies, track_read_copies};
use crate::clients::routing::{
    handle_client_closed, reject_unforwarded, route_client_frame, send_busy_notices,
};
use crate::config::{ReactorConfig, RecoverError};
use crate::effects::Effects;
use crate::host::Host;
use crate::images::CowImageLimiter;
use crate::input::Input;
use crate::leadership::Handovers;
use crate::master::MasterService;
use crate::master::supervising::supervise_new_cluster;
use crate::master::versions::{cap_version, update_version_trust};
use crate::members::MembershipChecks;
use crate::members::locations::query_if_leaderless;
use crate::members::presence::handle_snapshots_removed;
use crate::memory::eviction::evict_if_needed;
use crate::memory::turn::{finish_memory_turn, resume_memory_waiters, update_replica_memory};
use crate::merging::turn::{forward_to_lanes, merge_lanes, next_timestamp, schedule_merge};
use crate::messages::master::MasterRequest;
use crate::movement::SlotMover;
use crate::planted::{PlantedBug, is_planted};
use crate::recovery::first_start::FirstStart;
use crate::recovery::{self, Recovered};
use crate::snapshots::making::{snapshot_failed, snapshot_written};
use crate::snapshots::transfer::restore_received;
use crate::status::usage::UsageTracker;
use crate::storage::disk_full::{segment_failed, segment_ready};
use crate::storage::durable::{evict_old_entries, run_durable_actions};
use crate::storage::old_entries::{handle_log_read, read_old_entries};
use crate::storage::rewriting::free_segments;
use crate::time::ClockTimers;
use crate::time::expiring::pause_key_removal;
use crate::users::state::UserReplicator;

/// One core's replicas, log, sessions and routing, as one deterministic state machine.
pub struct Reactor {
    pub(crate) host: Host,
    turn_count: u64,

    // The remaining fields hold the state of the reactor's subsystems.
    invalidations: Invalidations,
    admin: AdminRequests,
    first_start: FirstStart,
    handovers: Handovers,
    members: MembershipChecks,
    clock_timers: ClockTimers,
    hash_checks: HashCheckSchedule,
    backups: Backups,
    image_limiter: CowImageLimiter,
    movement: SlotMover,
    master_service: MasterService,
    users: UserReplicator,
    usage_tracker: UsageTracker,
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
            Input::NotForwarded { connection, frame } => {
                reject_unforwarded(&mut host.core, connection, frame);
            }
            Input::LogWritten { write_id } => {
                let ready = host.core.persistence.write_completed(write_id);
                run_durable_actions(host, now, ready);
            }
            Input::LogReadDone { id, bytes } => handle_log_read(host, now, id, bytes),
            Input::SegmentReady { segment } => segment_ready(&mut host.core, segment),
            Input::SegmentFailed { segment } => {
                segment_failed(host, &mut self.handovers, now, segment);
            }
            Input::SnapshotWritten { snapshot } => snapshot_written(host, now, snapshot),
            Input::SnapshotFailed { snapshot } => snapshot_failed(host, now, snapshot),
            Input::SnapshotsRemoved { group } => handle_snapshots_removed(host, group),
            Input::AdminGroup { ticket, group, operation } => {
                self.run_group_operation(now, ticket, group, &operation);
            }
            Input::Placement { ticket, operation } => {
                let request = MasterRequest::Govern { author: None, operation };
                self.ask_master(now, Caller::Local(ticket), request);
            }
            Input::AskMaster { ticket, request } => {
                self.ask_master(now, Caller::Local(ticket), *request);
            }
            Input::UsersLoaded { table } => self.users.load_stored(&mut host.core, table),
            Input::UsersWritten { version } => self.users.mark_stored(version),
            Input::MapWritten { epoch } => self.map_written(now, epoch),
            Input::MapReceived { epoch, bytes } => {
                self.master_service.receive_map(host, &mut self.movement, now, epoch, bytes);
            }
            Input::NodeUp { node, incarnation, is_first, smp } => {
                self.node_up(now, node, incarnation, is_first, smp);
            }
            Input::NodeDown { node } => self.node_down(now, node),
            Input::PeerLinkReset { peer } => self.reset_peer(now, peer.node),
            Input::HandOverLeadership => self.handovers.hand_over_all(host, now),
            Input::TrackChanges { enabled } => self.invalidations.set_enabled(host, enabled),
            Input::ClientsPaused { until } => pause_key_removal(host, now, until),
            Input::PubSub(message) => {
                let (broker, nodes) = host.core.broker_and_nodes();
                broker.handle_gateway(nodes, now, message);
            }
            Input::CapClusterVersion { version_max } => cap_version(host, version_max),
            Input::LeaderZone { nodes } => {
                if *nodes != *host.core.peers.leader_zone {
                    nodes.clone_into(&mut host.core.peers.leader_zone);
                    self.handovers.schedule_leader_check(&host.core, now);
                }
            }
            Input::ConcentrateSlotsAtBootstrap => {
                self.master_service.concentrate_slots_at_bootstrap();
            }
            Input::SuperviseAtFirstStart { auto_balance } => {
                self.master_service.enable_supervision(auto_balance);
            }
            Input::LimitFullMesh { nodes_max } => host.core.peers.set_full_mesh_limit(nodes_max),
            Input::WallClockChanged { offset } => {
                self.clock_timers.set_wall_offset(&mut host.core, now, offset);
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
        self.tick(now);
        self.backups.expire_sessions(&mut self.host.core, now);
        resume_memory_waiters(&mut self.host, now);
        evict_if_needed(&mut self.host, now, self.backups.pauses_writes());
        self.clock_timers.propose_key_expiry(&mut self.host, now, self.backups.pauses_writes());
        self.move_slots(now);
        self.hash_checks.compare_states(&mut self.host, now);
        self.master_service.bootstrap_master(&mut self.host, now);
        self.master_service.reconcile(&mut self.host, &mut self.movement, now);
        self.master_service.raise_versions(&mut self.host, now);
        self.master_service.concentrate_initial_slots(&mut self.host, now);
        supervise_new_cluster(&mut self.host, now);
        self.master_service.admit_waiting(&mut self.host, &mut self.admin, now);
        self.master_service.check_idle_groups(&mut self.host, now);
        self.master_service.supervise(&mut self.host, now);
        self.clock_timers.correct_dates(&mut self.host, now);
        self.propose(now);
        restore_received(&mut self.host);
        self.process_replicas(now);
        if merge_lanes(&mut self.host, now) {
            self.process_replicas(now);
        }
        self.members.retire_departed(&mut self.host, now);
        free_segments(&mut self.host, now, effects);
        self.host.core.persistence.issue_writes(now, effects);
        // Actions that wait for durability but added no log record can run at once if no log write is in flight.
        let ready = self.host.core.persistence.take_ready_actions();
        if !ready.is_empty() {
            run_durable_actions(&mut self.host, now, ready);
            self.process_replicas(now);
            self.host.core.persistence.issue_writes(now, effects);
        }
        self.handovers.watch_disk(&mut self.host.core, now);
        self.backups.take_requested_images(&mut self.host);
        self.usage_tracker.measure_missed_groups(&self.host);
        let Self { host, movement, backups, .. } = self;
        self.image_limiter.enforce_budget(host, movement, backups, now);
        self.movement.reclaim_memory(&mut self.host, now);
        expire_read_copies(&mut self.host, now);
        finish_memory_turn(&mut self.host.core, now);
        evict_old_entries(&mut self.host, now);
        read_old_entries(&mut self.host, now, effects);
        if is_planted(PlantedBug::MapUnkept)
            && let Some(epoch) = self.master_service.writing_epoch()
        {
            self.map_written(now, epoch);
        }
        update_version_trust(&mut self.host);
        self.update_unwatched_nodes(effects);
        self.users.sync_table(&mut self.host, &mut self.admin, now, effects);
        let core = &mut self.host.core;
        core.broker.flush_if_due(&mut core.peers, &core.map, now, effects);
        core.snapshots.outgoing.send(now, &mut core.peers);
        core.peers.drain_into(effects);
        for send in &effects.peer_sends {
            let bytes = send.bytes.len() as u64;
            core.peers.large_batches.record(now, bytes, core.config.election_timeout);
        }
        core.outbox.replies.drain(core.broker.undelivered_batches(now), effects);
        effects.core_sends.append(&mut core.mesh_sends);
        self.admin.drain_into(effects);
        self.master_service.drain_into(effects);
        core.snapshots.drain_into(effects);
        self.invalidations.drain_into(effects);
    }

    /// When the next turn is needed even if nothing arrives: at once while entries wait to be
    /// applied.
    pub fn deadline(&self) -> Time {
        if !self.host.touched_replicas.is_empty() || self.host.merge_queues.has_pending_work() {
            return Time(0);
        }
        let deadlines = [
            self.host.timers.next(),
            self.host.reads_timers.next(),
            self.host.core.deadline(),
            self.clock_timers.deadline(),
            self.members.deadline(),
            self.master_service.deadline(),
            self.users.deadline(),
            self.hash_checks.deadline(),
            self.movement.deadline(),
            self.backups.deadline(),
            self.host.core.memory.deadline(),
            self.image_limiter.deadline(),
            self.host.core.broker.deadline(),
        ];
        deadlines.into_iter().flatten().fold(self.handovers.deadline(), Time::min)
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
            replica.report_state_index(&core, now);
        }
        core.retention.unloaded_replicas = (0..replicas.len()).collect();
        let versions = replicas.iter().map(|replica| replica.machine.version());
        let in_force = versions.max().unwrap_or_default();
        core.peers.versions = PeerVersions { newest: ClusterVersion::NEWEST, in_force };
        let seed = core.config.seed;
        let mut reactor = Self {
            host: Host::new(core, replicas),
            clock_timers: ClockTimers::default(),
            admin: AdminRequests::new(seed),
            hash_checks: HashCheckSchedule::default(),
            movement: SlotMover::new(seed),
            backups: Backups::default(),
            image_limiter: CowImageLimiter::default(),
            first_start: FirstStart::new(now),
            master_service: MasterService::default(),
            users: UserReplicator::default(),
            members: MembershipChecks::new(now),
            handovers: Handovers::new(now),
            invalidations: Invalidations::default(),
            usage_tracker: UsageTracker::default(),
            turn_count: 0,
        };
        reactor.handovers.campaign_where_preferred(&mut reactor.host, now);
        Ok(reactor)
    }

    fn tick(&mut self, now: Time) {
        // Expired read timers only wake the core on time. `timers` has the same deadlines, and ticks Raft.
        while let Some(i) = self.host.reads_timers.pop_expired(now) {
            self.host.replicas[i].reads_timer = None;
        }
        while let Some(i) = self.host.timers.pop_expired(now) {
            // Timers are rearmed lazily when they fire, because every heartbeat postpones most deadlines.
            if self.host.replicas[i].raft.deadline() <= now {
                let Host { core, replicas, .. } = &mut self.host;
                let grace =
                    core.peers.large_batches.grace_period(now, core.config.election_timeout);
                replicas[i].raft.allow_silence(grace);
                self.host.step_raft(now, i, raft::Input::Tick);
                let next = self.host.replicas[i].raft.deadline();
                assert!(next > now, "a tick moves the deadline on: {next:?} at {now:?}");
            }
            self.host.rearm_timer(i);
        }
        for (group, to) in self.host.core.snapshots.outgoing.check_timeouts(now) {
            let Some(i) = self.host.index_of(group) else { continue };
            self.host.step_raft(now, i, raft::Input::SnapshotFailed { to });
        }
        self.handovers.check_leaders_if_due(&mut self.host, now);
        self.members.reconcile(&mut self.host, &mut self.movement, now);
        self.master_service.resend_map(&mut self.host, &mut self.movement, now);
        self.first_start.log_awaited_nodes(&self.host, now);
    }

    /// Turns the queued client and control commands into entries, if the log accepts a write. Starts neither entries
    /// nor read rounds while requests are delayed for batching.
    fn propose(&mut self, now: Time) {
        if self.host.core.batcher.update_delay(now) {
            return;
        }
        while let Some(i) = self.host.core.batcher.pop_delayed_replica() {
            if !is_planted(PlantedBug::BeatForgetsReads) {
                self.host.touch(i);
            }
        }
        if self.backups.pauses_writes() {
            return;
        }
        forward_to_lanes(&mut self.host, now);
        let accepts =
            self.host.core.persistence.can_write() || self.host.core.persistence.is_full();
        if accepts || self.host.core.disk_stall.is_active() {
            let mut queued = std::mem::take(&mut self.host.proposal_queue);
            queued.retain(|&i| {
                // Only leaders wait for the disk. Any other replica just redirects its clients to the leader.
                if !accepts && self.host.replicas[i].is_leader() {
                    return true;
                }
                self.host.touch(i);
                let wall = next_timestamp(&mut self.host, i, now);
                self.host.replicas[i].propose(&mut self.host.core, now, wall);
                self.host.replicas[i].has_queued_proposals()
            });
            assert!(self.host.proposal_queue.is_empty(), "proposing queues no other replica");
            self.host.proposal_queue = queued;
        }
    }

    /// Processes the Raft output of each replica in `Host::touched_replicas`.
    fn process_replicas(&mut self, now: Time) {
        // Replicas are processed in the order in which they were scheduled, which is deterministic.
        let mut touched = std::mem::take(&mut self.host.touched_replicas);
        let mut needs_check = false;
        // With a lease, reads need no read-index round, so they are not delayed for batching.
        let reads_wait =
            self.host.core.batcher.release_at().is_some() && self.host.core.config.lease.is_none();
        for &i in &touched {
            let replica = &mut self.host.replicas[i];
            replica.needs_processing = false;
            if !replica.is_multi_lane() && !reads_wait {
                replica.start_read_round(&mut self.host.core, now);
            }
            replica.process_output(&mut self.host.core, now);
            if reads_wait && replica.requests.reads.due_round_id().is_some() {
                self.host.core.batcher.delay_reads_of(i);
            }
            needs_check |= replica.needs_leader_check(&self.host.core);
            if replica.raft.deadline() < replica.timer {
                self.host.timers.remove(replica.timer, i);
                self.host.rearm_timer(i);
            }
            self.host.rearm_read_timer(i);
            self.notify_subsystems(now, i);
        }
        if needs_check {
            self.handovers.schedule_leader_check(&self.host.core, now);
        }
        assert!(self.host.touched_replicas.is_empty(), "performing touches no other replica");
        touched.retain(|&i| {
            let replica = &mut self.host.replicas[i];
            replica.needs_processing = replica.has_more_to_apply() || replica.has_more_to_answer();
            replica.needs_processing
        });
        // Rotate the order, so that the same replica does not always use up the per-turn limits.
        let first = touched.len().min(1);
        touched.rotate_left(first);
        self.host.touched_replicas = touched;
    }

    /// Lets each subsystem react after the replica at `i` was processed.
    fn notify_subsystems(&mut self, now: Time, i: usize) {
        let Self { host, movement, members, clock_timers, master_service, admin, users, .. } = self;
        host.update_usage(i);
        update_replica_memory(host, now, i);
        movement.wake_on_capacity(host, i);
        track_read_copies(host, now, i);
        members.announce_location(host, movement, i);
        query_if_leaderless(host, now, i);
        members.update_presence(host, now, i);
        self.hash_checks.schedule(host, now, i);
        schedule_merge(host, i);
        movement.schedule_work(host, i);
        clock_timers.schedule_expiry(host, now, i);
        clock_timers.schedule_date_check(host, now, i);
        master_service.after_apply(host, movement, admin, users, now, i);
        members.watch_members(host, now, i);
        master_service.schedule_upgrade(host, i);
        let replica = &host.replicas[i];
        if replica.is_hosted() {
            host.core.peers.watch_group_peers(replica.group, &replica.raft);
        }
        if self.invalidations.is_enabled() {
            self.invalidations.collect(host, i);
        }
    }
}

//! The reactor itself: it owns the tables and each topic's state, and calls the topics in the order of a turn.
//!
//! Only this folder knows [`Reactor`]. `incoming` passes messages to their topics, `cluster` is what several topics do when
//! a node or the map changes, and `queries` answers the reactor's driver.

mod cluster;
mod incoming;
mod performing;
mod queries;

use sunstar_base::{ClusterVersion, Time};
use sunstar_raft as raft;
use sunstar_wire::peer::Versions;

use crate::admin::{Administration, Asker};
use crate::agreement::Comparisons;
use crate::backups::Backups;
use crate::clients::Changes;
use crate::clients::read_copies::{expire_read_copies, note_read_copies};
use crate::clients::routing::{client_closed, client_frame, give_notices, not_forwarded};
use crate::config::{ReactorConfig, RecoverError};
use crate::effects::Effects;
use crate::host::Host;
use crate::images::Images;
use crate::input::Input;
use crate::leadership::Handovers;
use crate::master::Placement;
use crate::master::supervising::supervise_new_cluster;
use crate::master::versions::{hold_version, review_trust};
use crate::members::Reviews;
use crate::members::presence::snapshots_removed;
use crate::members::whereabouts::ask_whereabouts;
use crate::memory::evicting::evict;
use crate::memory::turn::{note_memory, review_memory, settle_memory};
use crate::merging::turn::{merge_lanes, next_stamp, note_merging, pass_commands_on};
use crate::messages::master::MasterRequest;
use crate::movement::Movement;
use crate::planted::{PlantedBug, is_planted};
use crate::recovery::first_start::FirstStart;
use crate::recovery::{self, Recovered};
use crate::snapshots::making::{snapshot_failed, snapshot_written};
use crate::snapshots::transfer::restore_received;
use crate::status::usage::Search;
use crate::storage::disk_full::{segment_failed, segment_ready};
use crate::storage::durable::{let_go_of_entries, release};
use crate::storage::old_entries::{log_read, read_old_entries};
use crate::storage::rewriting::free_segments;
use crate::time::Alarms;
use crate::time::expiring::keep_data;
use crate::users::state::Users;

/// One core's replicas, log, sessions and routing, as one deterministic state machine.
pub struct Reactor {
    pub(crate) host: Host,
    turns: u64,

    // The topics' own state.
    changes: Changes,
    administration: Administration,
    first_start: FirstStart,
    handovers: Handovers,
    reviews: Reviews,
    alarms: Alarms,
    comparisons: Comparisons,
    backups: Backups,
    images: Images,
    movement: Movement,
    placement: Placement,
    users: Users,
    search: Search,
}

impl Reactor {
    /// Takes one input in. Cheap: the work of a turn is done in [`Reactor::finish_turn`].
    pub fn step(&mut self, now: Time, input: Input<'_>) {
        match input {
            Input::ClientFrame { connection, frame } => {
                client_frame(&mut self.host, &mut self.backups, now, connection, frame);
            }
            Input::PeerFrame { from, frame } => self.peer_frame(now, from, frame),
            Input::CoreMessage { from, message } => self.core_message(now, from, message),
            Input::NotForwarded { connection, frame } => {
                not_forwarded(&mut self.host.core, connection, frame);
            }
            Input::LogWritten { write } => {
                let ready = self.host.core.persistence.written(write);
                release(&mut self.host, now, ready);
            }
            Input::LogReadDone { read, bytes } => log_read(&mut self.host, now, read, bytes),
            Input::SegmentReady { segment } => segment_ready(&mut self.host.core, segment),
            Input::SegmentFailed { segment } => {
                segment_failed(&mut self.host, &mut self.handovers, now, segment);
            }
            Input::SnapshotWritten { snapshot } => snapshot_written(&mut self.host, now, snapshot),
            Input::SnapshotFailed { snapshot } => snapshot_failed(&mut self.host, now, snapshot),
            Input::SnapshotsRemoved { group } => snapshots_removed(&mut self.host, group),
            Input::Administer { ticket, group, operation } => {
                self.administer(now, ticket, group, &operation);
            }
            Input::Govern { ticket, operation } => {
                let request = MasterRequest::Govern { author: None, operation };
                self.ask_master(now, Asker::Here(ticket), request);
            }
            Input::AskMaster { ticket, request } => {
                self.ask_master(now, Asker::Here(ticket), *request);
            }
            Input::UsersFound { table } => self.users.found(&mut self.host.core, table),
            Input::UsersWritten { version } => self.users.written(version),
            Input::MapWritten { epoch } => self.map_written(now, epoch),
            Input::MapTold { epoch, bytes } => {
                self.placement.map_told(&mut self.host, &mut self.movement, now, epoch, bytes);
            }
            Input::NodeUp { node, incarnation, first, smp } => {
                self.node_up(now, node, incarnation, first, smp);
            }
            Input::NodeDown { node } => self.node_down(now, node),
            Input::PeerLinkReset { peer } => self.reset_peer(now, peer.node),
            Input::HandOver => self.handovers.leave(&mut self.host, now),
            Input::TellChanges { wanted } => self.changes.tell_changes(&mut self.host, wanted),
            Input::KeepData { until } => keep_data(&mut self.host, now, until),
            Input::PubSub(message) => {
                let (broker, nodes) = self.host.core.pubsub();
                broker.take_from_gateway(nodes, now, message);
            }
            Input::HoldVersion { newest } => hold_version(&mut self.host, newest),
            Input::LeaderZone { nodes } => {
                if *nodes != *self.host.core.peers.leader_zone {
                    nodes.clone_into(&mut self.host.core.peers.leader_zone);
                    self.handovers.review_soon(&self.host.core, now);
                }
            }
            Input::GatherAtFirstStart => self.placement.gather_at_first_start(),
            Input::SuperviseAtFirstStart { balances } => {
                self.placement.expect_supervision(balances);
            }
            Input::LimitMesh { nodes } => self.host.core.peers.limit_mesh(nodes),
            Input::WallClock { offset } => {
                self.alarms.wall_clock_set(&mut self.host.core, now, offset);
            }
            // A closed connection's commands run their course: a hang-up undoes none.
            Input::ClientClosed { connection } => {
                client_closed(&mut self.host, now, None, connection);
            }
            Input::Tick => {}
        }
    }

    /// Ends the turn: proposes, replicates, applies, and adds all that is to be performed to
    /// `effects`.
    pub fn finish_turn(&mut self, now: Time, effects: &mut Effects) {
        self.turns += 1;
        self.host.core.long_calls.begin_turn();
        give_notices(&mut self.host);
        self.tick(now);
        self.backups.review(&mut self.host.core, now);
        review_memory(&mut self.host, now);
        evict(&mut self.host, now, self.backups.is_paused());
        self.alarms.expire(&mut self.host, now, self.backups.is_paused());
        self.move_slots(now);
        self.comparisons.compare_states(&mut self.host, now);
        self.placement.found_master(&mut self.host, now);
        self.placement.reconcile(&mut self.host, &mut self.movement, now);
        self.placement.raise_versions(&mut self.host, now);
        self.placement.gather_new_cluster(&mut self.host, now);
        supervise_new_cluster(&mut self.host, now);
        self.placement.admit_waiting(&mut self.host, &mut self.administration, now);
        self.placement.review_idle_groups(&mut self.host, now);
        self.placement.supervise(&mut self.host, now);
        self.alarms.correct_dates(&mut self.host, now);
        self.propose(now);
        restore_received(&mut self.host);
        self.perform(now);
        if merge_lanes(&mut self.host, now) {
            self.perform(now);
        }
        self.reviews.retire_departed(&mut self.host, now);
        free_segments(&mut self.host, now, effects);
        self.host.core.persistence.issue(now, effects);
        // With no write in flight, actions that were staged without records wait for nothing.
        let ready = self.host.core.persistence.take_ready();
        if !ready.is_empty() {
            release(&mut self.host, now, ready);
            self.perform(now);
            self.host.core.persistence.issue(now, effects);
        }
        self.handovers.watch_disk(&mut self.host.core, now);
        self.backups.pin_images(&mut self.host);
        self.search.catch_up(&self.host);
        self.images.review(&mut self.host, &mut self.movement, &mut self.backups, now);
        self.movement.reclaim(&mut self.host, now);
        expire_read_copies(&mut self.host, now);
        settle_memory(&mut self.host.core, now);
        let_go_of_entries(&mut self.host, now);
        read_old_entries(&mut self.host, now, effects);
        if is_planted(PlantedBug::MapUnkept)
            && let Some(epoch) = self.placement.unkept_epoch()
        {
            self.map_written(now, epoch);
        }
        review_trust(&mut self.host);
        self.review_strangers(effects);
        self.users.review(&mut self.host, &mut self.administration, now, effects);
        let core = &mut self.host.core;
        core.broker.review(&mut core.peers, &core.map, now, effects);
        core.snapshots.send(now, &mut core.peers);
        core.peers.take(effects);
        for send in &effects.peer_sends {
            core.peers.bulk.sent(now, send.bytes.len() as u64, core.config.election_timeout);
        }
        core.outbox.take(core.broker.undelivered(now), effects);
        effects.core_sends.append(&mut core.forwards);
        self.administration.take(effects);
        self.placement.take(effects);
        core.snapshots.take(effects);
        self.changes.take(effects);
    }

    /// When the next turn is needed even if nothing arrives: at once while entries wait to be
    /// applied.
    pub fn deadline(&self) -> Time {
        if !self.host.touched.is_empty() || self.host.merges.is_due() {
            return Time(0);
        }
        let deadlines = [
            self.host.timers.next(),
            self.host.reads_timers.next(),
            self.host.core.deadline(),
            self.alarms.deadline(),
            self.reviews.deadline(),
            self.placement.deadline(),
            self.users.deadline(),
            self.comparisons.deadline(),
            self.movement.deadline(),
            self.backups.deadline(),
            self.host.core.memory.deadline(),
            self.images.deadline(),
            self.host.core.broker.deadline(),
        ];
        deadlines.into_iter().flatten().fold(self.handovers.deadline(), Time::min)
    }

    /// Recovers a core as it was when its process ended.
    ///
    /// # Errors
    /// If a snapshot is damaged, or entries are missing between a group's snapshot and its log.
    pub fn new(
        now: Time,
        config: ReactorConfig,
        recovered: Recovered,
    ) -> Result<Self, RecoverError> {
        let (mut core, mut replicas) = recovery::recover(now, config, recovered)?;
        for replica in &mut replicas {
            replica.reserve_for_log();
            replica.note_log_time(now);
            replica.tell_state(&core, now);
        }
        core.retention.unloaded = (0..replicas.len()).collect();
        let versions = replicas.iter().map(|replica| replica.machine.version());
        let in_force = versions.max().unwrap_or_default();
        core.peers.versions = Versions { knows: ClusterVersion::NEWEST, in_force };
        let seed = core.config.seed;
        let mut reactor = Self {
            host: Host::new(core, replicas),
            alarms: Alarms::default(),
            administration: Administration::new(seed),
            comparisons: Comparisons::default(),
            movement: Movement::new(seed),
            backups: Backups::default(),
            images: Images::default(),
            first_start: FirstStart::new(now),
            placement: Placement::default(),
            users: Users::default(),
            reviews: Reviews::new(now),
            handovers: Handovers::new(now),
            changes: Changes::default(),
            search: Search::default(),
            turns: 0,
        };
        reactor.handovers.campaign_where_preferred(&mut reactor.host, now);
        Ok(reactor)
    }

    fn tick(&mut self, now: Time) {
        // These timers only wake the core in time: the same deadlines are among `timers`.
        while let Some(i) = self.host.reads_timers.pop_reached(now) {
            self.host.replicas[i].reads_timer = None;
        }
        while let Some(i) = self.host.timers.pop_reached(now) {
            // A timer is not moved when a deadline moves away, only when it is reached: most are
            // pushed back by every heartbeat.
            if self.host.replicas[i].raft.deadline() <= now {
                let Host { core, replicas, .. } = &mut self.host;
                let grace = core.peers.bulk.grace(now, core.config.election_timeout);
                replicas[i].raft.allow_silence(grace);
                self.host.step_raft(now, i, raft::Input::Tick);
                let next = self.host.replicas[i].raft.deadline();
                assert!(next > now, "a tick moves the deadline on: {next:?} at {now:?}");
            }
            self.host.rearm(i);
        }
        for (group, to) in self.host.core.snapshots.check_transfers(now) {
            let Some(i) = self.host.position(group) else { continue };
            self.host.step_raft(now, i, raft::Input::SnapshotFailed { to });
        }
        self.handovers.look(&mut self.host, now);
        self.reviews.look_at_members(&mut self.host, &mut self.movement, now);
        self.placement.tell_map_again(&mut self.host, &mut self.movement, now);
        self.first_start.tell_who_is_awaited(&self.host, now);
    }

    /// Turns the queued commands and orders into entries, if the log accepts a write. Until a beat
    /// that requests wait for, it begins neither entries nor read rounds.
    fn propose(&mut self, now: Time) {
        if self.host.core.beat.advance(now) {
            return;
        }
        while let Some(i) = self.host.core.beat.pop_reader() {
            if !is_planted(PlantedBug::BeatForgetsReads) {
                self.host.touch(i);
            }
        }
        if self.backups.is_paused() {
            return;
        }
        pass_commands_on(&mut self.host, now);
        let accepts = self.host.core.persistence.accepts() || self.host.core.persistence.is_full();
        if accepts || self.host.core.stall.is_active() {
            let mut queued = std::mem::take(&mut self.host.queued);
            queued.retain(|&i| {
                // A replica that has handed over needs no disk to send its clients to the new leader.
                if !accepts && self.host.replicas[i].is_leader() {
                    return true;
                }
                self.host.touch(i);
                let wall = next_stamp(&mut self.host, i, now);
                self.host.replicas[i].propose(&mut self.host.core, now, wall);
                self.host.replicas[i].has_to_propose()
            });
            assert!(self.host.queued.is_empty(), "proposing queues no other replica");
            self.host.queued = queued;
        }
    }

    /// Performs what the replicas on the turn's list ask for.
    fn perform(&mut self, now: Time) {
        // Replicas are served in the order of touching, which the inputs determine.
        let mut touched = std::mem::take(&mut self.host.touched);
        let mut looks = false;
        // Under a lease a read needs no round.
        let reads_wait =
            self.host.core.beat.due().is_some() && self.host.core.config.lease.is_none();
        for &i in &touched {
            let replica = &mut self.host.replicas[i];
            replica.touched = false;
            if !replica.is_merged() && !reads_wait {
                replica.ask(&mut self.host.core, now);
            }
            replica.perform(&mut self.host.core, now);
            if reads_wait && replica.requests.reads.wants_round().is_some() {
                self.host.core.beat.add_reader(i);
            }
            looks |= replica.is_to_be_looked_at(&self.host.core);
            if replica.raft.deadline() < replica.timer {
                self.host.timers.remove(replica.timer, i);
                self.host.rearm(i);
            }
            self.host.rearm_reads(i);
            self.note(now, i);
        }
        if looks {
            self.handovers.review_soon(&self.host.core, now);
        }
        assert!(self.host.touched.is_empty(), "performing touches no other replica");
        touched.retain(|&i| {
            let replica = &mut self.host.replicas[i];
            replica.touched = replica.has_more_to_apply() || replica.has_more_to_answer();
            replica.touched
        });
        // The order rotates, so that the same replica does not always use up a turn's limits.
        let first = touched.len().min(1);
        touched.rotate_left(first);
        self.host.touched = touched;
    }

    /// Has each topic act on the results of a replica's turn.
    fn note(&mut self, now: Time, i: usize) {
        let Self { host, movement, reviews, alarms, placement, administration, users, .. } = self;
        host.count(i);
        note_memory(host, now, i);
        movement.note_room_for_slots(host, i);
        note_read_copies(host, now, i);
        reviews.tell_whereabouts(host, movement, i);
        ask_whereabouts(host, now, i);
        reviews.update_presence(host, now, i);
        self.comparisons.note(host, now, i);
        note_merging(host, i);
        movement.note(host, i);
        alarms.note_expiry(host, now, i);
        alarms.note_dates(host, now, i);
        placement.note(host, movement, administration, users, now, i);
        reviews.note_members(host, now, i);
        placement.note_version(host, i);
        let replica = &host.replicas[i];
        if replica.is_here() {
            host.core.peers.note_partners(replica.group, &replica.raft);
        }
        if self.changes.is_wanted() {
            self.changes.note_changes(host, i);
        }
    }
}

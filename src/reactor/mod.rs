//! One core's whole machine, without I/O.
//!
//! A [`Reactor`] hosts the replicas of one core: Raft, state machines, sessions, the log's
//! bookkeeping, routing. It sees no socket, file, clock, thread or runtime; the same type runs under
//! `io` and under a test or simulator in one thread.
//!
//! # How to drive it
//! - *Inputs*: [`Reactor::step`], any number of times: each takes one [`Input`] in, cheaply.
//! - *Outputs*: [`Reactor::finish_turn`] ends the turn: what came in is proposed, replicated, made
//!   durable, applied and answered together; the [`Effects`] are to be performed, in any order.
//! - *Queries*: [`Reactor::deadline`], [`Reactor::status`], [`Reactor::is_quiescent`].
//!
//! ```text
//!            step × n                         finish_turn
//! inputs ──────────────▶ queues, Raft ──────────────────────────▶ effects
//!                        reads gathered      one entry per group
//!                                            one log write for all groups
//!                                            one frame per peer core
//!                                            one buffer per connection
//! ```
//!
//! Batching is the turn: what arrives while the effects of one turn are performed forms the next.
//! While the log has as many writes in flight as it may, commands wait in their queues, so batches
//! grow by themselves under load.
//!
//! # Determinism
//! Same configuration, same recovered state, same inputs at the same times: same effects, byte for
//! byte. Nothing iterates a hash map, nothing reads a clock; what is random comes from the seed.
//!
//! # Layout
//! Each folder but `convert` is a topic, and its `mod.rs` says what it owns and offers. A topic keeps its state in
//! structs within `Replica`, `Core` and [`Reactor`], whose fields are private to its folder.

mod admin;
mod agreement;
mod backups;
mod clients;
mod config;
mod convert;
mod core;
mod effects;
mod holdings;
mod input;
mod leadership;
mod master;
mod members;
mod memory;
mod merging;
mod movement;
mod orders;
mod peers;
mod pubsub;
mod recovery;
mod replica;
mod snapshots;
mod status;
mod storage;
mod time;
mod timers;
mod users;

pub use admin::words::{
    GroupAnswer, GroupMembers, GroupOperation, GroupReason, GroupRefusal, MemberProgress,
};
pub use config::{ReactorConfig, RecoverError, Recovered};
/// The bytes of maps, and of the shard master's words.
pub use convert::map as map_bytes;
pub use effects::{
    AdminAnswer, AdminOutcome, Close, CoreMessage, CoreSend, Effects, LocalReplies, LogRead,
    LogWrite, MapWrite, PeerSend, PrepareSegment, Reply, SnapshotWrite,
};
pub use input::Input;
pub use master::words::{
    EpochView, GroupPlacement, GroupProgress, MasterRequest, NodePlacement, PlacementAnswer,
    PlacementOperation, PlacementView,
};
pub use members::directory::Whereabouts;
pub use memory::MemoryWord;
pub use merging::words::LaneWord;
pub use recovery::lost_quorum::{Forcing, Offline, Survivor};
pub use snapshots::stream::{LoadedSnapshot, SnapshotLoader};
pub use status::{CoreStatus, DifferenceStatus, GroupStatus, LaneStatus, MemoryView, ReplicaView};
pub use users::UsersWord;

use sunstar_base::collections::Map;
use sunstar_base::{ClusterVersion, GroupId, Time};
use sunstar_raft as raft;
use sunstar_wire::peer::Versions;

use self::admin::{Administration, Asker};
use self::agreement::Comparisons;
use self::clients::Changes;
use self::core::Core;
use self::leadership::Handovers;
use self::master::Placement;
use self::members::Reviews;
use self::merging::Merges;
use self::movement::Movement;
use self::recovery::first_start::FirstStart;
use self::replica::Replica;
use self::time::Alarms;
use self::timers::Timers;
use self::users::Users;

/// One core's replicas, log, sessions and routing, as one deterministic state machine.
pub struct Reactor {
    core: Core,
    /// Of this life and of those before, in the order they came; each keeps its place.
    replicas: Vec<Replica>,
    /// Where in `replicas` a group is, whether its replica is here or not.
    positions: Map<GroupId, usize>,
    /// Replicas with something to do at the end of the turn: `replicas[i].touched`.
    touched: Vec<usize>,
    /// Replicas whose commands wait for the log to accept a write, in the order they came.
    queued: Vec<usize>,
    /// When each replica wants a tick.
    timers: Timers,
    /// What is to be told to other cores of this node.
    forwards: Vec<CoreSend>,
    turns: u64,

    // The topics' own state.
    changes: Changes,
    administration: Administration,
    first_start: FirstStart,
    handovers: Handovers,
    reviews: Reviews,
    alarms: Alarms,
    comparisons: Comparisons,
    merges: Merges,
    movement: Movement,
    placement: Placement,
    users: Users,
}

impl Reactor {
    /// Takes one input in. Cheap: the work of a turn is done in [`Reactor::finish_turn`].
    pub fn step(&mut self, now: Time, input: Input<'_>) {
        match input {
            Input::ClientFrame { connection, frame } => {
                self.client_frame(now, connection, frame);
            }
            Input::PeerFrame { from, frame } => self.peer_frame(now, from, frame),
            Input::CoreMessage { from, message } => self.core_message(now, from, message),
            Input::NotForwarded { connection, frame } => self.not_forwarded(connection, frame),
            Input::LogWritten { write } => {
                let ready = self.core.persistence.written(write);
                self.release(now, ready);
            }
            Input::LogReadDone { read, bytes } => self.log_read(now, read, bytes),
            Input::SegmentReady { segment } => self.segment_ready(segment),
            Input::SegmentFailed { segment } => self.segment_failed(now, segment),
            Input::SnapshotWritten { snapshot } => self.snapshot_written(now, snapshot),
            Input::SnapshotFailed { snapshot } => self.snapshot_failed(now, snapshot),
            Input::SnapshotsRemoved { group } => self.snapshots_removed(group),
            Input::Administer { ticket, group, operation } => {
                self.administer(now, ticket, group, &operation);
            }
            Input::Govern { ticket, operation } => {
                self.ask_master(
                    now,
                    Asker::Here(ticket),
                    MasterRequest::Govern { author: None, operation },
                );
            }
            Input::AskMaster { ticket, request } => {
                self.ask_master(now, Asker::Here(ticket), *request);
            }
            Input::UsersFound { table } => self.users_found(table),
            Input::UsersWritten { version } => self.users.written(version),
            Input::MapWritten { epoch } => self.map_written(now, epoch),
            Input::MapTold { epoch, bytes } => self.map_told(now, epoch, bytes),
            Input::NodeUp { node, incarnation, first, smp } => {
                self.node_up(now, node, (incarnation, first), smp);
            }
            Input::NodeDown { node } => self.node_down(now, node),
            Input::PeerLinkReset { peer } => self.reset_peer(now, peer.node),
            Input::HandOver => self.leave(now),
            Input::TellChanges { wanted } => self.tell_changes(wanted),
            Input::PubSub(message) => self.core.pubsub_from_gateway(now, message),
            Input::HoldVersion { newest } => self.hold_version(newest),
            Input::LimitMesh { nodes } => self.core.peers.limit_mesh(nodes),
            Input::WallClock { offset } => self.wall_clock_set(now, offset),
            // What a closed connection still awaits runs its course: a hang-up undoes no command.
            Input::ClientClosed { connection } => self.suspend_waiters(now, connection),
            Input::Tick => {}
        }
    }

    /// Ends the turn: proposes, replicates, applies, and adds all that is to be performed to
    /// `effects`.
    pub fn finish_turn(&mut self, now: Time, effects: &mut Effects) {
        self.turns += 1;
        self.core.long_calls.begin_turn();
        self.give_notices();
        self.tick(now);
        self.review_backups(now);
        self.review_memory(now);
        self.expire(now);
        self.move_slots(now);
        self.compare_states(now);
        self.found_master(now);
        self.take_census(now);
        self.raise_versions(now);
        self.correct_dates(now);
        self.propose(now);
        self.restore_received();
        self.perform(now);
        if self.merge_lanes(now) {
            self.perform(now);
        }
        self.retire_departed(now);
        self.free_segments(now, effects);
        self.core.persistence.issue(now, effects);
        // With nothing in flight, what was staged without records waits for nothing.
        let ready = self.core.persistence.take_ready();
        if !ready.is_empty() {
            self.release(now, ready);
            self.perform(now);
            self.core.persistence.issue(now, effects);
        }
        self.pin_images();
        self.review_images(now);
        self.reclaim(now);
        self.settle_memory(now);
        self.let_go_of_entries(now);
        self.read_old_entries(now, effects);
        self.review_strangers(effects);
        self.review_users(now, effects);
        self.core.review_pubsub(now, effects);
        self.core.snapshots.send(&mut self.core.peers);
        self.core.peers.take(effects);
        self.core.outbox.take(effects);
        effects.core_sends.append(&mut self.forwards);
        self.administration.take(effects);
        self.placement.take(effects);
        self.core.snapshots.take(effects);
        self.changes.take(effects);
    }

    /// When a turn is wanted next even if nothing arrives: at once, while entries wait to be
    /// applied.
    pub fn deadline(&self) -> Time {
        if !self.touched.is_empty() || self.merges.is_due() {
            return Time(0);
        }
        let deadlines = [
            self.timers.next(),
            self.core.deadline(),
            self.alarms.deadline(),
            self.reviews.deadline(),
            self.placement.deadline(),
            self.users.deadline(),
            self.comparisons.deadline(),
            self.movement.deadline(),
            self.core.backups.deadline(),
            self.core.memory.deadline(),
            self.core.broker.deadline(),
        ];
        deadlines.into_iter().flatten().fold(self.handovers.deadline(), Time::min)
    }

    /// A core as it was when its process ended.
    ///
    /// # Errors
    /// If a snapshot is damaged, or entries are missing between a group's snapshot and its log.
    pub fn new(
        now: Time,
        config: ReactorConfig,
        recovered: Recovered,
    ) -> Result<Self, RecoverError> {
        let (core, replicas) = recovery::recover(now, config, recovered)?;
        let movement = Movement::new(core.config.seed);
        let administration = Administration::new(core.config.seed);
        let positions = replicas.iter().enumerate().map(|(i, r)| (r.group, i)).collect();
        let (mut timers, mut merges) = (Timers::default(), Merges::default());
        for (i, replica) in replicas.iter().enumerate() {
            timers.insert(replica.timer, i);
            if replica.lanes.is_stateless() {
                merges.tell(i);
            }
        }
        let mut reactor = Self {
            core,
            replicas,
            positions,
            touched: Vec::new(),
            queued: Vec::new(),
            timers,
            alarms: Alarms::default(),
            administration,
            comparisons: Comparisons::default(),
            movement,
            merges,
            forwards: Vec::new(),
            first_start: FirstStart::new(now),
            placement: Placement::default(),
            users: Users::default(),
            reviews: Reviews::new(now),
            handovers: Handovers::new(now),
            changes: Changes::default(),
            turns: 0,
        };
        let Self { replicas, core, .. } = &mut reactor;
        for replica in replicas {
            replica.reserve_for_log();
            replica.count(core);
            core.memory.add_replica();
            replica.note_log_time(now);
            replica.tell_state(core, now);
        }
        let versions = reactor.replicas.iter().map(|replica| replica.machine.version());
        let in_force = versions.max().unwrap_or_default();
        reactor.core.peers.versions = Versions { knows: ClusterVersion::NEWEST, in_force };
        reactor.campaign_where_preferred(now);
        Ok(reactor)
    }

    /// Whether nothing is in flight: no log bytes, no command or read that awaits its outcome.
    pub fn is_quiescent(&self) -> bool {
        self.core.persistence.is_quiescent() && self.owes_nothing()
    }

    /// Whether no command or read awaits its outcome here. The log may be busy with what others lead.
    pub fn owes_nothing(&self) -> bool {
        self.core.outbox.is_empty()
            && self.merges.is_quiescent()
            && self.replicas.iter().all(Replica::is_quiescent)
    }

    /// Asserts what must hold between the parts, after any turn. For tests and simulators.
    pub fn check_invariants(&self) {
        self.replicas.iter().for_each(Replica::check_invariants);
        self.check_holdings();
    }

    /// Puts a replica on the turn's list.
    fn touch(&mut self, i: usize) -> &mut Replica {
        let replica = &mut self.replicas[i];
        if !replica.touched {
            replica.touched = true;
            self.touched.push(i);
        }
        replica
    }

    fn step_raft(&mut self, now: Time, i: usize, input: raft::Input) {
        self.touch(i).step(now, input);
    }

    /// Puts a replica on the turn's list if its last step asked for anything. Writes and acknowledgements come
    /// one by one, and of those that make an entry durable only one commits it.
    fn touch_if_wanted(&mut self, i: usize) {
        let replica = &self.replicas[i];
        if !replica.output.is_empty() || replica.raft.deadline() < replica.timer {
            self.touch(i);
        }
    }

    fn tick(&mut self, now: Time) {
        while let Some(i) = self.timers.pop_reached(now) {
            // A timer is not moved when a deadline moves away, only when it is reached: most are
            // pushed back by every heartbeat.
            if self.replicas[i].raft.deadline() <= now {
                self.step_raft(now, i, raft::Input::Tick);
                let next = self.replicas[i].raft.deadline();
                assert!(next > now, "a tick moves the deadline on: {next:?} at {now:?}");
            }
            self.rearm(i);
        }
        for (group, to) in self.core.snapshots.check_transfers(now) {
            let Some(i) = self.position(group) else { continue };
            self.step_raft(now, i, raft::Input::SnapshotFailed { to });
        }
        self.look_at_leadership(now);
        self.look_at_members(now);
        self.tell_map_again(now);
        self.tell_who_is_awaited(now);
    }

    fn rearm(&mut self, i: usize) {
        let replica = &mut self.replicas[i];
        replica.timer = replica.raft.deadline();
        self.timers.insert(replica.timer, i);
    }

    /// Turns what clients asked into entries and read rounds.
    fn propose(&mut self, now: Time) {
        if self.core.backups.is_paused() {
            return;
        }
        self.pass_commands_on(now);
        if self.core.persistence.accepts() || self.core.persistence.is_full() {
            let mut queued = std::mem::take(&mut self.queued);
            queued.retain(|&i| {
                self.touch(i);
                let wall = self.stamp(i, now);
                self.replicas[i].propose(&mut self.core, now, wall);
                self.replicas[i].has_to_propose()
            });
            assert!(self.queued.is_empty(), "proposing queues no other replica");
            self.queued = queued;
        }
    }

    /// Performs what the replicas on the turn's list ask for.
    fn perform(&mut self, now: Time) {
        // In the order of touching, which the inputs determine.
        let mut touched = std::mem::take(&mut self.touched);
        let (mut looks, full) = (false, self.core.persistence.is_full());
        for &i in &touched {
            let replica = &mut self.replicas[i];
            replica.touched = false;
            if !replica.is_merged() {
                replica.ask(&mut self.core, now);
            }
            replica.perform(&mut self.core, now);
            looks |= replica.is_to_be_looked_at(full);
            if replica.raft.deadline() < replica.timer {
                self.timers.remove(replica.timer, i);
                self.rearm(i);
            }
            self.count(i);
            self.note_memory(now, i);
            self.tell_whereabouts(i);
            self.ask_whereabouts(now, i);
            self.update_presence(now, i);
            self.note_comparison(now, i);
            self.note_merging(i);
            self.note_movement(i);
            self.note_expiry(now, i);
            self.note_dates(now, i);
            self.note_master(now, i);
            self.note_members(now, i);
            self.note_version(i);
            self.core.peers.note_partners(&self.replicas[i]);
            if self.changes.is_wanted() {
                self.note_changes(i);
            }
        }
        if looks {
            self.review_leadership_soon(now);
        }
        assert!(self.touched.is_empty(), "performing touches no other replica");
        touched.retain(|&i| {
            let replica = &mut self.replicas[i];
            replica.touched = replica.has_more_to_apply() || replica.has_more_to_answer();
            replica.touched
        });
        // What a turn may spend is not always spent by the same.
        let first = touched.len().min(1);
        touched.rotate_left(first);
        self.touched = touched;
    }

    /// Where a replica of `group` is in the tables, if it is here.
    fn position(&self, group: GroupId) -> Option<usize> {
        self.positions.get(&group).copied().filter(|&i| self.replicas[i].is_here())
    }

    /// Adds a replica to the tables.
    fn add(&mut self, mut replica: Replica) -> usize {
        let (i, group) = (self.replicas.len(), replica.group);
        replica.follow(&self.core.map);
        self.timers.insert(replica.timer, i);
        self.positions.insert(group, i);
        if replica.lanes.is_stateless() {
            self.merges.tell(i);
        }
        self.replicas.push(replica);
        self.core.memory.add_replica();
        self.count(i);
        i
    }
}

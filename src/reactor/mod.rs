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
//! Slots move between groups beside all that: `movement` has it.

mod admin;
mod agreement;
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
mod merging;
mod movement;
mod orders;
mod peers;
mod recovery;
mod replica;
mod snapshots;
mod status;
mod storage;
mod time;
mod timers;

pub use admin::words::{
    GroupAnswer, GroupMembers, GroupOperation, GroupReason, GroupRefusal, MemberProgress,
};
pub use admin::{AdminAnswer, AdminOutcome};
pub use config::{ReactorConfig, RecoverError, Recovered};
/// The bytes of maps, and of the shard master's words.
pub use convert::map as map_bytes;
pub use effects::{
    Close, CoreMessage, CoreSend, Effects, LogRead, LogWrite, MapWrite, PeerSend, PrepareSegment,
    Reply, SnapshotWrite,
};
pub use input::Input;
pub use master::words::{
    EpochView, GroupPlacement, GroupProgress, NodePlacement, PlacementAnswer, PlacementOperation,
    PlacementView,
};
pub use members::directory::Whereabouts;
pub use merging::words::LaneWord;
pub use recovery::lost_quorum::{Offline, Survivor};
pub use snapshots::stream::{LoadedSnapshot, SnapshotLoader};
pub use status::{CoreStatus, DifferenceStatus, GroupStatus, LaneStatus, ReplicaView};

use std::collections::BTreeSet;

use sunstar_base::collections::Map;
use sunstar_base::{Change, ClusterVersion, GroupId, Time};
use sunstar_raft as raft;
use sunstar_wire::peer::Versions;

use self::admin::Administration;
use self::agreement::Comparisons;
use self::clients::queue::Origin;
use self::core::Core;
use self::master::{Governance, Maps};
use self::merging::Merges;
use self::movement::Movement;
use self::recovery::first_start::FirstStart;
use self::replica::Replica;
use self::timers::Timers;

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
    /// When each replica's first key is due.
    expiries: Timers,
    /// When to compare the groups' dates with the members' wall clocks; never while those are as they were.
    dates_at: Option<Time>,
    /// When to look for replicas that are to go.
    departures_at: Option<Time>,
    /// What administrators ask.
    administration: Administration,
    /// Replicas whose states are to be compared.
    comparisons: Comparisons,
    /// Slots on their way.
    movement: Movement,
    /// Lanes of groups with several.
    merges: Merges,
    /// What is to be told to other cores of this node.
    forwards: Vec<CoreSend>,
    /// When leadership is looked at next; never while all is as it ought to be.
    leadership_at: Time,
    /// Whether somebody is awaited, and when that is told next.
    first_start: FirstStart,
    /// Shard maps on their way.
    maps: Maps,
    /// What the shard master was asked, and what is told of it.
    governance: Governance,
    /// When members are compared with the map's; never while all are as they ought to be.
    members_at: Option<Time>,
    /// The node is about to stop: nothing is to be led here.
    leaving: bool,
    /// Replicas that go by a newer version than is known here, or are to.
    raising: BTreeSet<usize>,
    /// What changed this turn, if clients keep copies of values.
    changes: Option<Vec<Change>>,
    turns: u64,
}

impl Reactor {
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
        let administration = Administration::new(core.config.seed);
        let positions = replicas.iter().enumerate().map(|(i, r)| (r.group, i)).collect();
        let (mut timers, mut merges) = (Timers::default(), Merges::default());
        for (i, replica) in replicas.iter().enumerate() {
            timers.insert(replica.timer, i);
            if replica.outlet.is_some() {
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
            expiries: Timers::default(),
            dates_at: None,
            departures_at: None,
            administration,
            comparisons: Comparisons::default(),
            movement: Movement::default(),
            merges,
            forwards: Vec::new(),
            leadership_at: now,
            first_start: FirstStart::new(now),
            maps: Maps::default(),
            governance: Governance::default(),
            members_at: Some(now),
            leaving: false,
            raising: BTreeSet::new(),
            changes: None,
            turns: 0,
        };
        (0..reactor.replicas.len()).for_each(|i| reactor.count(i));
        let Self { replicas, core, .. } = &mut reactor;
        for replica in replicas {
            replica.note_log_time(now);
            replica.tell_state(core, now);
        }
        let versions = reactor.replicas.iter().map(|replica| replica.machine.version());
        let in_force = versions.max().unwrap_or_default();
        reactor.core.peers.versions = Versions { knows: ClusterVersion::NEWEST, in_force };
        reactor.campaign_where_preferred(now);
        Ok(reactor)
    }

    /// Takes one input in. Cheap: the work of a turn is done in [`Reactor::finish_turn`].
    pub fn step(&mut self, now: Time, input: Input<'_>) {
        match input {
            Input::ClientFrame { connection, frame } => {
                self.client_frame(now, Origin { core: None, connection }, frame);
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
            Input::Govern { ticket, operation } => self.govern(now, ticket, operation),
            Input::MapWritten { epoch } => self.map_written(now, epoch),
            Input::MapTold { epoch, bytes } => self.map_told(now, epoch, bytes),
            Input::NodeUp { node, incarnation, first, smp } => {
                self.core.peers.identified(node, incarnation, first);
                if self.core.peers.up(now, node, (incarnation, smp)) {
                    self.forget_told(node);
                    self.say_map_again(node);
                    self.report_movements_to(node);
                    self.node_changed(now, node);
                    self.campaign_where_preferred(now);
                    self.tell_all_whereabouts(node);
                    self.compare_with(now, node);
                }
            }
            Input::NodeDown { node } => {
                self.core.peers.down(node);
                self.report_movements_to(node);
                self.node_changed(now, node);
            }
            Input::PeerLinkReset { peer } => self.reset_peer(now, peer.node),
            Input::HandOver => self.leave(now),
            Input::TellChanges { wanted } => self.tell_changes(wanted),
            Input::HoldVersion { newest } => self.hold_version(newest),
            Input::WallClock { offset } => self.wall_clock_set(now, offset),
            // What a closed connection still awaits runs its course: a hang-up undoes no command.
            Input::ClientClosed { .. } | Input::Tick => {}
        }
    }

    /// Ends the turn: proposes, replicates, applies, and adds all that is to be performed to
    /// `effects`.
    pub fn finish_turn(&mut self, now: Time, effects: &mut Effects) {
        self.turns += 1;
        self.tick(now);
        self.expire(now);
        self.move_slots(now);
        self.compare_states(now);
        self.found_meta_group(now);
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
        self.reclaim(now);
        self.let_go_of_entries(now);
        self.read_old_entries(now, effects);
        self.core.sendings.send(&mut self.core.peers);
        self.core.peers.take(effects);
        self.core.replies.take(effects);
        effects.core_sends.append(&mut self.forwards);
        effects.admin_answers.append(&mut self.administration.answers);
        effects.map_write = self.maps.write.take().or(effects.map_write.take());
        effects.map_adopted = self.maps.adopted.take().or(effects.map_adopted.take());
        effects.snapshot_removals.append(&mut self.core.snapshot_removals);
        if let Some(changes) = &mut self.changes {
            effects.changes.append(changes);
        }
    }

    /// When a turn is wanted next even if nothing arrives: at once, while entries wait to be
    /// applied.
    pub fn deadline(&self) -> Time {
        if !self.touched.is_empty() || !self.raising.is_empty() || self.merges.is_due() {
            return Time(0);
        }
        let timers = self.timers.next().unwrap_or(Time(u64::MAX)).min(self.leadership_at);
        let others = self.core.persistence.deadline().into_iter();
        let others = others.chain(self.core.sendings.deadline()).chain(self.departures_at);
        let others = others.chain(self.core.deadline()).chain(self.dates_at);
        let others = others.chain(self.members_at).chain(self.governance.tell_at);
        let others = others.chain(self.core.snapshots_pause()).chain(self.comparisons.deadline());
        let others = others.chain(self.movement.deadline()).chain(self.expiries.next());
        others.fold(timers, Time::min)
    }

    /// Whether nothing is in flight: no log bytes, no command or read that awaits its outcome.
    pub fn is_quiescent(&self) -> bool {
        self.core.persistence.is_quiescent() && self.owes_nothing()
    }

    /// Whether no command or read awaits its outcome here. The log may be busy with what others lead.
    pub fn owes_nothing(&self) -> bool {
        self.core.replies.is_empty()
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
        for (group, to) in self.core.sendings.check(now) {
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
        self.pass_commands_on(now);
        if self.core.persistence.accepts() || self.core.persistence.is_full() {
            for i in std::mem::take(&mut self.queued) {
                self.touch(i);
                let wall = self.stamp(i, now);
                self.replicas[i].propose(&mut self.core, now, wall);
                if self.replicas[i].has_to_propose() {
                    self.queued.push(i);
                }
            }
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
            self.tell_whereabouts(i);
            self.ask_whereabouts(now, i);
            self.update_presence(now, i);
            self.note_comparison(now, i);
            self.note_merging(i);
            self.note_movement(i);
            self.note_expiry(now, i);
            self.note_dates(now, i);
            self.note_governing(now, i);
            self.note_members(now, i);
            self.note_version(i);
            if self.changes.is_some() {
                self.note_changes(i);
            }
        }
        if looks {
            self.look_again(now);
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
        if replica.outlet.is_some() {
            self.merges.tell(i);
        }
        self.replicas.push(replica);
        self.count(i);
        i
    }
}

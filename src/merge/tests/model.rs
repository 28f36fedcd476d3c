//! Random lanes, clients and faults on several replicas, checked against the specification.
//!
//! ```text
//!  clients ──▶ leaders of lanes ──pieces, in any order──▶ replicas: merge ──▶ state machine
//!     │ retries through other lanes        │                   │ at last: the same order everywhere,
//!     └──────────── answers ◀──────────────┴───────────────────┘ that of the specification
//! ```
//!
//! Clocks differ, jump and are set back. Leaders change and lose the ends of their logs. Replicas restart from their
//! snapshots or take those of others. Lanes are added and removed.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, Index, Micros, Term, WallTime};

use super::logs::ReplicatedLog;
use super::specification::{Command, CoverageCounts, WriteId, reference_merge};
use crate::{Content, Cut, Merge, MergeConfig, Merged};

const NODE_COUNT: usize = 3;
const CLIENTS: usize = 4;
const STEP_COUNT: usize = 1_500;
const LANES_MAX: usize = 5;

/// The limit on fault-free replication rounds before all entries must be merged.
const CONVERGENCE_ROUNDS_MAX: usize = 50;

/// The real time at the start of a run.
const START_TIME: u64 = 1_000_000;

const CONFIG: MergeConfig = MergeConfig { clock_ahead_max: Micros(50), backlog_bytes_max: 1 << 20 };

/// A model state machine, which applies the entries of several Raft logs in their merged order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct StateMachine {
    /// The lane and index of each applied entry, in order.
    applied_order: Vec<(GroupId, Index)>,
    /// For each session, the sequence numbers of its executed writes. A session's key is the index that opened it.
    sessions: BTreeMap<Index, BTreeSet<u64>>,
    executed_writes: Vec<WriteId>,
}

impl StateMachine {
    fn apply(&mut self, merged: &Merged) {
        self.applied_order.push((merged.lane, merged.entry.index));
        let Content::Commands(bytes) = &merged.entry.content else { return };
        let Command { write_id, session } = Command::decode(bytes);
        if write_id.1 == 0 {
            self.sessions.insert(merged.index, BTreeSet::new());
        } else if self.sessions.get_mut(&session).is_some_and(|known| known.insert(write_id.1)) {
            self.executed_writes.push(write_id);
        }
    }
}

struct Replica {
    merge: Merge,
    machine: StateMachine,
    latest_snapshot: (Cut, StateMachine),
    /// For each of the group's Raft logs, the number of committed entries already passed to this replica's `Merge`.
    entries_given_to_merge: BTreeMap<GroupId, usize>,
    /// The unanswered writes that were submitted to this replica.
    pending_writes: Vec<PendingWrite>,
    /// The pending reads, each with the simulation step at which it began, its lane and its read index.
    pending_reads: Vec<(usize, GroupId, Index)>,
    clock_skew: i64,
}

/// A write that was appended to a lane's log, and may still be lost.
#[derive(Clone, Copy)]
struct PendingWrite {
    lane: GroupId,
    position: (Term, Index),
    write_id: WriteId,
    /// Whether the write returns a result, and so cannot be answered before it is applied.
    has_result: bool,
}

#[derive(Default)]
struct Client {
    session: Index,
    /// The sequence number of the client's last write.
    sequence: u64,
    /// Whether the client's last write is unanswered.
    is_waiting: bool,
}

struct World {
    random: fastrand::Rng,
    /// The simulated real time.
    now: u64,
    step_number: usize,
    lanes: BTreeMap<GroupId, ReplicatedLog>,
    replicas: Vec<Replica>,
    clients: Vec<Client>,
    /// When each write was begun, and when it was answered.
    write_spans: BTreeMap<WriteId, (usize, Option<usize>)>,
    /// When each read was begun, and how many writes it saw.
    read_observations: Vec<(usize, usize)>,
    event_counts: EventCounts,
}

/// Counts of events that the test must cover.
#[derive(Debug, Default)]
struct EventCounts {
    elections: usize,
    snapshots_installed: usize,
    /// Writes answered before they were applied.
    writes_answered_before_apply: usize,
}

#[test]
fn all_replicas_merge_what_the_specification_does() {
    let mut counts = [0; 8];
    for seed in 0..300 {
        // The test harness shows the seed if the test fails.
        println!("seed {seed}");
        let (events, coverage, reads) = run_simulation(seed);
        let EventCounts { elections, snapshots_installed, .. } = events;
        let answered_early = events.writes_answered_before_apply;
        let event_counts = [elections, snapshots_installed, answered_early, reads];
        let CoverageCounts { retried_writes, timestamp_ties, lanes_added, lanes_removed } =
            coverage;
        let seed_counts =
            [event_counts, [retried_writes, timestamp_ties, lanes_added, lanes_removed]].concat();
        counts.iter_mut().zip(seed_counts).for_each(|(count, more)| *count += more);
    }
    println!("{counts:?}");
    assert!(counts.iter().all(|&count| count > 100), "too little happened: {counts:?}");
}

/// Runs one simulation. Returns the event counts and the number of answered reads.
fn run_simulation(seed: u64) -> (EventCounts, CoverageCounts, usize) {
    let mut world = World::new(seed);
    let first: Vec<GroupId> = world.lanes.keys().copied().collect();
    while world.step_number < STEP_COUNT {
        world.random_step();
    }
    world.run_until_idle();
    let logs = world.lanes.values().map(|logs| (logs.lane_id, logs.committed(logs.leader)));
    let specified = reference_merge(&logs.collect(), &first);
    for (node, replica) in world.replicas.iter().enumerate() {
        assert_eq!(replica.machine.applied_order, specified.order, "node {node}");
        assert_eq!(replica.machine.executed_writes, specified.writes, "node {node}");
        assert_eq!(replica.merge.cut(), world.replicas[0].merge.cut(), "node {node}");
    }
    world.check_history(&specified.writes);
    (world.event_counts, specified.coverage_counts, world.read_observations.len())
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let lanes = (1..=random.u32(1..=3)).map(GroupId);
        let logs =
            |lane| (lane, ReplicatedLog::new(lane, NODE_COUNT, lane.0 as usize % NODE_COUNT));
        let lanes: BTreeMap<GroupId, ReplicatedLog> = lanes.map(logs).collect();
        let first = Cut::first(lanes.keys().copied());
        let replica = |_| Replica {
            merge: Merge::new(CONFIG, first.clone()),
            machine: StateMachine::default(),
            latest_snapshot: (first.clone(), StateMachine::default()),
            entries_given_to_merge: BTreeMap::new(),
            pending_writes: Vec::new(),
            pending_reads: Vec::new(),
            clock_skew: 0,
        };
        Self {
            now: START_TIME,
            step_number: 0,
            replicas: (0..NODE_COUNT).map(replica).collect(),
            clients: (0..CLIENTS).map(|_| Client::default()).collect(),
            write_spans: BTreeMap::new(),
            read_observations: Vec::new(),
            event_counts: EventCounts::default(),
            lanes,
            random,
        }
    }

    fn random_step(&mut self) {
        self.step_number += 1;
        self.now += self.random.u64(0..3);
        let (lane, node) = (self.random_lane(), self.random.usize(0..NODE_COUNT));
        match self.random.u32(0..1_000) {
            0..300 => {
                let count = self.random.usize(1..6);
                self.replicate(lane, node, count);
            }
            300..450 => self.advance_commit(lane, node),
            450..600 => self.feed_committed_entries(node),
            600..750 => {
                let count = self.random.usize(1..6);
                self.apply_merged_entries(node, count);
            }
            750..850 => self.submit_write(),
            850..900 => self.submit_read(lane, node),
            900..950 => _ = self.append_empty_entry(lane),
            950..960 => self.send_leader_clock(lane, node),
            960..970 => self.event_counts.elections += usize::from(self.lane_log(lane).elect(node)),
            970..975 => self.replicas[node].clock_skew = self.random.i64(-100..100),
            975..983 => self.save_snapshot(node),
            983..988 => self.restart(node),
            988..994 => self.install_snapshot(node),
            994..997 => self.add_lane(lane),
            _ => {
                let left = self.random_lane();
                self.append_entry(lane, Content::RemoveLane(left));
            }
        }
    }

    fn random_lane(&mut self) -> GroupId {
        self.random.choice(self.lanes.keys().copied()).expect("there are lanes")
    }

    fn lane_log(&mut self, lane: GroupId) -> &mut ReplicatedLog {
        self.lanes.get_mut(&lane).expect("it was chosen of them")
    }

    fn clock(&self, node: usize) -> WallTime {
        WallTime(self.now.saturating_add_signed(self.replicas[node].clock_skew))
    }

    fn replicate(&mut self, lane: GroupId, to: usize, count: usize) {
        let now = self.clock(to);
        for timestamp in self.lane_log(lane).replicate(to, count) {
            self.replicas[to].merge.appended(now, lane, timestamp);
        }
    }

    fn advance_commit(&mut self, lane: GroupId, node: usize) {
        let logs = self.lane_log(lane);
        logs.advance_commit();
        logs.announce_commit(node);
    }

    fn feed_committed_entries(&mut self, node: usize) {
        let (now, replica) = (self.clock(node), &mut self.replicas[node]);
        for (&lane, logs) in &self.lanes {
            let fed_count = replica.entries_given_to_merge.entry(lane).or_default();
            for entry in &logs.committed(node)[*fed_count..] {
                replica.merge.committed(now, lane, entry.clone());
                *fed_count += 1;
            }
        }
        self.answer_writes_once_ordered(node);
    }

    /// Applies up to `count` merged entries, and returns how many were applied.
    fn apply_merged_entries(&mut self, node: usize, count: usize) -> usize {
        let (now, mut taken) = (self.clock(node), 0);
        while taken < count
            && let Some(merged) = self.replicas[node].merge.take_merged(now)
        {
            taken += 1;
            self.replicas[node].machine.apply(&merged);
            self.answer_applied_write(node, &merged);
        }
        self.answer_writes_once_ordered(node);
        self.answer_reads(node);
        taken
    }

    /// Appends an entry to the Raft log `lane` at its leader, unless admission control (`Merge::admit`) rejects it.
    fn append_entry(&mut self, lane: GroupId, content: Content) -> Option<(usize, (Term, Index))> {
        let leader = self.lane_log(lane).leader;
        let (now, last) = (self.clock(leader), self.lane_log(lane).last_timestamp(leader));
        let merge = &mut self.replicas[leader].merge;
        merge.admit(lane, 24).ok()?;
        let timestamp = merge.stamp(now, last);
        merge.appended(now, lane, timestamp);
        Some((leader, self.lane_log(lane).append(content, timestamp)))
    }

    /// Appends an empty entry to the lane, if other lanes are waiting for it.
    fn append_empty_entry(&mut self, lane: GroupId) -> bool {
        let leader = self.lane_log(lane).leader;
        let (now, last) = (self.clock(leader), self.lane_log(lane).last_timestamp(leader));
        let merge = &mut self.replicas[leader].merge;
        let Some(wanted) = merge.wanted(lane, last) else { return false };
        merge.appended(now, lane, wanted);
        self.lane_log(lane).append(Content::Nothing, wanted);
        true
    }

    /// Makes a random client submit or retry a write through a random lane.
    fn submit_write(&mut self) {
        let client = self.random.usize(0..CLIENTS);
        let submitter = &mut self.clients[client];
        if !submitter.is_waiting {
            submitter.is_waiting = true;
            submitter.sequence += u64::from(submitter.session > Index(0));
            self.write_spans.insert((client, submitter.sequence), (self.step_number, None));
        }
        let (write_id, session) = ((client, submitter.sequence), submitter.session);
        let (lane, has_result) = (self.random_lane(), write_id.1 == 0 || self.random.bool());
        let content = Command { write_id, session }.encode();
        if let Some((leader, position)) = self.append_entry(lane, content) {
            let write = PendingWrite { lane, position, write_id, has_result };
            self.replicas[leader].pending_writes.push(write);
        }
    }

    /// Answers the pending write for an entry that the replica has just applied.
    fn answer_applied_write(&mut self, node: usize, merged: &Merged) {
        let is_match = |write: &mut PendingWrite| {
            write.lane == merged.lane && write.position.1 == merged.entry.index
        };
        let done: Vec<_> = self.replicas[node].pending_writes.extract_if(.., is_match).collect();
        for write in done.iter().filter(|write| write.position.0 == merged.entry.term) {
            self.record_answer(write.write_id, merged.index);
        }
    }

    /// Acknowledges writes that need no result before they are applied, once their place in the merged log is final.
    fn answer_writes_once_ordered(&mut self, node: usize) {
        let Replica { merge, pending_writes, machine, .. } = &mut self.replicas[node];
        let lanes = &self.lanes;
        let is_fixed = |write: &mut PendingWrite| {
            let PendingWrite { lane, position, has_result, .. } = *write;
            let fixed = position.1 <= merge.fixed_index(lane);
            !has_result && fixed && lanes[&lane].is_entry_committed(node, position)
        };
        let fixed: Vec<_> = pending_writes.extract_if(.., is_fixed).collect();
        let early = |it: &&PendingWrite| !machine.applied_order.contains(&(it.lane, it.position.1));
        self.event_counts.writes_answered_before_apply += fixed.iter().filter(early).count();
        for PendingWrite { write_id, .. } in fixed {
            self.record_answer(write_id, Index(0));
        }
    }

    fn record_answer(&mut self, write: WriteId, index: Index) {
        let client = &mut self.clients[write.0];
        if client.is_waiting && client.sequence == write.1 {
            client.is_waiting = false;
            if write.1 == 0 {
                client.session = index;
            }
            self.write_spans.insert(write, (self.write_spans[&write].0, Some(self.step_number)));
        }
    }

    /// Starts a read at `node`, with a read index from the lane's leader.
    fn submit_read(&mut self, lane: GroupId, node: usize) {
        let logs = &self.lanes[&lane];
        if logs.may_read() {
            let index = Index(logs.committed(logs.leader).len() as u64);
            self.replicas[node].pending_reads.push((self.step_number, lane, index));
        }
    }

    fn answer_reads(&mut self, node: usize) {
        let Replica { merge, machine, pending_reads, .. } = &mut self.replicas[node];
        pending_reads.retain(|&(started, lane, index)| match merge.read_index(lane, index) {
            Ok(Some(_)) => {
                self.read_observations.push((started, machine.executed_writes.len()));
                false
            }
            Ok(None) => true,
            Err(_) => false,
        });
    }

    fn send_leader_clock(&mut self, lane: GroupId, to: usize) {
        let leader = self.lane_log(lane).leader;
        let last = self.lane_log(lane).last_timestamp(leader);
        let theirs = self.replicas[leader].merge.stamp(self.clock(leader), last);
        let now = self.clock(to);
        self.replicas[to].merge.heard(now, lane, theirs);
    }

    fn save_snapshot(&mut self, node: usize) {
        let replica = &mut self.replicas[node];
        replica.latest_snapshot = (replica.merge.cut(), replica.machine.clone());
    }

    /// Restarts a replica from its latest snapshot and its logs.
    fn restart(&mut self, node: usize) {
        let replica = &mut self.replicas[node];
        let (cut, machine) = replica.latest_snapshot.clone();
        (replica.merge, replica.machine) = (Merge::new(CONFIG, cut), machine);
        replica.entries_given_to_merge.clear();
        replica.pending_writes.clear();
        replica.pending_reads.clear();
    }

    /// Installs a random replica's state on replica `to`.
    fn install_snapshot(&mut self, to: usize) {
        let from = &self.replicas[self.random.usize(0..NODE_COUNT)];
        let (cut, machine) = (from.merge.cut(), from.machine.clone());
        if self.replicas[to].merge.install(cut) {
            self.replicas[to].machine = machine;
            self.event_counts.snapshots_installed += 1;
        }
    }

    fn add_lane(&mut self, through: GroupId) {
        let (&newest, _) = self.lanes.last_key_value().expect("there are lanes");
        let lane_count = self.replicas[0].merge.views().count();
        let lane = GroupId(newest.0 + 1);
        if lane_count < LANES_MAX && self.append_entry(through, Content::AddLane(lane)).is_some() {
            let leader = self.random.usize(0..NODE_COUNT);
            self.lanes.insert(lane, ReplicatedLog::new(lane, NODE_COUNT, leader));
        }
    }

    /// Replicates and merges everything, until no lane appends any more entries.
    fn run_until_idle(&mut self) {
        let lanes: Vec<GroupId> = self.lanes.keys().copied().collect();
        let mut idle_rounds = 0;
        for _ in 0..CONVERGENCE_ROUNDS_MAX {
            self.step_number += 1;
            let written = lanes.iter().filter(|&&lane| self.append_empty_entry(lane)).count();
            for &lane in &lanes {
                (0..NODE_COUNT).for_each(|node| self.replicate(lane, node, usize::MAX));
                (0..NODE_COUNT).for_each(|node| self.advance_commit(lane, node));
            }
            let mut taken = 0;
            for node in 0..NODE_COUNT {
                self.feed_committed_entries(node);
                taken += self.apply_merged_entries(node, usize::MAX);
            }
            idle_rounds = if written + taken == 0 { idle_rounds + 1 } else { 0 };
            if idle_rounds == 3 {
                let waiting = |replica: &Replica| replica.merge.views().any(|it| it.waiting > 0);
                assert!(!self.replicas.iter().any(waiting), "something waits for ever");
                return;
            }
        }
        panic!("idle lanes write for ever");
    }

    /// Checks linearizability: an acknowledged write precedes all later writes, and is visible to all later reads.
    fn check_history(&self, writes: &[WriteId]) {
        let positions = writes.iter().enumerate().map(|(position, &write)| (write, position));
        let positions: BTreeMap<WriteId, usize> = positions.collect();
        for (write, (_, answered)) in self.write_spans.iter().filter(|(write, _)| write.1 > 0) {
            let Some(answered) = answered else { continue };
            let position = positions.get(write).copied();
            let position = position.unwrap_or_else(|| panic!("{write:?} was answered and is lost"));
            let later_writes =
                self.write_spans.iter().filter(|(_, (started, _))| started > answered);
            for (later, (started, _)) in later_writes {
                let before = positions.get(later).is_some_and(|&later| later < position);
                assert!(
                    !before,
                    "{later:?}, begun at {started}, is before {write:?}, answered {answered}"
                );
            }
            let mut reads = self.read_observations.iter();
            let stale = reads.find(|(started, seen)| started > answered && *seen <= position);
            assert!(stale.is_none(), "a read {stale:?} misses {write:?}, answered {answered}");
        }
    }
}

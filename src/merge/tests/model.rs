//! Random lanes, clients and faults on several replicas, held against the specification.
//!
//! ```text
//!  clients ──▶ leaders of lanes ──pieces, in any order──▶ replicas: merge ──▶ state machine
//!     │ retries through other lanes        │                   │ at last: the same order everywhere,
//!     └──────────── answers ◀──────────────┴───────────────────┘ that of the specification
//! ```
//!
//! Clocks differ, jump and are set back. Leaders change and lose the ends of their logs. Replicas begin anew from
//! their snapshots or take those of others. Lanes come and go.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, Index, Micros, Term, WallTime};

use super::logs::Logs;
use super::specification::{Command, Tally, Write, specified};
use crate::{Content, Cut, Merge, MergeConfig, Merged};

const NODES: usize = 3;
const CLIENTS: usize = 4;
const STEPS: usize = 1_500;
const LANES_MAX: usize = 5;

/// Rounds in which everybody hears everything, until all is merged.
const ROUNDS_MAX: usize = 50;

/// True time at the beginning.
const ORIGIN: u64 = 1_000_000;

const CONFIG: MergeConfig = MergeConfig { clock_ahead_max: Micros(50), backlog_bytes_max: 1 << 20 };

/// The state that the merged order makes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Machine {
    /// All that happened, in order.
    order: Vec<(GroupId, Index)>,
    /// What each session has executed, by the place at which it was opened.
    sessions: BTreeMap<Index, BTreeSet<u64>>,
    /// Writes in the order of their execution.
    writes: Vec<Write>,
}

impl Machine {
    fn apply(&mut self, merged: &Merged) {
        self.order.push((merged.lane, merged.entry.index));
        let Content::Commands(bytes) = &merged.entry.content else { return };
        let Command { write, session } = Command::decode(bytes);
        if write.1 == 0 {
            self.sessions.insert(merged.index, BTreeSet::new());
        } else if self.sessions.get_mut(&session).is_some_and(|known| known.insert(write.1)) {
            self.writes.push(write);
        }
    }
}

struct Replica {
    merge: Merge,
    machine: Machine,
    /// Its newest snapshot.
    saved: (Cut, Machine),
    /// How much of each lane its merge was given.
    given: BTreeMap<GroupId, usize>,
    /// What clients await that asked here.
    awaited: Vec<Awaited>,
    /// Reads: when they were begun, and the lane and index that they were given.
    reads: Vec<(usize, GroupId, Index)>,
    /// By how much its clock is ahead.
    skew: i64,
}

/// A write that is in a lane's log, perhaps.
#[derive(Clone, Copy)]
struct Awaited {
    lane: GroupId,
    place: (Term, Index),
    write: Write,
    /// Whether its reply says something of the state.
    has_result: bool,
}

#[derive(Default)]
struct Client {
    session: Index,
    /// The number of its last write, and when it was begun.
    number: u64,
    /// Whether it waits for the answer.
    waits: bool,
}

struct World {
    random: fastrand::Rng,
    /// True time, and actions so far.
    now: u64,
    step: usize,
    lanes: BTreeMap<GroupId, Logs>,
    replicas: Vec<Replica>,
    clients: Vec<Client>,
    /// When each write was begun, and when it was answered.
    history: BTreeMap<Write, (usize, Option<usize>)>,
    /// When each read was begun, and how many writes it saw.
    reads: Vec<(usize, usize)>,
    faults: Faults,
}

/// How often something happened that is worth trying.
#[derive(Debug, Default)]
struct Faults {
    elections: usize,
    installed: usize,
    /// Writes answered before they were applied.
    answered_early: usize,
}

#[test]
fn all_replicas_merge_what_the_specification_does() {
    let mut counts = [0; 8];
    for seed in 0..300 {
        // Printed if it fails.
        println!("seed {seed}");
        let (Faults { elections, installed, answered_early }, tally, reads) = run(seed);
        let Tally { repeated, ties, came, left } = tally;
        let of_seed = [elections, installed, answered_early, repeated, ties, came, left, reads];
        counts.iter_mut().zip(of_seed).for_each(|(count, more)| *count += more);
    }
    println!("{counts:?}");
    assert!(counts.iter().all(|&count| count > 100), "too little happened: {counts:?}");
}

/// Runs what `seed` chooses. Returns what happened, and how many reads were answered.
fn run(seed: u64) -> (Faults, Tally, usize) {
    let mut world = World::new(seed);
    let first: Vec<GroupId> = world.lanes.keys().copied().collect();
    while world.step < STEPS {
        world.act();
    }
    world.come_to_rest();
    let logs = world.lanes.values().map(|logs| (logs.lane, logs.committed(logs.leader)));
    let specified = specified(&logs.collect(), &first);
    for (node, replica) in world.replicas.iter().enumerate() {
        assert_eq!(replica.machine.order, specified.order, "node {node}");
        assert_eq!(replica.machine.writes, specified.writes, "node {node}");
        assert_eq!(replica.merge.cut(), world.replicas[0].merge.cut(), "node {node}");
    }
    world.check_history(&specified.writes);
    (world.faults, specified.tally, world.reads.len())
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let lanes = (1..=random.u32(1..=3)).map(GroupId);
        let logs = |lane| (lane, Logs::new(lane, NODES, lane.0 as usize % NODES));
        let lanes: BTreeMap<GroupId, Logs> = lanes.map(logs).collect();
        let first = Cut::first(lanes.keys().copied());
        let replica = |_| Replica {
            merge: Merge::new(CONFIG, first.clone()),
            machine: Machine::default(),
            saved: (first.clone(), Machine::default()),
            given: BTreeMap::new(),
            awaited: Vec::new(),
            reads: Vec::new(),
            skew: 0,
        };
        Self {
            now: ORIGIN,
            step: 0,
            replicas: (0..NODES).map(replica).collect(),
            clients: (0..CLIENTS).map(|_| Client::default()).collect(),
            history: BTreeMap::new(),
            reads: Vec::new(),
            faults: Faults::default(),
            lanes,
            random,
        }
    }

    /// Something happens.
    fn act(&mut self) {
        self.step += 1;
        self.now += self.random.u64(0..3);
        let (lane, node) = (self.some_lane(), self.random.usize(0..NODES));
        match self.random.u32(0..1_000) {
            0..300 => {
                let count = self.random.usize(1..6);
                self.replicate(lane, node, count);
            }
            300..450 => self.commit(lane, node),
            450..600 => self.give(node),
            600..750 => {
                let count = self.random.usize(1..6);
                self.take(node, count);
            }
            750..850 => self.ask_to_write(),
            850..900 => self.ask_to_read(lane, node),
            900..950 => _ = self.fill(lane),
            950..960 => self.tell_clock(lane, node),
            960..970 => self.faults.elections += usize::from(self.logs(lane).elect(node)),
            970..975 => self.replicas[node].skew = self.random.i64(-100..100),
            975..983 => self.save(node),
            983..988 => self.restart(node),
            988..994 => self.install(node),
            994..997 => self.add_lane(lane),
            _ => {
                let left = self.some_lane();
                self.write(lane, Content::RemoveLane(left));
            }
        }
    }

    fn some_lane(&mut self) -> GroupId {
        self.random.choice(self.lanes.keys().copied()).expect("there are lanes")
    }

    fn logs(&mut self, lane: GroupId) -> &mut Logs {
        self.lanes.get_mut(&lane).expect("it was chosen of them")
    }

    fn clock(&self, node: usize) -> WallTime {
        WallTime(self.now.saturating_add_signed(self.replicas[node].skew))
    }

    fn replicate(&mut self, lane: GroupId, to: usize, count: usize) {
        let now = self.clock(to);
        for timestamp in self.logs(lane).replicate(to, count) {
            self.replicas[to].merge.appended(now, lane, timestamp);
        }
    }

    fn commit(&mut self, lane: GroupId, node: usize) {
        let logs = self.logs(lane);
        logs.count();
        logs.announce(node);
    }

    /// A replica's merge is given what the node knows to be committed.
    fn give(&mut self, node: usize) {
        let (now, replica) = (self.clock(node), &mut self.replicas[node]);
        for (&lane, logs) in &self.lanes {
            let given = replica.given.entry(lane).or_default();
            for entry in &logs.committed(node)[*given..] {
                replica.merge.committed(now, lane, entry.clone());
                *given += 1;
            }
        }
        self.answer_writes(node);
    }

    /// The state machine takes so many entries, if there are.
    fn take(&mut self, node: usize, count: usize) -> usize {
        let (now, mut taken) = (self.clock(node), 0);
        while taken < count
            && let Some(merged) = self.replicas[node].merge.take_merged(now)
        {
            taken += 1;
            self.replicas[node].machine.apply(&merged);
            self.answer_write(node, &merged);
        }
        self.answer_writes(node);
        self.answer_reads(node);
        taken
    }

    /// The leader of a lane appends an entry, if the lane takes any.
    fn write(&mut self, lane: GroupId, content: Content) -> Option<(usize, (Term, Index))> {
        let leader = self.logs(lane).leader;
        let (now, last) = (self.clock(leader), self.logs(lane).last_timestamp(leader));
        let merge = &mut self.replicas[leader].merge;
        merge.admit(lane, 24).ok()?;
        let timestamp = merge.stamp(now, last);
        merge.appended(now, lane, timestamp);
        Some((leader, self.logs(lane).append(content, timestamp)))
    }

    /// The leader of a lane writes how far it is, if others wait for that.
    fn fill(&mut self, lane: GroupId) -> bool {
        let leader = self.logs(lane).leader;
        let (now, last) = (self.clock(leader), self.logs(lane).last_timestamp(leader));
        let merge = &mut self.replicas[leader].merge;
        let Some(wanted) = merge.wanted(lane, last) else { return false };
        merge.appended(now, lane, wanted);
        self.logs(lane).append(Content::Nothing, wanted);
        true
    }

    /// A client writes, or asks again, through any lane.
    fn ask_to_write(&mut self) {
        let client = self.random.usize(0..CLIENTS);
        let asking = &mut self.clients[client];
        if !asking.waits {
            asking.waits = true;
            asking.number += u64::from(asking.session > Index(0));
            self.history.insert((client, asking.number), (self.step, None));
        }
        let (write, session) = ((client, asking.number), asking.session);
        let (lane, has_result) = (self.some_lane(), write.1 == 0 || self.random.bool());
        let content = Command { write, session }.encode();
        if let Some((leader, place)) = self.write(lane, content) {
            let awaited = Awaited { lane, place, write, has_result };
            self.replicas[leader].awaited.push(awaited);
        }
    }

    /// A replica has applied an entry: whoever awaits it is answered.
    fn answer_write(&mut self, node: usize, merged: &Merged) {
        let is_it = |awaited: &mut Awaited| {
            awaited.lane == merged.lane && awaited.place.1 == merged.entry.index
        };
        let done: Vec<_> = self.replicas[node].awaited.extract_if(.., is_it).collect();
        for awaited in done.iter().filter(|awaited| awaited.place.0 == merged.entry.term) {
            self.answered(awaited.write, merged.index);
        }
    }

    /// Those whose replies say nothing of the state are answered as soon as may be.
    fn answer_writes(&mut self, node: usize) {
        let Replica { merge, awaited, machine, .. } = &mut self.replicas[node];
        let lanes = &self.lanes;
        let is_fixed = |awaited: &mut Awaited| {
            let Awaited { lane, place, has_result, .. } = *awaited;
            let fixed = place.1 <= merge.fixed_index(lane);
            !has_result && fixed && lanes[&lane].has_committed(node, place)
        };
        let fixed: Vec<_> = awaited.extract_if(.., is_fixed).collect();
        let early = |awaited: &&Awaited| !machine.order.contains(&(awaited.lane, awaited.place.1));
        self.faults.answered_early += fixed.iter().filter(early).count();
        for Awaited { write, .. } in fixed {
            self.answered(write, Index(0));
        }
    }

    fn answered(&mut self, write: Write, place: Index) {
        let client = &mut self.clients[write.0];
        if client.waits && client.number == write.1 {
            client.waits = false;
            if write.1 == 0 {
                client.session = place;
            }
            self.history.insert(write, (self.history[&write].0, Some(self.step)));
        }
    }

    /// A read at any replica is given its index by a lane's leader.
    fn ask_to_read(&mut self, lane: GroupId, node: usize) {
        let logs = &self.lanes[&lane];
        if logs.may_read() {
            let index = Index(logs.committed(logs.leader).len() as u64);
            self.replicas[node].reads.push((self.step, lane, index));
        }
    }

    fn answer_reads(&mut self, node: usize) {
        let Replica { merge, machine, reads, .. } = &mut self.replicas[node];
        reads.retain(|&(begun, lane, index)| match merge.read_index(lane, index) {
            Ok(Some(_)) => {
                self.reads.push((begun, machine.writes.len()));
                false
            }
            Ok(None) => true,
            Err(_) => false,
        });
    }

    fn tell_clock(&mut self, lane: GroupId, to: usize) {
        let leader = self.logs(lane).leader;
        let last = self.logs(lane).last_timestamp(leader);
        let theirs = self.replicas[leader].merge.stamp(self.clock(leader), last);
        let now = self.clock(to);
        self.replicas[to].merge.heard(now, lane, theirs);
    }

    fn save(&mut self, node: usize) {
        let replica = &mut self.replicas[node];
        replica.saved = (replica.merge.cut(), replica.machine.clone());
    }

    /// A replica begins anew with its newest snapshot and its logs.
    fn restart(&mut self, node: usize) {
        let replica = &mut self.replicas[node];
        let (cut, machine) = replica.saved.clone();
        (replica.merge, replica.machine) = (Merge::new(CONFIG, cut), machine);
        replica.given.clear();
        replica.awaited.clear();
        replica.reads.clear();
    }

    /// A replica is sent the state of another one.
    fn install(&mut self, to: usize) {
        let from = &self.replicas[self.random.usize(0..NODES)];
        let (cut, machine) = (from.merge.cut(), from.machine.clone());
        if self.replicas[to].merge.install(cut) {
            self.replicas[to].machine = machine;
            self.faults.installed += 1;
        }
    }

    fn add_lane(&mut self, through: GroupId) {
        let (&newest, _) = self.lanes.last_key_value().expect("there are lanes");
        let there = self.replicas[0].merge.views().count();
        let lane = GroupId(newest.0 + 1);
        if there < LANES_MAX && self.write(through, Content::AddLane(lane)).is_some() {
            let leader = self.random.usize(0..NODES);
            self.lanes.insert(lane, Logs::new(lane, NODES, leader));
        }
    }

    /// Everybody hears everything, until nobody has anything to write any more.
    fn come_to_rest(&mut self) {
        let lanes: Vec<GroupId> = self.lanes.keys().copied().collect();
        let mut rested = 0;
        for _ in 0..ROUNDS_MAX {
            self.step += 1;
            let written = lanes.iter().filter(|&&lane| self.fill(lane)).count();
            for &lane in &lanes {
                (0..NODES).for_each(|node| self.replicate(lane, node, usize::MAX));
                (0..NODES).for_each(|node| self.commit(lane, node));
            }
            let mut taken = 0;
            for node in 0..NODES {
                self.give(node);
                taken += self.take(node, usize::MAX);
            }
            rested = if written + taken == 0 { rested + 1 } else { 0 };
            if rested == 3 {
                let waiting = |replica: &Replica| replica.merge.views().any(|it| it.waiting > 0);
                assert!(!self.replicas.iter().any(waiting), "something waits for ever");
                return;
            }
        }
        panic!("idle lanes write for ever");
    }

    /// Whoever began after another was answered comes after him, and every read sees what was answered before.
    fn check_history(&self, writes: &[Write]) {
        let places = writes.iter().enumerate().map(|(place, &write)| (write, place));
        let places: BTreeMap<Write, usize> = places.collect();
        for (write, (_, answered)) in self.history.iter().filter(|(write, _)| write.1 > 0) {
            let Some(answered) = answered else { continue };
            let place = places.get(write).copied();
            let place = place.unwrap_or_else(|| panic!("{write:?} was answered and is lost"));
            for (later, (begun, _)) in
                self.history.iter().filter(|(_, (begun, _))| begun > answered)
            {
                let before = places.get(later).is_some_and(|&later| later < place);
                assert!(
                    !before,
                    "{later:?}, begun at {begun}, is before {write:?}, answered {answered}"
                );
            }
            let blind = self.reads.iter().find(|(begun, seen)| begun > answered && *seen <= place);
            assert!(blind.is_none(), "a read {blind:?} misses {write:?}, answered {answered}");
        }
    }
}

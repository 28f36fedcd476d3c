//! Tests the simulator: the production code works in it, and its faults occur and have an effect.

mod calm;
mod catching_up;
mod crowds;
mod distance;
mod large;
mod lives;
mod runs;
mod scale;
mod silent_nodes;
mod spreading;
mod supervision;

use std::collections::{BTreeMap, BTreeSet};

use sunstar::base::{ConnectionId, Micros, NodeId, Time};
use sunstar::client::core::{Action, Core};
use sunstar::client::{Command, Options, Outcome};
use sunstar::raft::Lease;
use sunstar::sim::{ClientEvent, ClusterSpec, Fault, FaultCounts, World};
use sunstar_testbed::extent;

/// A simulated cluster with one client.
struct Trial {
    world: World,
    core: Core,
    tickets: u64,
    /// Commands without an outcome.
    outstanding: BTreeSet<u64>,
    /// The values that applied commands were answered with.
    applied: BTreeMap<u64, Vec<u8>>,
}

impl Trial {
    fn new(seed: u64, shape: ClusterSpec) -> Self {
        let core = Core::new(&shape.client_addresses(), Options { seed, ..Options::default() });
        let world = World::new(seed, shape);
        Self { world, core, tickets: 0, outstanding: BTreeSet::new(), applied: BTreeMap::new() }
    }

    /// Runs for at most `span` until `done` returns true, and returns whether it did.
    fn run_until(&mut self, span: Micros, mut done: impl FnMut(&Self) -> bool) -> bool {
        let end = self.world.now() + span;
        while self.world.now() < end {
            if done(self) {
                return true;
            }
            self.step();
        }
        false
    }

    fn step(&mut self) {
        let happened = self.world.step();
        let now = self.world.now();
        match happened {
            None => return,
            Some(ClientEvent::Connected { connection }) => {
                self.core.handle_connected(connection, now);
            }
            Some(ClientEvent::Received { connection, bytes }) => {
                self.core.handle_bytes(connection, &bytes, now);
            }
            Some(ClientEvent::Closed { connection }) => self.core.handle_closed(connection, now),
            Some(ClientEvent::Timer { .. }) => self.core.handle_timeout(now),
        }
        self.pump();
    }

    fn pump(&mut self) {
        while let Some(action) = self.core.poll_action() {
            match action {
                Action::Connect { connection, address } => self.world.connect(connection, &address),
                Action::Send { connection } => self.send(connection),
                Action::Close { connection } => self.world.close(connection),
            }
        }
        while let Some(completion) = self.core.poll_completion() {
            self.outstanding.remove(&completion.ticket);
            if let Outcome::Applied(applied) = completion.outcome {
                self.applied.insert(completion.ticket, applied.value.to_vec());
            }
        }
        if let Some(deadline) = self.core.deadline() {
            self.world.set_timer(1, deadline);
        }
    }

    fn send(&mut self, connection: ConnectionId) {
        let bytes = self.core.unsent(connection);
        self.world.send(connection, bytes);
        let count = bytes.len();
        self.core.handle_sent(connection, count);
    }

    fn begin(&mut self, command: Command<'_>) -> u64 {
        self.tickets += 1;
        self.outstanding.insert(self.tickets);
        self.core.submit(self.world.now(), self.tickets, command).expect("within the limits");
        self.pump();
        self.tickets
    }

    /// Submits one command, and returns whether it was applied within 30 seconds.
    fn command(&mut self, command: Command<'_>) -> bool {
        let ticket = self.begin(command);
        self.run_until(Micros::from_secs(30), |trial| trial.applied.contains_key(&ticket))
    }

    fn append(&mut self, key: &str) {
        let key = key.as_bytes();
        assert!(self.command(Command::Append { key, value: b"x" }), "not applied");
    }

    fn get(&mut self, key: &str) -> Vec<u8> {
        assert!(self.command(Command::Get { key: key.as_bytes() }), "not answered");
        self.applied[&self.tickets].clone()
    }
}

#[test]
fn a_cluster_starts_and_serves() {
    for (nodes, cores, groups) in [(3, 1, 2), (3, 3, 4), (5, 2, 3), (1, 1, 1)] {
        let shape =
            ClusterSpec { core_counts: vec![cores; nodes], ..ClusterSpec::small(nodes, groups) };
        let mut trial = Trial::new(7, shape);
        for i in 0..20 {
            trial.append(&format!("key{}", i % 5));
        }
        for i in 0..5 {
            assert_eq!(trial.get(&format!("key{i}")), b"xxxx", "{nodes} nodes, {cores} cores");
        }
        assert!(trial.world.now() < Time(10_000_000), "{:?}", trial.world.now());
    }
}

#[test]
fn a_run_is_the_same_every_time() {
    let hash = |seed| {
        let mut trial = Trial::new(seed, ClusterSpec::small(3, 2));
        (0..10).for_each(|_| trial.append("key"));
        trial.world.trace_hash()
    };
    assert_eq!(hash(3), hash(3));
    assert_ne!(hash(3), hash(4));
}

#[test]
fn hours_of_silence_cost_little() {
    let mut trial = Trial::new(7, ClusterSpec::small(3, 2));
    trial.append("key");
    assert!(!trial.run_until(Micros::from_secs(600), |_| false));
    assert_eq!(trial.get("key"), b"x");
}

/// Prints the trace of a failed run, if tracing was enabled.
impl Drop for Trial {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for line in self.world.take_trace() {
                println!("{line}");
            }
        }
    }
}

fn nodes() -> impl Iterator<Item = NodeId> {
    (1..=3).map(NodeId)
}

#[test]
fn processes_die_and_everything_acknowledged_is_there() {
    let mut trial = Trial::new(5, ClusterSpec::small(3, 2));
    for round in 0..12 {
        trial.append("key");
        let node = NodeId(round % 3 + 1);
        trial.world.kill(node);
        trial.append("key");
        trial.world.restart_in(Micros::from_millis(300), node);
    }
    nodes().for_each(|node| trial.world.kill(node));
    trial.world.heal();
    assert_eq!(trial.get("key").len(), 24);
    assert!(trial.run_until(Micros::from_secs(10), |trial| trial.world.has_converged()));
    assert_eq!(trial.world.fault_totals().get(Fault::Crash), 14, "the last one was still down");
}

#[test]
fn a_node_that_is_cut_off_is_not_waited_for_and_comes_back() {
    for way in 0..3 {
        let mut trial = Trial::new(5, ClusterSpec::small(3, 1));
        trial.append("key");
        for other in nodes().skip(1) {
            if way != 1 {
                trial.world.cut_link(NodeId(1), other);
            }
            if way != 2 {
                trial.world.cut_link(other, NodeId(1));
            }
        }
        (0..5).for_each(|_| trial.append("key"));
        assert!(!trial.world.has_converged(), "way {way}: the one cut off does not have it all");
        trial.world.heal();
        let steady = trial.run_until(Micros::from_secs(10), |trial| trial.world.has_converged());
        assert!(steady, "way {way}");
        assert_eq!(trial.get("key").len(), 6);
    }
}

#[test]
fn connections_that_break_are_made_again() {
    let mut trial = Trial::new(5, ClusterSpec::small(3, 2));
    for round in 0..20 {
        trial.append("key");
        let (one, other) = (NodeId(round % 3 + 1), NodeId((round + 1) % 3 + 1));
        trial.world.break_connections(one, other);
    }
    assert_eq!(trial.get("key").len(), 20);
    assert!(trial.world.fault_totals().get(Fault::Break) >= 40);
}

/// Runs the faults in `only` (the seed's choice if empty), then heals them. Returns the fault counts and the trace hash.
fn storm(seed: u64, only: &[Fault]) -> (FaultCounts, u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut shape =
        ClusterSpec::small(if seed.is_multiple_of(4) { 5 } else { 3 }, 1 + (seed % 3) as u32);
    shape.core_counts.iter_mut().for_each(|cores| *cores = random.u16(1..=3));
    shape.read_lease = seed.is_multiple_of(3).then_some(Lease { drift_percent: 10 });
    shape.lossy_links = seed % 4 == 1;
    let mut trial = Trial::new(seed, shape);
    if std::env::var("SUNSTAR_SIM_TRACE").is_ok() {
        trial.world.begin_trace();
    }
    match only {
        [] => trial.world.start_faults(&BTreeSet::new()),
        some => some.iter().for_each(|&it| trial.world.enable_fault(it, Micros::from_millis(700))),
    }
    let (mut begun, mut fillers) = (0, BTreeSet::new());
    let filler = [7; 3_000];
    for round in 0..500 {
        if trial.outstanding.len() < 8 {
            let key = format!("key{}", round % 7);
            trial.begin(Command::Append { key: key.as_bytes(), value: b"x" });
            let key = format!("filler{}", round % 9);
            fillers.insert(trial.begin(Command::Put { key: key.as_bytes(), value: &filler }));
            begun += 1;
        }
        trial.run_until(Micros::from_millis(40), |_| false);
    }
    trial.world.heal();
    let place = format!("seed {seed}, {only:?}");
    assert!(trial.run_until(Micros::from_secs(30), |it| it.outstanding.is_empty()), "{place}");
    let acknowledged = trial.applied.keys().filter(|ticket| !fillers.contains(ticket)).count();
    let steady = trial.run_until(Micros::from_secs(30), |it| it.world.has_converged());
    assert!(steady, "{place}: {}", trial.world.describe_replicas());
    let held: usize = (0..7).map(|key| trial.get(&format!("key{key}")).len()).sum();
    assert!((acknowledged..=begun).contains(&held), "{place}: {acknowledged}, {held}, {begun}");
    (trial.world.fault_totals(), trial.world.trace_hash())
}

/// `SUNSTAR_SIM_SEEDS=A..B` selects other seeds. `SUNSTAR_SIM_TRACE` prints the trace of a failing seed.
#[test]
fn storms_break_no_promise() {
    let seeds = std::env::var("SUNSTAR_SIM_SEEDS").unwrap_or(extent("1..5", "1..17").to_owned());
    let (first, last) = seeds.split_once("..").expect("A..B");
    let mut total: BTreeMap<Fault, u64> = BTreeMap::new();
    for seed in first.parse().expect("a number")..last.parse().expect("a number") {
        let (faults, hash) = storm(seed, &[]);
        println!("seed {seed}: {} faults", faults.total());
        assert_eq!(storm(seed, &[]).1, hash, "seed {seed} differs the second time");
        for (fault, count) in faults.iter() {
            *total.entry(fault).or_default() += count;
        }
    }
    for (fault, count) in total {
        println!("{fault:>20} {count}");
    }
}

/// A power loss discards unsynced data and file names, but no acknowledged write.
#[test]
fn power_losses_tear_writes_and_take_names() {
    let storms = (1..6).map(|seed| storm(seed, &[Fault::PowerLoss, Fault::DiskHeld]).0);
    let lost = |faults: FaultCounts| [faults.get(Fault::SectorTorn), faults.get(Fault::NameLost)];
    let [sectors, names] = storms.map(lost).fold([0, 0], |a, b| [a[0] + b[0], a[1] + b[1]]);
    assert!(sectors > 10 && names > 2, "{sectors} sectors, {names} names");
}

/// A start that finds its log damaged beyond repair is refused, and its node replaced.
#[test]
fn what_cannot_be_repaired_is_replaced() {
    let refused =
        |seed| storm(seed, &[Fault::SectorUnreadable, Fault::Crash]).0.get(Fault::StartRefused);
    assert!((1..20).any(|seed| refused(seed) > 0));
}

#[test]
fn every_kind_of_fault_happens_by_itself() {
    for &fault in Fault::ALL {
        if !fault.is_never_randomly_scheduled() {
            // Where there are only as many nodes as replicas, none can be drained.
            let beside = [Fault::AddNode].into_iter().filter(|_| fault == Fault::Drain);
            let (faults, _) = storm(2, &beside.chain([fault]).collect::<Vec<_>>());
            assert!(faults.get(fault) > 1, "{fault}: {}", faults.get(fault));
        }
    }
}

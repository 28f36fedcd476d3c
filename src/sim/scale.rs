//! Clusters on [`Hardware`] with limits, under load: what they spend on moves, repairs and restarts.
//!
//! These runs count messages, bytes, sockets and snapshots. Counts have no noise, so a test can compare two sizes of
//! cluster. Every run also checks that its clients' history is linearizable.

mod load;

use sunstar_base::{Micros, NodeId, Time};
use sunstar_placement::{Choices, NodeState};
use sunstar_reactor::{MasterRequest, PlacementOperation};

use self::load::Load;
use crate::faults::Fault;
use crate::gateway::Gateways;
use crate::hardware::Hardware;
use crate::node::Standing;
use crate::reports;
use crate::shape::Shape;
use crate::world::World;

/// How often the clients begin commands.
const ROUND: Micros = Micros::from_millis(20);

/// How many rounds pass between two checks of whether a phase is over.
const ROUNDS_PER_CHECK: usize = 10;

const REPORT_INTERVAL: Micros = Micros::from_secs(2);

/// The longest that a phase may take.
const PHASE_MAX: Micros = Micros::from_secs(60);

/// The timer of the rounds, among those of clients.
const ROUND_TIMER: u64 = 0;

/// What one phase of a run has cost.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct PhaseCosts {
    /// The simulated time that the phase took.
    pub took: Micros,
    /// The bytes that all nodes received from their peers.
    pub bytes: u64,
    /// The most messages that one node received from its peers.
    pub messages: u64,
    /// The most sockets that one node had at the end.
    pub sockets: usize,
    /// The snapshots that all nodes began to receive, but for those of the shard master.
    pub snapshots: usize,
    /// The clients' commands that were refused or have no known outcome.
    pub failed: u64,
    /// The longest that a native client's command took.
    pub slowest: Micros,
}

/// A loaded cluster whose costs are counted. Each method is one phase.
///
/// # Panics
/// A phase panics if it does not end within a simulated minute, or if a promise is broken.
pub struct Scale {
    world: World,
    load: Load,
    report_at: Time,
}

impl Shape {
    /// Nodes that gather their keys and repair by themselves, with a group for each core, as a server has by default.
    pub fn of_cloud(nodes: u16, cores: u16) -> Self {
        Self {
            cores: vec![cores; nodes.into()],
            gathers: true,
            is_supervised: true,
            segment_bytes: 4 << 20,
            live_segments_max: 4,
            entries_memory_max: 1 << 20,
            memory_max: 200 << 30,
            piece_bytes: 64 << 10,
            free_bytes: 1 << 40,
            hardware: Some(Hardware::CLOUD),
            ..Self::small(nodes.into(), u32::from(nodes) * u32::from(cores))
        }
    }
}

impl Scale {
    /// Starts a cluster, and writes so many keys with values of `value_bytes`.
    pub fn new(seed: u64, shape: Shape, keys: u64, value_bytes: usize) -> Self {
        let mut world = World::new(seed, shape);
        world.out.gateways = Some(Gateways { forward: true, patience: Micros::from_secs(4) });
        let load = Load::new(&world, seed, keys, value_bytes);
        let mut scale = Self { world, load, report_at: Time(0) };
        scale.until("the first start", |it| {
            it.world.is_in_place() && it.world.map().owning_groups().len() == 1
        });
        scale.load.fill();
        scale.until("filling", |it| it.load.is_filled());
        scale
    }

    /// Only serves the clients, for two seconds.
    pub fn rest(&mut self) -> PhaseCosts {
        let end = self.world.now() + Micros::from_secs(2);
        self.until("resting", |it| it.world.now() >= end)
    }

    /// Spreads the keys over all groups.
    pub fn spread(&mut self) -> PhaseCosts {
        self.world.wish(Fault::Move, PlacementOperation::Spread {});
        self.until("spreading", |it| it.world.is_governed() && it.world.is_in_place())
    }

    /// Loses a node for good, until others have all its replicas.
    pub fn lose(&mut self, node: NodeId) -> PhaseCosts {
        self.world.kill(node);
        self.world.node_mut(node).standing = Standing::Retired;
        self.until("a repair", |it| it.world.is_in_place())
    }

    /// Adds a node, until it has its share of the replicas.
    pub fn gain(&mut self) -> PhaseCosts {
        let operation = self.world.add_machine(self.world.shape.cores[0]);
        self.world.wish(Fault::AddNode, operation);
        self.until("a join", |it| it.world.is_governed() && it.world.is_in_place())
    }

    /// Kills all nodes at once, and starts them again.
    pub fn restart(&mut self) -> PhaseCosts {
        for node in self.world.nodes.keys().copied().collect::<Vec<_>>() {
            self.world.kill(node);
            self.world.restart_in(ROUND, node);
        }
        self.until("a restart", |it| it.world.is_in_place())
    }

    /// Keeps a node down until the logs have passed it by. It then catches up through a link of this speed, while the
    /// clients overwrite keys at half that speed.
    pub fn catch_up(&mut self, node: NodeId, link_bytes_per_us: u64) -> PhaseCosts {
        self.world.kill(node);
        for _ in 0..3 {
            self.load.fill();
            self.until("overwriting", |it| it.load.is_filled());
        }
        self.world.out.network.set_link(node, link_bytes_per_us);
        self.world.restart_in(ROUND, node);
        self.load.bytes_per_round = link_bytes_per_us * ROUND.0 / 2;
        let costs = self.until("catching up", |it| it.world.is_in_place());
        self.load.bytes_per_round = 0;
        costs
    }

    /// Reads every key, and checks the history of the whole run.
    pub fn judge(mut self) {
        self.load.read_all(&mut self.world);
        assert_eq!(self.until("the last reads", |it| it.load.is_idle()).failed, 0);
        self.load.check_history();
    }

    fn until(&mut self, phase: &str, is_over: impl Fn(&mut Self) -> bool) -> PhaseCosts {
        let began = self.world.now();
        let has_ended = loop {
            (0..ROUNDS_PER_CHECK).for_each(|_| self.round());
            let has_ended = is_over(self);
            if has_ended || self.world.now().since(began) >= PHASE_MAX {
                break has_ended;
            }
        };
        let costs = PhaseCosts { took: self.world.now().since(began), ..self.take_counts() };
        assert!(has_ended, "{phase} does not end: {costs:?}, {:?}", self.world.out_of_place());
        costs
    }

    fn round(&mut self) {
        let end = self.world.now() + ROUND;
        self.load.begin_round(&mut self.world);
        self.world.set_timer(ROUND_TIMER, end);
        while self.world.now() < end {
            if let Some(happened) = self.world.step() {
                self.load.handle(happened, &mut self.world);
            }
        }
        if self.report_at <= end {
            self.report_at = end + REPORT_INTERVAL;
            let map = self.world.out.map.clone();
            self.world.report(|process, now| {
                let flags = Choices { replace_after_s: Some(3), ..Choices::default() };
                let state = NodeState { flags, ..reports::state_of(process, &map, now) };
                MasterRequest::State { node: process.node, state: Box::new(state) }
            });
        }
    }

    fn take_counts(&mut self) -> PhaseCosts {
        let (failed, slowest) = self.load.take_counts();
        let mut costs = PhaseCosts { failed, slowest, ..PhaseCosts::default() };
        for process in self.world.nodes.values_mut().filter_map(|node| node.process.as_mut()) {
            let mut messages = 0;
            for intake in process.intakes() {
                messages += std::mem::take(&mut intake.messages);
                costs.bytes += std::mem::take(&mut intake.bytes);
                costs.snapshots += std::mem::take(&mut intake.snapshots).len();
            }
            costs.messages = costs.messages.max(messages);
            costs.sockets = costs.sockets.max(process.sockets.len());
        }
        costs
    }
}

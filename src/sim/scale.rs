//! Measures the cost of moves, repairs and restarts in loaded clusters with [`Hardware`] limits.
//!
//! These runs count messages, bytes, sockets and snapshots. Counts have no noise, so a test can compare two sizes of
//! cluster. Every run also checks that its clients' history is linearizable.

mod load;

use sunstar_base::{Micros, NodeId, Time};
use sunstar_placement::{NodeState, PolicyOverrides};
use sunstar_reactor::{MasterRequest, PlacementOperation};

use self::load::LoadGenerator;
use crate::cluster_spec::ClusterSpec;
use crate::faults::Fault;
use crate::gateway::GatewayConfig;
use crate::hardware::Hardware;
use crate::node::MemberState;
use crate::reports;
use crate::world::World;

/// How often the clients begin commands.
const ROUND_INTERVAL: Micros = Micros::from_millis(20);

/// How many rounds pass between two checks of whether a phase is over.
const ROUNDS_PER_PHASE_CHECK: usize = 10;

const REPORT_INTERVAL: Micros = Micros::from_secs(2);

const PHASE_TIMEOUT: Micros = Micros::from_secs(60);

/// The ID of the timer that wakes the simulation's main loop. Clients use the other IDs.
const MAIN_LOOP_TIMER_ID: u64 = 0;

/// The measured costs of one phase of a run.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct PhaseCosts {
    /// The simulated time that the phase took.
    pub duration: Micros,
    /// The bytes that all nodes received from their peers.
    pub traffic_bytes: u64,
    /// The most messages that one node received from its peers.
    pub peak_node_messages: u64,
    /// The most sockets that one node had at the end.
    pub peak_node_sockets: usize,
    /// The snapshot transfers started to all nodes, excluding the shard master's.
    pub snapshot_transfers: usize,
    /// The clients' commands that were refused or have no known outcome.
    pub failed_commands: u64,
    /// The longest that a native client's command took.
    pub latency_max: Micros,
}

/// A loaded cluster whose costs are counted. Each method is one phase.
///
/// # Panics
/// A phase panics if it does not end within a simulated minute, or if an invariant is violated.
pub struct ScaleRun {
    world: World,
    load_generator: LoadGenerator,
    next_report_at: Time,
}

impl ClusterSpec {
    /// Returns a cluster with the server's defaults: one group per core, slots kept together, and automatic repair.
    pub fn production_like(nodes: u16, cores: u16) -> Self {
        Self {
            core_counts: vec![cores; nodes.into()],
            concentrates_slots: true,
            has_auto_repair: true,
            segment_bytes: 4 << 20,
            live_segments_max: 4,
            entry_cache_bytes_max: 1 << 20,
            memory_max: 200 << 30,
            migration_piece_bytes: 64 << 10,
            free_disk_bytes: 1 << 40,
            hardware: Some(Hardware::CLOUD),
            ..Self::small(nodes.into(), u32::from(nodes) * u32::from(cores))
        }
    }
}

impl ScaleRun {
    /// Starts a cluster, and writes `keys` keys with values of `value_bytes`.
    pub fn new(seed: u64, spec: ClusterSpec, keys: u64, value_bytes: usize) -> Self {
        let mut world = World::new(seed, spec);
        world.env.gateway_config =
            Some(GatewayConfig { forwards_commands: true, command_timeout: Micros::from_secs(4) });
        let load_generator = LoadGenerator::new(&world, seed, keys, value_bytes);
        let mut scale = Self { world, load_generator, next_report_at: Time(0) };
        scale.run_phase("the first start", |it| {
            it.world.is_caught_up() && it.world.shard_map().owning_groups().len() == 1
        });
        scale.load_generator.start_writing_all_keys();
        scale.run_phase("filling", |it| it.load_generator.has_sent_all_keys());
        scale
    }

    /// Runs the client load for two seconds, without any change to the cluster.
    pub fn run_steady_load(&mut self) -> PhaseCosts {
        let end = self.world.now() + Micros::from_secs(2);
        self.run_phase("resting", |it| it.world.now() >= end)
    }

    /// Spreads the keys over all groups.
    pub fn spread_slots(&mut self) -> PhaseCosts {
        self.world.edit_map(Fault::Move, PlacementOperation::Spread {});
        self.run_phase("spreading", |it| it.world.admin_tasks_done() && it.world.is_caught_up())
    }

    /// Kills a node permanently, and runs until its replicas are rebuilt.
    pub fn lose_node(&mut self, node: NodeId) -> PhaseCosts {
        self.world.kill(node);
        self.world.node_mut(node).member_state = MemberState::Retired;
        self.run_phase("a repair", |it| it.world.is_caught_up())
    }

    /// Adds a node, and runs until it has its share of the replicas.
    pub fn add_node(&mut self) -> PhaseCosts {
        let operation = self.world.add_joining_node(self.world.spec.core_counts[0]);
        self.world.edit_map(Fault::AddNode, operation);
        self.run_phase("a join", |it| it.world.admin_tasks_done() && it.world.is_caught_up())
    }

    /// Kills all nodes at once, and starts them again.
    pub fn restart_all(&mut self) -> PhaseCosts {
        for node in self.world.nodes.keys().copied().collect::<Vec<_>>() {
            self.world.kill(node);
            self.world.restart_in(ROUND_INTERVAL, node);
        }
        self.run_phase("a restart", |it| it.world.is_caught_up())
    }

    /// Keeps a node down until the log entries that it needs are discarded. It then catches up through a link of
    /// `link_bytes_per_us`, while the clients overwrite keys at half that speed.
    pub fn catch_up_node(&mut self, node: NodeId, link_bytes_per_us: u64) -> PhaseCosts {
        self.world.kill(node);
        for _ in 0..3 {
            self.load_generator.start_writing_all_keys();
            self.run_phase("overwriting", |it| it.load_generator.has_sent_all_keys());
        }
        self.world.env.network.limit_bandwidth(node, link_bytes_per_us);
        self.world.restart_in(ROUND_INTERVAL, node);
        self.load_generator.bytes_per_round = link_bytes_per_us * ROUND_INTERVAL.0 / 2;
        let costs = self.run_phase("catching up", |it| it.world.is_caught_up());
        self.load_generator.bytes_per_round = 0;
        costs
    }

    /// Reads every key, and checks the history of the whole run.
    pub fn verify_history(mut self) {
        self.load_generator.read_all(&mut self.world);
        let phase = self.run_phase("the last reads", |it| it.load_generator.is_idle());
        assert_eq!(phase.failed_commands, 0);
        self.load_generator.check_history();
    }

    fn run_phase(&mut self, phase: &str, is_over: impl Fn(&mut Self) -> bool) -> PhaseCosts {
        let began = self.world.now();
        let has_ended = loop {
            (0..ROUNDS_PER_PHASE_CHECK).for_each(|_| self.run_round());
            let has_ended = is_over(self);
            if has_ended || self.world.now().since(began) >= PHASE_TIMEOUT {
                break has_ended;
            }
        };
        let costs =
            PhaseCosts { duration: self.world.now().since(began), ..self.take_phase_costs() };
        assert!(has_ended, "{phase} does not end: {costs:?}, {:?}", self.world.lagging_member());
        costs
    }

    fn run_round(&mut self) {
        let end = self.world.now() + ROUND_INTERVAL;
        self.load_generator.begin_round(&mut self.world);
        self.world.set_timer(MAIN_LOOP_TIMER_ID, end);
        while self.world.now() < end {
            if let Some(event) = self.world.step() {
                self.load_generator.handle_client_event(event, &mut self.world);
            }
        }
        if self.next_report_at <= end {
            self.next_report_at = end + REPORT_INTERVAL;
            let map = self.world.env.newest_map.clone();
            self.world.send_reports(|process, now| {
                let flags =
                    PolicyOverrides { replace_after_s: Some(3), ..PolicyOverrides::default() };
                let state = NodeState { flags, ..reports::node_report(process, &map, now) };
                MasterRequest::State { node: process.node, state: Box::new(state) }
            });
        }
    }

    fn take_phase_costs(&mut self) -> PhaseCosts {
        let (failed_commands, latency_max) = self.load_generator.take_failures_and_latency();
        let mut costs = PhaseCosts { failed_commands, latency_max, ..PhaseCosts::default() };
        for process in self.world.nodes.values_mut().filter_map(|node| node.process.as_mut()) {
            let mut messages = 0;
            for meter in process.traffic_meters() {
                messages += std::mem::take(&mut meter.received_messages);
                costs.traffic_bytes += std::mem::take(&mut meter.received_bytes);
                costs.snapshot_transfers += std::mem::take(&mut meter.snapshot_transfers).len();
            }
            costs.peak_node_messages = costs.peak_node_messages.max(messages);
            costs.peak_node_sockets = costs.peak_node_sockets.max(process.sockets.len());
        }
        costs
    }
}

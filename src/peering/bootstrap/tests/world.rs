//! Five nodes, of which one or three found a cluster and later lose their disks, amid kills, pauses and partitions.
//!
//! Each runs the real [`Bootstrap`] and [`Peering`]. The test acts on their decisions as `io` does.

use std::rc::Rc;

use fastrand::Rng;
use sunstar_base::{AlignedBuf, Incarnation, WallTime};
use sunstar_wire::frame::trusted_frames;

use self::NodeProcessState::{Down, Running, Starting};
use super::*;
use crate::fixtures::{initial_map, settings};
use crate::registry::tests::Disk;
use crate::{Output, PeerIncarnationTable, Peering};

const NODES: usize = 5;
const TIME_STEP: Micros = Micros::from_millis(20);
/// The longest time between two connection attempts of a failure detector.
const DIAL_INTERVAL_MAX: Micros = Micros::from_millis(2_100);

#[derive(Default)]
enum NodeProcessState {
    #[default]
    Down,
    Starting(Bootstrap),
    Running(Box<Peering<u32>>),
}

#[expect(clippy::struct_excessive_bools, reason = "independent facts about one directory")]
struct SimulatedDataDir {
    cluster: ClusterId,
    incarnation: Incarnation,
    /// Whether the directory was formatted for a first start, so that its node bootstraps the initial groups.
    is_founder: bool,
    /// Whether the directory took part in founding the original cluster, which has the data.
    founded_original_cluster: bool,
    /// Whether the directory was formatted by the current process.
    is_new: bool,
    has_seen_rival_cluster: bool,
    peering_disk: Disk,
}

#[derive(Default)]
struct SimulatedNode {
    process: NodeProcessState,
    directory: Option<SimulatedDataDir>,
    is_paused: bool,
    is_partitioned: bool,
    /// For how long the process has run within reach of a node that has joined the first cluster.
    time_in_reach_of_cluster: Micros,
    /// Whether, at some point since it started, the process was cut off from all nodes of the original cluster.
    was_out_of_reach: bool,
}

struct World {
    random: Rng,
    now: Time,
    machines: [SimulatedNode; NODES],
    founder_count: usize,
    initial_state: InitialState,
    /// The cluster that has the data, once all nodes are in it.
    original_cluster: Option<ClusterId>,
    /// The two ends of each connection, by its number.
    sockets: Vec<[usize; 2]>,
    /// How often a node rejoined, founded a second cluster, started over, and stopped for a conflicting cluster.
    outcome_counts: [usize; 4],
}

fn node_id(at: usize) -> NodeId {
    NodeId(at as u64 + 1)
}

fn node_index(address: &str) -> usize {
    address[1..].parse::<usize>().unwrap() - 1
}

impl World {
    fn initial_nodes_hash(&self) -> FoundingConfigHash {
        config_hash(self.founder_count as u64)
    }

    fn start(&mut self, at: usize) {
        let (config_hash, count, state) =
            (self.initial_nodes_hash(), self.founder_count, self.initial_state);
        let machine = &mut self.machines[at];
        (machine.time_in_reach_of_cluster, machine.was_out_of_reach) = (Micros(0), false);
        machine.process = match &machine.directory {
            None => Starting(new_node(node_id(at), count as u64, state, self.now)),
            Some(directory) if directory.has_seen_rival_cluster => Down,
            Some(directory) => {
                let mut settings = settings(directory.cluster, node_id(at), directory.incarnation);
                let founding = FoundingConfig { config_hash, group_count: None, state };
                settings.founding_config = directory.is_founder.then_some(founding);
                let nodes =
                    if self.original_cluster == Some(directory.cluster) { NODES } else { count };
                let met =
                    PeerIncarnationTable::parse(&directory.peering_disk.file_contents).unwrap();
                let map = Rc::new(initial_map(1..=nodes as u64, 1));
                Running(Box::new(Peering::new(self.now, settings, map, met)))
            }
        };
    }

    fn kill(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        (machine.process, machine.is_paused) = (Down, false);
        if let Some(directory) = &mut machine.directory {
            directory.is_new = false;
        }
    }

    fn format_directory(&mut self, at: usize, cluster: ClusterId, is_founder: bool) {
        self.machines[at].directory = Some(SimulatedDataDir {
            cluster,
            incarnation: Incarnation(self.random.u64(1..)),
            is_founder,
            founded_original_cluster: self.original_cluster.is_none(),
            is_new: true,
            has_seen_rival_cluster: false,
            peering_disk: Disk::default(),
        });
        self.start(at);
    }

    fn is_connected(&self, ends: [usize; 2]) -> bool {
        let mut nodes = ends.iter().map(|&at| &self.machines[at]);
        nodes.all(|it| !it.is_paused && !it.is_partitioned && !matches!(it.process, Down))
    }

    fn run(&mut self, millis: u64) {
        for _ in 0..Micros::from_millis(millis).0 / TIME_STEP.0 {
            self.now = self.now + TIME_STEP;
            for at in 0..NODES {
                if !self.machines[at].is_paused {
                    self.tick(at);
                }
            }
            let poll = |world: &mut Self, at| Some((at, world.peering(at)?.poll()?));
            while let Some((at, output)) = (0..NODES).find_map(|at| poll(self, at)) {
                self.handle_output(at, output);
            }
            self.check_invariants();
        }
    }

    fn peering(&mut self, at: usize) -> Option<&mut Peering<u32>> {
        if let Running(peering) = &mut self.machines[at].process { Some(peering) } else { None }
    }

    fn tick(&mut self, at: usize) {
        let now = self.now;
        let inquiries = match &mut self.machines[at].process {
            Down => return,
            Running(peering) => return peering.tick(now),
            Starting(bootstrap) => bootstrap.tick(now),
        };
        let inquire = |(address, hello): (String, PeerHello)| {
            (hello.wanted_node, self.handshake(at, node_index(&address), &hello), address)
        };
        let replies: Vec<_> = inquiries.into_iter().map(inquire).collect();
        let Starting(bootstrap) = &mut self.machines[at].process else { unreachable!() };
        for (node, reply, address) in replies {
            bootstrap.handle_reply(now, node, &address, reply.ok_or_else(String::new));
        }
        match bootstrap.decision().unwrap() {
            None => {}
            Some(StartMode::Founder) => {
                if self.original_cluster.is_some() {
                    let machine = &self.machines[at];
                    assert!(machine.was_out_of_reach, "it founds within reach of its cluster");
                    assert_eq!(self.initial_state, InitialState::Auto, "founding is forbidden");
                    self.outcome_counts[1] += 1;
                }
                let cluster = self.initial_nodes_hash().random_id(1, self.random.u32(..));
                self.format_directory(at, cluster, true);
            }
            Some(StartMode::FirstStart(cluster)) => self.format_directory(at, cluster, true),
            Some(StartMode::Rejoin(cluster, _)) => {
                self.outcome_counts[0] += 1;
                self.format_directory(at, cluster, false);
            }
        }
    }

    fn handshake(&mut self, from: usize, to: usize, hello: &PeerHello) -> Option<PeerHelloReply> {
        self.peering(to)?;
        let (socket, mut bytes) = (self.connect([from, to])?, Vec::new());
        hello.encode(&mut bytes);
        self.deliver(to, socket, &bytes);
        while let Some(output) = self.peering(to)?.poll() {
            match output {
                Output::Send(on, bytes) if on == socket => {
                    let bytes = AlignedBuf::copy_of(&bytes);
                    return PeerHelloReply::parse(&trusted_frames(&bytes).next()?).ok();
                }
                output => self.handle_output(to, output),
            }
        }
        None
    }

    /// Opens a connection and returns its socket ID; `None` if the two nodes cannot reach each other.
    fn connect(&mut self, ends @ [_, to]: [usize; 2]) -> Option<u32> {
        let (now, socket) = (self.now, u32::try_from(self.sockets.len()).unwrap());
        self.sockets.push(ends);
        self.is_connected(ends).then_some(())?;
        if let Some(peering) = self.peering(to) {
            peering.handle_accept(now, socket);
        }
        Some(socket)
    }

    fn deliver(&mut self, to: usize, socket: u32, bytes: &[u8]) {
        let (now, machine) = (self.now, &mut self.machines[to]);
        for frame in trusted_frames(&AlignedBuf::copy_of(bytes)) {
            match (&mut machine.process, &mut machine.directory, PeerHello::parse(&frame)) {
                (Running(peering), Some(directory), _) => {
                    peering.handle_frame(
                        (now, WallTime(now.0)),
                        socket,
                        &frame,
                        &mut directory.peering_disk,
                    );
                }
                (Starting(bootstrap), _, Ok(hello)) => bootstrap.handle_hello(now, hello),
                _ => {}
            }
        }
    }

    fn handle_output(&mut self, from: usize, output: Output<u32>) {
        let now = self.now;
        let other_end = |socket: u32| {
            let ends @ [one, other] = self.sockets[socket as usize];
            self.is_connected(ends).then_some(one + other - from)
        };
        match output {
            Output::Dial(dial, address) => {
                let socket = u32::try_from(self.sockets.len()).unwrap();
                // A connection attempt to an unreachable node is either refused at once or never answered.
                let seems_open =
                    self.connect([from, node_index(&address)]).is_some() || self.random.bool();
                self.peering(from).unwrap().handle_dial(now, dial, seems_open.then_some(socket));
            }
            Output::Send(socket, bytes) if let Some(to) = other_end(socket) => {
                self.deliver(to, socket, &bytes);
            }
            Output::Close(socket, _) if let Some(to) = other_end(socket) => {
                if let Some(peering) = self.peering(to) {
                    peering.handle_close(now, socket);
                }
            }
            Output::RivalClusterFound(rival) => {
                let directory = self.machines[from].directory.as_mut().unwrap();
                assert!(!directory.founded_original_cluster, "the cluster with the data yields");
                if rival.never_acknowledged_writes && directory.is_new {
                    let has_met_nobody = directory.peering_disk.file_contents.is_empty();
                    assert!(self.founder_count > 1 && has_met_nobody, "it may have data");
                    self.machines[from].directory = None;
                    self.outcome_counts[2] += 1;
                } else {
                    directory.has_seen_rival_cluster = true;
                    self.outcome_counts[3] += 1;
                }
                self.kill(from);
                self.start(from);
            }
            _ => {}
        }
    }

    fn check_invariants(&mut self) {
        let Some(first) = self.original_cluster else { return };
        for at in 0..self.founder_count {
            let is_reachable =
                (self.founder_count..NODES).any(|joined| self.is_connected([at, joined]));
            let machine = &mut self.machines[at];
            let in_reach = &mut machine.time_in_reach_of_cluster;
            *in_reach = Micros(if is_reachable { in_reach.0 + TIME_STEP.0 } else { 0 });
            machine.was_out_of_reach |= !is_reachable;
            let in_wrong_cluster =
                machine.directory.as_ref().is_some_and(|it| it.cluster != first && it.is_founder);
            let may_be_unnoticed = machine.time_in_reach_of_cluster <= DIAL_INTERVAL_MAX;
            assert!(!in_wrong_cluster || may_be_unnoticed, "a second cluster serves");
        }
        let is_refounded = |it: &SimulatedDataDir| {
            it.cluster == first && it.is_founder && !it.founded_original_cluster
        };
        let begins_again = |it: &SimulatedNode| it.directory.as_ref().is_some_and(is_refounded);
        let founders = &self.machines[..self.founder_count];
        assert!(!founders.iter().all(begins_again), "the first groups begin again");
    }

    /// Starts the initial nodes in random order, and then lets the remaining nodes join.
    fn form_cluster(&mut self) {
        let mut order: Vec<usize> = (0..self.founder_count).collect();
        self.random.shuffle(&mut order);
        for at in order {
            self.start(at);
            let millis = self.random.u64(..3_000);
            self.run(millis);
        }
        self.run(4_000);
        let cluster = self.clusters()[0].expect("the first node has founded");
        assert_eq!(self.clusters()[..self.founder_count], vec![Some(cluster); self.founder_count]);
        assert_ne!(cluster, self.initial_nodes_hash().derived_cluster_id(1));
        self.original_cluster = Some(cluster);
        for at in 0..self.founder_count {
            let directory = self.machines[at].directory.as_ref().unwrap();
            assert!(directory.is_founder, "a first start was taken for a lost disk");
            self.start(at);
        }
        (self.founder_count..NODES).for_each(|at| self.format_directory(at, cluster, false));
        self.run(1_000);
    }

    fn clusters(&self) -> Vec<Option<ClusterId>> {
        self.machines.iter().map(|it| Some(it.directory.as_ref()?.cluster)).collect()
    }

    fn inject_fault(&mut self) {
        let (at, founder) = (self.random.usize(..NODES), self.random.usize(..self.founder_count));
        match self.random.u8(..8) {
            0 => self.kill(at),
            1 => self.machines[at].is_paused ^= true,
            2 => self.machines[at].is_partitioned ^= true,
            3 => {
                let is_partitioned = self.random.bool();
                for machine in &mut self.machines[self.founder_count..] {
                    machine.is_partitioned = is_partitioned;
                }
            }
            4 if let Some(directory) = &mut self.machines[at].directory => {
                directory.peering_disk.is_full ^= true;
            }
            5 => self.wipe(founder),
            6 => {
                (0..self.founder_count).for_each(|at| self.kill(at));
                (0..self.founder_count).for_each(|at| self.wipe(at));
            }
            _ if matches!(self.machines[at].process, Down) => self.start(at),
            _ => {}
        }
    }

    fn wipe(&mut self, at: usize) {
        self.kill(at);
        self.machines[at].directory = None;
        self.start(at);
    }

    /// Ends all faults. Like an operator, wipes the nodes that stopped for a conflicting cluster or joined a second one.
    fn heal(&mut self) {
        for machine in &mut self.machines {
            (machine.is_paused, machine.is_partitioned) = (false, false);
        }
        for _ in 0..3 {
            for at in 0..NODES {
                let joined = self.machines[at].directory.as_ref().filter(|it| !it.is_founder);
                if joined.is_some_and(|it| Some(it.cluster) != self.original_cluster) {
                    self.wipe(at);
                } else if matches!(self.machines[at].process, Down) {
                    self.machines[at].directory.take_if(|it| it.has_seen_rival_cluster);
                    self.start(at);
                }
            }
            self.run(2_500);
        }
    }
}

#[test]
fn a_reachable_wiped_initial_node_never_serves_a_second_cluster() {
    let mut seen = [0; 4];
    for seed in 0..200 {
        println!("seed {seed}");
        let mut world = World {
            random: Rng::with_seed(seed),
            now: Time(0),
            machines: Default::default(),
            founder_count: if seed % 2 == 0 { 1 } else { 3 },
            initial_state: InitialState::Auto,
            original_cluster: None,
            sockets: Vec::new(),
            outcome_counts: seen,
        };
        world.form_cluster();
        if seed % 5 == 0 {
            world.initial_state = InitialState::Existing;
        }
        for _ in 0..20 {
            world.inject_fault();
            let millis = world.random.u64(..3_000);
            world.run(millis);
        }
        world.heal();
        assert_eq!(world.clusters(), [world.original_cluster; NODES]);
        seen = world.outcome_counts;
    }
    assert!(seen.iter().all(|&count| count >= 10), "a case is too rare: {seen:?}");
}

//! A cluster, its network and its clients' connections, under one virtual time.
//!
//! ```text
//!   loop { world.step() }      one event: a core's turn, an arrival, a disk's completion, a tick
//!     ├─ what happened to a client's connection, or its timer ──▶ the caller's clients
//!     └─ world.connect / send / close / set_timer ◀── what they do about it
//! ```

use std::rc::Rc;

use sunstar_base::collections::VecMap;
use sunstar_base::{ClusterId, ClusterVersion, ConnectionId, CoreId, Micros, NodeId, Time};
use sunstar_placement::ShardMap;
use sunstar_reactor::{Input, Reactor};

use super::client::client_of_connection;
use super::clock::NodeClock;
use super::cluster_spec::ClusterSpec;
use super::disk_damage::DiskRepairState;
use super::environment::{Environment, flip_bit};
use super::event::Event;
use super::event_loop::TurnOutcome;
use super::fault_mix::FaultMix;
use super::faults::{Fault, FaultCounts};
use super::inbox::InboxItem;
use super::invariants::Invariants;
use super::lasting_fault::FaultTargets;
use super::map_admin::MapAdmin;
use super::network::{CLIENT_HOST, Delivery, Network, Side, WireId};
use super::node::{CLUSTER_ID, MemberState, Node};
use super::packet::Packet;
use super::process::SimulatedProcess;

/// A simulated cluster with its clients' connections.
#[derive(Debug)]
pub struct World {
    pub(super) spec: ClusterSpec,
    pub(super) env: Environment,
    pub(super) nodes: VecMap<NodeId, Node>,
    /// Maps the clients' connection IDs to the network's.
    wire_ids: VecMap<ConnectionId, WireId>,
    /// Maps the network's connection IDs to the clients'.
    connection_ids: VecMap<WireId, ConnectionId>,
    /// The wake-up time of each client.
    timers: VecMap<u64, Time>,
    pub(super) invariants: Invariants,
    /// The invariant checker of each cluster, in lifecycle simulations, where nodes may form several clusters.
    cluster_invariants: VecMap<ClusterId, Invariants>,
    /// The counts of injected faults. The network counts packet faults separately.
    pub(super) fault_counts: FaultCounts,
    pub(super) fault_mix: FaultMix,
    pub(super) disk_repairs: DiskRepairState,
    pub(super) map_admin: MapAdmin,
    pub(super) fault_targets: FaultTargets,
}

/// A connection or timer event for a simulated client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientEvent {
    /// A connection was established.
    Connected {
        /// The established connection.
        connection: ConnectionId,
    },
    /// Bytes arrived on a connection.
    Received {
        /// The receiving connection.
        connection: ConnectionId,
        /// The next bytes of the stream.
        bytes: Vec<u8>,
    },
    /// A connection was closed or could not be established. Its ID is no longer valid.
    Closed {
        /// The closed connection.
        connection: ConnectionId,
    },
    /// A client's timer fired.
    Timer {
        /// The number of the client that set the timer.
        client: u64,
    },
}

impl ClientEvent {
    /// Returns the number of the client that the event is for.
    pub(super) const fn client(&self) -> u64 {
        match *self {
            Self::Connected { connection }
            | Self::Received { connection, .. }
            | Self::Closed { connection } => client_of_connection(connection),
            Self::Timer { client } => client,
        }
    }

    pub(super) const fn connection(&self) -> Option<ConnectionId> {
        match *self {
            Self::Connected { connection }
            | Self::Received { connection, .. }
            | Self::Closed { connection } => Some(connection),
            Self::Timer { .. } => None,
        }
    }
}

impl World {
    /// Creates a cluster that is about to start for the first time. All of its randomness derives from `seed`.
    pub fn new(seed: u64, spec: ClusterSpec) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        let map = Rc::new(spec.initial_map());
        let network = Network::new(spec.link_quality, spec.lossy_links, random.fork());
        let mesh_delay = Micros(random.u64(1..20));
        let mut env = Environment::new(network, mesh_delay, random.fork(), map.clone());
        let mut nodes = VecMap::new();
        for (info, &smp) in map.nodes.iter().zip(&spec.core_counts) {
            let clock = NodeClock::new(Time(0), Micros(random.u64(0..1_000_000_000)));
            let node = Node::new(info.id, smp, ShardMap::clone(&map), clock, &mut random);
            nodes.insert(info.id, node);
            env.schedule_in(Micros(random.u64(0..200_000)), Event::StartNode { node: info.id });
        }
        Self {
            env,
            nodes,
            wire_ids: VecMap::new(),
            connection_ids: VecMap::new(),
            timers: VecMap::new(),
            invariants: Invariants::default(),
            cluster_invariants: VecMap::new(),
            fault_counts: FaultCounts::default(),
            fault_mix: FaultMix::new(&spec, random.fork()),
            disk_repairs: DiskRepairState::new(random.fork()),
            map_admin: MapAdmin::new(random.fork()),
            spec,
            fault_targets: FaultTargets::default(),
        }
    }

    /// Returns the simulation's global time, which differs from every node's clock.
    pub fn now(&self) -> Time {
        self.env.now
    }

    /// Returns the newest shard map that any node has adopted.
    pub fn shard_map(&self) -> &ShardMap {
        &self.env.newest_map
    }

    /// Iterates over the reactors of all running nodes.
    pub(super) fn reactors(&self) -> impl Iterator<Item = &Reactor> {
        let processes = self.nodes.values().filter_map(|node| node.process.as_ref());
        processes.flat_map(SimulatedProcess::cores).map(|core| &core.reactor)
    }

    /// Passes an input to a core of node `id`, if the node is running.
    pub(super) fn send_input(&mut self, id: NodeId, core: CoreId, input: Input<'static>) {
        if let Some(process) = self.nodes.get_mut(&id).and_then(|node| node.process.as_mut()) {
            process.push_input(&mut self.env, core, InboxItem::Input(input));
        }
    }

    /// Returns the hash of everything observable so far.
    pub fn trace_hash(&self) -> u64 {
        self.env.trace.hash()
    }

    /// Starts recording readable trace lines.
    pub fn begin_trace(&mut self) {
        self.env.trace.enable_logging();
    }

    /// Returns the trace lines recorded since the last call.
    pub fn take_trace(&mut self) -> Vec<String> {
        self.env.trace.take_lines()
    }

    /// Connects a client to a node's address. A `Connected` or `Closed` event may follow.
    ///
    /// # Panics
    /// If no node has that address, or the connection ID is in use.
    pub fn connect(&mut self, connection: ConnectionId, address: &str) {
        let wire = self.env.open_connection(CLIENT_HOST, address);
        let before = self.wire_ids.insert(connection, wire);
        assert!(before.is_none(), "{connection} is in use");
        self.connection_ids.insert(wire, connection);
    }

    /// Sends bytes on a connection, possibly with an injected bit flip. Does nothing if the connection is closed.
    pub fn send(&mut self, connection: ConnectionId, bytes: &[u8]) {
        if bytes.is_empty() || !std::mem::take(&mut self.env.corrupt_next_send) {
            return self.send_uncorrupted(connection, bytes);
        }
        let mut bytes = bytes.to_vec();
        flip_bit(&mut bytes, self.fault_mix.rng_for(Fault::FlippedBit));
        self.fault_counts.increment(Fault::FlippedBit);
        self.send_uncorrupted(connection, &bytes);
    }

    /// Sends bytes without bit flips, for a protocol without checksums, where damage would form a different command.
    pub(super) fn send_uncorrupted(&mut self, connection: ConnectionId, bytes: &[u8]) {
        if let Some(&wire) = self.wire_ids.get(&connection) {
            self.env.send_bytes(wire, Side::Caller, bytes);
        }
    }

    /// Sends bytes that arrive together and unchanged.
    pub(super) fn send_whole(&mut self, connection: ConnectionId, bytes: Vec<u8>) {
        if let Some(&wire) = self.wire_ids.get(&connection) {
            self.env.send(wire, Side::Caller, Packet::Bytes(bytes));
        }
    }

    /// Half-closes a connection. Incoming data is still delivered.
    pub(super) fn half_close(&mut self, connection: ConnectionId) {
        if let Some(&wire) = self.wire_ids.get(&connection) {
            self.env.send(wire, Side::Caller, Packet::Closed);
        }
    }

    /// Closes a connection. It produces no further events.
    pub fn close(&mut self, connection: ConnectionId) {
        if let Some(wire) = self.wire_ids.remove(&connection) {
            self.connection_ids.remove(&wire);
            self.env.close(wire, Side::Caller);
        }
    }

    /// Sets a client's timer to `at`, replacing any earlier setting.
    pub fn set_timer(&mut self, client: u64, at: Time) {
        if self.timers.get(&client) != Some(&at) {
            self.timers.insert(client, at);
            self.env.schedule.push(at.max(self.env.now), Event::ClientTimer { client, at });
        }
    }

    /// Processes the next event, and returns it if it is for a client.
    ///
    /// # Panics
    /// If a cross-replica invariant is violated, or the server code panics.
    pub fn step(&mut self) -> Option<ClientEvent> {
        let arrives = self.env.network.deadline();
        let planned = self.env.schedule.next_at();
        match (arrives, planned) {
            (Some(arrives), planned) if planned.is_none_or(|planned| arrives <= planned) => {
                self.env.now = arrives.max(self.env.now);
                let delivery = self.env.network.poll(arrives)?;
                self.deliver(delivery)
            }
            (_, Some(at)) => {
                let (_, event) = self.env.schedule.pop().expect("just seen");
                self.env.now = at.max(self.env.now);
                self.handle_event(event)
            }
            (_, None) => None,
        }
    }

    fn deliver(&mut self, delivery: Delivery) -> Option<ClientEvent> {
        let Delivery { wire, host, ref packet, .. } = delivery;
        self.env.trace.hash_words(&[self.env.now.0, wire.0, host.0, packet.bytes().len() as u64]);
        self.env.trace.log(self.env.now, || format!("{host}: {} on {wire:?}", packet.name()));
        if host == CLIENT_HOST {
            return self.deliver_to_client(wire, delivery.packet);
        }
        let node = self.nodes.get_mut(&host).expect("only nodes are called");
        node.deliver(&mut self.env, delivery);
        None
    }

    fn deliver_to_client(&mut self, wire: WireId, packet: Packet) -> Option<ClientEvent> {
        let &connection = self.connection_ids.get(&wire)?;
        match packet {
            Packet::ConnectionAccepted => Some(ClientEvent::Connected { connection }),
            Packet::Bytes(bytes) => Some(ClientEvent::Received { connection, bytes }),
            Packet::Closed => {
                self.close(connection);
                Some(ClientEvent::Closed { connection })
            }
            packet => panic!("{packet:?} for a client"),
        }
    }

    fn handle_event(&mut self, event: Event) -> Option<ClientEvent> {
        self.env.trace.hash_words(&[self.env.now.0]);
        self.env.trace.hash_words(&event.trace_hash_input());
        match event {
            Event::RunCore(place) => {
                let node = self.nodes.get_mut(&place.node).expect("a node's place");
                let outcome = node.run_core_turn(&mut self.env, place.process_id, place.core);
                if outcome != TurnOutcome::Idle {
                    let invariants = match node.identity.cluster {
                        CLUSTER_ID => &mut self.invariants,
                        cluster => self.cluster_invariants.entry(cluster).or_default(),
                    };
                    invariants.check_core_replicas(&mut self.env, node, place.core);
                }
                if outcome == TurnOutcome::Crashed {
                    node.kill(&mut self.env);
                    self.on_process_death(place.node, Fault::Crash);
                }
            }
            Event::CoreMessage(place, item) => {
                let node = self.nodes.get_mut(&place.node).expect("a node's place");
                if let Some(process) = node.process_with_id(place.process_id) {
                    process.push_input(&mut self.env, place.core, *item);
                }
            }
            Event::Tick { node, process_id } => {
                self.nodes.get_mut(&node).expect("a node's tick").tick(&mut self.env, process_id);
            }
            Event::DiskCompletion { node, at } => {
                let machine = self.nodes.get_mut(&node).expect("a node's disk");
                if machine.poll_disk(&mut self.env, at) {
                    self.on_process_death(node, Fault::WriteError);
                }
            }
            Event::ClientTimer { client, at } => {
                if self.timers.get(&client) == Some(&at) {
                    self.timers.remove(&client);
                    return Some(ClientEvent::Timer { client });
                }
            }
            Event::StartNode { node } => self.start_node(node),
            Event::StopNode { node, process_id } => {
                let running = self.nodes[&node].process.as_ref().map(|process| process.id);
                if running == Some(process_id) {
                    self.finish_shutdown(node);
                }
            }
            Event::CutLinks(routes) if self.fault_mix.is_active => {
                self.cut_links(Fault::Flap, &routes);
            }
            Event::CutLinks(_) => {}
            Event::InjectFault(fault) => self.inject_fault(fault),
            Event::EndFault(fault_end) => self.end_fault(fault_end),
            Event::AllowUpgrade => self.allow_upgrade(),
            Event::CheckRepairs => self.check_repairs(),
            Event::PollMapAdmin => self.on_map_admin_timer(),
        }
        None
    }

    /// Keeps the cluster at the oldest version that is served for the duration `after`. Call before the cluster starts.
    pub(super) fn schedule_cluster_upgrade(&mut self, after: Micros) {
        self.env.cluster_version_max = ClusterVersion::OLDEST_SERVED;
        self.env.schedule_in(after, Event::AllowUpgrade);
    }

    fn allow_upgrade(&mut self) {
        let version_max = ClusterVersion::NEWEST;
        self.env.cluster_version_max = version_max;
        self.env
            .trace
            .log(self.env.now, || format!("the nodes now support cluster version {version_max}"));
        let input = || InboxItem::Input(Input::CapClusterVersion { version_max });
        for process in self.nodes.values_mut().filter_map(|node| node.process.as_mut()) {
            process.broadcast(&mut self.env, input);
        }
    }

    fn start_node(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).expect("a node that is to start");
        if node.process.is_none() && node.member_state == MemberState::Member {
            let started = node.start(&mut self.env, &self.spec);
            if let Err(failure) = started {
                self.on_start_failure(id, &failure);
            }
        }
    }
}

//! A cluster for scripted measurements: a test sets distances and link rates, sends Redis commands, and times their replies.
//!
//! Simulated time has no noise, so a test can assert how many round trips a call takes, or what share of a link a transfer
//! gets. A client is next to the node that it connects to.

mod lag;
mod native;
mod traffic;

use std::collections::VecDeque;

use sunstar_base::{ClusterVersion, ConnectionId, GroupId, Micros, NodeId, Slot, Time};
use sunstar_client::Reply;
use sunstar_reactor::PlacementOperation;
use sunstar_wire::resp::Reader;

pub use self::native::NativeClient;
use crate::cluster_spec::ClusterSpec;
use crate::faults::Fault;
use crate::gateway::GatewayConfig;
use crate::packet::Port;
use crate::redis::{encode_command, parse_reply};
use crate::world::{ClientEvent, World};

/// The time after which a wait fails the test.
const WAIT_MAX: Micros = Micros::from_secs(60);

/// How often a condition on the whole cluster is checked.
const CHECK_INTERVAL: Micros = Micros::from_millis(10);

/// A cluster with Redis connections that a test drives by hand.
///
/// # Panics
/// A method panics if what it waits for takes a simulated minute, or if an invariant is violated.
#[derive(Debug)]
pub struct Testbench {
    /// The cluster, for its time, its map and its faults.
    pub world: World,
    /// The Redis connections, indexed by their IDs.
    connections: Vec<Connection>,
}

#[derive(Debug, Default)]
struct Connection {
    is_open: bool,
    /// The start of the next reply.
    input: Vec<u8>,
    /// The replies that the test has not taken yet, with the times at which they were whole.
    replies: VecDeque<(Reply, Time)>,
}

impl ClusterSpec {
    /// Returns three single-core nodes with the server's sizes and the keys spread over `groups`. Only the network and the
    /// disks' latency take time.
    pub fn for_measuring(groups: u32) -> Self {
        Self {
            groups,
            concentrates_slots: false,
            has_auto_repair: false,
            entry_cache_bytes_max: 32 << 20,
            hardware: None,
            ..Self::production_like(3, 1)
        }
    }
}

impl Testbench {
    /// Starts a cluster whose gateways forward commands, and waits until it has settled.
    pub fn new(seed: u64, spec: ClusterSpec) -> Self {
        Self::at_version(seed, spec, ClusterVersion::NEWEST)
    }

    /// Like [`Self::new`], for a cluster that stays at `version`.
    pub fn at_version(seed: u64, spec: ClusterSpec, version: ClusterVersion) -> Self {
        let mut world = World::new(seed, spec);
        world.env.cluster_version_max = version;
        world.env.gateway_config =
            Some(GatewayConfig { forwards_commands: true, command_timeout: Micros::from_secs(4) });
        let mut bench = Self { world, connections: Vec::new() };
        // The groups adopt the cluster version, and the gateways learn of it.
        bench.run_for(Micros::from_secs(3));
        bench.run_until("the first start", Self::has_settled);
        bench
    }

    /// Sets the round trip between two nodes.
    pub fn set_round_trip(&mut self, one: NodeId, other: NodeId, round_trip: Micros) {
        self.world.env.network.set_round_trip(one, other, round_trip);
    }

    /// Sets the round trip between any two nodes.
    pub fn set_all_round_trips(&mut self, round_trip: Micros) {
        let nodes = self.world.members();
        for &one in &nodes {
            for &other in nodes.iter().filter(|&&other| one < other) {
                self.set_round_trip(one, other, round_trip);
            }
        }
    }

    /// Limits a node's link in each direction, which all its connections share. 125 bytes per microsecond are 1 Gbit/s.
    pub fn limit_link(&mut self, node: NodeId, bytes_per_us: u64) {
        self.world.env.network.limit_bandwidth(node, bytes_per_us);
    }

    /// Returns a hash tag, with its braces, whose slot belongs to `group`.
    ///
    /// # Panics
    /// If the group has no slots.
    pub fn tag_in(&self, group: GroupId) -> String {
        let slots = self.world.shard_map().owned_slots(group);
        let mut tags = (0..1_000_000).map(|number| format!("{{{number}}}"));
        tags.find(|tag| slots.contains(Slot::of_key(tag.as_bytes()))).expect("a group with slots")
    }

    /// Asks the shard master to move the slot of `key`. The move has ended when the cluster [has settled](Self::has_settled).
    pub fn begin_move(&mut self, key: &str, to: GroupId) {
        let slot = Slot::of_key(key.as_bytes()).number();
        self.world
            .edit_map(Fault::Move, PlacementOperation::Move { slots: vec![(slot, slot)], to });
    }

    /// Whether every replica follows the newest map and keeps up, and every group has its preferred leader.
    pub fn has_settled(&self) -> bool {
        self.world.has_settled()
    }

    /// Opens a Redis connection to `node`.
    pub fn connect(&mut self, node: NodeId) -> ConnectionId {
        let id = ConnectionId(self.connections.len() as u64);
        self.connections.push(Connection::default());
        self.world.connect(id, &Port::Redis.address(node));
        self.step_until("a connection", |it| it.connection(id).is_open.then_some(id))
    }

    /// Sends a command, and returns its reply and the time that it took.
    pub fn call(&mut self, id: ConnectionId, command: &[&str]) -> (Reply, Micros) {
        let (mut replies, took) = self.pipeline(id, &[command]);
        (replies.remove(0), took)
    }

    /// Sends commands together, and returns their replies and the time until the last.
    pub fn pipeline(&mut self, id: ConnectionId, commands: &[&[&str]]) -> (Vec<Reply>, Micros) {
        let began = self.world.now();
        self.send(id, commands);
        let replies = commands.iter().map(|_| self.await_reply(id).0).collect();
        (replies, self.world.now().since(began))
    }

    /// Sends commands in one packet, without waiting for their replies.
    pub fn send(&mut self, id: ConnectionId, commands: &[&[&str]]) {
        let mut bytes = Vec::new();
        for command in commands {
            encode_command(&command.iter().map(|it| it.as_bytes()).collect::<Vec<_>>(), &mut bytes);
        }
        self.world.send_whole(id, bytes);
    }

    /// Takes a connection's next reply with its time of arrival, if it has arrived.
    pub fn take_reply(&mut self, id: ConnectionId) -> Option<(Reply, Time)> {
        self.connection(id).replies.pop_front()
    }

    /// Waits for a connection's next reply, and returns it with its time of arrival.
    pub fn await_reply(&mut self, id: ConnectionId) -> (Reply, Time) {
        self.step_until("a reply", |it| it.take_reply(id))
    }

    /// Lets time pass.
    pub fn run_for(&mut self, span: Micros) {
        let end = self.world.now() + span;
        self.world.set_timer(0, end);
        while self.world.now() < end {
            self.step();
        }
    }

    /// Runs until `holds`, and returns the time that it took, rounded up to 10 ms.
    ///
    /// # Panics
    /// After a simulated minute.
    pub fn run_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> Micros {
        let began = self.world.now();
        while !holds(self) {
            let in_time = self.world.now() < began + WAIT_MAX;
            assert!(in_time, "{what} does not end\n{}", self.world.describe_replicas());
            self.run_for(CHECK_INTERVAL);
        }
        self.world.now().since(began)
    }

    fn step_until<T>(&mut self, what: &str, poll: impl Fn(&mut Self) -> Option<T>) -> T {
        let end = self.world.now() + WAIT_MAX;
        loop {
            if let Some(result) = poll(self) {
                return result;
            }
            assert!(self.world.now() < end, "{what} does not come");
            self.step();
        }
    }

    fn step(&mut self) {
        let event = self.world.step();
        self.handle_event(event);
    }

    fn handle_event(&mut self, event: Option<ClientEvent>) {
        match event {
            Some(ClientEvent::Connected { connection }) => {
                self.connection(connection).is_open = true;
            }
            Some(ClientEvent::Closed { connection }) => self.connection(connection).is_open = false,
            // A native client is deaf between its calls.
            Some(ClientEvent::Received { connection, bytes })
                if self.connection(connection).is_open =>
            {
                let now = self.world.now();
                self.connection(connection).receive(now, &bytes);
            }
            Some(ClientEvent::Received { .. } | ClientEvent::Timer { .. }) | None => {}
        }
    }

    fn connection(&mut self, id: ConnectionId) -> &mut Connection {
        &mut self.connections[usize::try_from(id.0).expect("an index")]
    }
}

impl Connection {
    fn receive(&mut self, now: Time, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
        let (mut reader, mut parsed) = (Reader::new(&self.input), 0);
        while let Some(reply) = parse_reply(&mut reader) {
            parsed = reader.position();
            self.replies.push_back((reply, now));
        }
        self.input.drain(..parsed);
    }
}

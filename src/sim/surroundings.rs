//! What all nodes share: time, the plan of what happens next, the network, and who keeps account.

use std::rc::Rc;

use sunstar_base::{ClusterVersion, ConnectionId, Micros, NodeId, Time};
use sunstar_placement::ShardMap;

use super::ambushes::Ambushes;
use super::event::{CoreAddress, Event, Life};
use super::gateway::Gateways;
use super::letter::Letter;
use super::network::{Network, Side, Wire};
use super::packet::{Packet, Port};
use super::schedule::Schedule;
use super::trace::Trace;

/// What all nodes share.
#[derive(Debug)]
pub(super) struct Surroundings {
    /// The true time.
    pub(super) now: Time,
    pub(super) schedule: Schedule<Event>,
    pub(super) network: Network,
    pub(super) ambushes: Ambushes,
    pub(super) trace: Trace,
    /// The newest shard map that any core goes by, or did.
    pub(super) map: Rc<ShardMap>,
    /// How long a letter takes from core to core of one process.
    pub(super) mesh_delay: Micros,
    /// How long small things take.
    pub(super) random: fastrand::Rng,
    /// The newest version that nodes say they know.
    pub(super) version_max: ClusterVersion,
    /// When a gateway last worked that kept no order between the slots of a pipeline.
    pub(super) unordered_at: Time,
    /// How nodes serve Redis clients, if they do.
    pub(super) gateways: Option<Gateways>,
    /// From now on they stage their longer calls.
    pub(super) shrinks_pieces: bool,
    /// The next bytes of a native client are damaged on their way.
    pub(super) flips_bit: bool,
    /// Processes started so far.
    lives: u64,
}

impl Surroundings {
    pub(super) fn new(
        network: Network,
        mesh_delay: Micros,
        random: fastrand::Rng,
        map: Rc<ShardMap>,
    ) -> Self {
        Self {
            now: Time(0),
            schedule: Schedule::new(),
            network,
            ambushes: Ambushes::default(),
            trace: Trace::default(),
            map,
            mesh_delay,
            random,
            version_max: ClusterVersion::NEWEST,
            unordered_at: Time(0),
            gateways: None,
            shrinks_pieces: false,
            flips_bit: false,
            lives: 0,
        }
    }

    /// One that no process had before.
    pub(super) fn next_life(&mut self) -> Life {
        self.lives += 1;
        Life(self.lives)
    }

    /// Plans what happens `after` from now.
    pub(super) fn plan_in(&mut self, after: Micros, event: Event) {
        self.schedule.plan(self.now + after, event);
    }

    /// A core goes by this map from now on.
    pub(super) fn adopted(&mut self, map: Rc<ShardMap>) {
        if map.epoch > self.map.epoch {
            self.map = map;
        }
    }

    /// Sends from one end of a connection.
    pub(super) fn send(&mut self, wire: Wire, from: Side, packet: Packet) {
        self.trace.note_bytes(packet.bytes());
        self.network.send(self.now, wire, from, packet);
    }

    /// Sends bytes, perhaps in two pieces.
    pub(super) fn send_bytes(&mut self, wire: Wire, from: Side, bytes: &[u8]) {
        let split = self.random.u32(0..8) == 0;
        let at = if split { self.random.usize(0..=bytes.len()) } else { bytes.len() };
        for piece in [&bytes[..at], &bytes[at..]] {
            if !piece.is_empty() {
                self.send(wire, from, Packet::Bytes(piece.to_vec()));
            }
        }
    }

    /// A gateway is about to send these bytes to another node.
    pub(super) fn ambush(&mut self, wire: Wire, bytes: &[u8]) {
        let Self { now, network, random, .. } = self;
        if let Some(jam) = self.ambushes.strike(wire, bytes, *now, network, random) {
            self.trace.say(self.now, || format!("a transaction is ambushed: {jam:?}"));
        }
    }

    /// Ends a connection from one end.
    pub(super) fn close(&mut self, wire: Wire, side: Side) {
        self.network.close(self.now, wire, side);
    }

    /// Begins a connection.
    pub(super) fn open(&mut self, from: NodeId, address: &str) -> Wire {
        let (to, port) = Port::resolve(address).unwrap_or_else(|| panic!("no address: {address}"));
        self.network.open(self.now, from, to, port)
    }

    /// Sends a letter from core to core.
    pub(super) fn post(&mut self, to: CoreAddress, letter: Letter) {
        self.plan_in(self.mesh_delay, Event::Letter(to, Box::new(letter)));
    }
}

pub(super) fn flip_bit(bytes: &mut [u8], random: &mut fastrand::Rng) {
    bytes[random.usize(..bytes.len())] ^= 1 << random.u32(..8);
}

/// The name by which a reactor knows a client's connection.
pub(super) fn token(wire: Wire) -> ConnectionId {
    ConnectionId(wire.0)
}

/// The connection that a reactor knows by this name.
pub(super) fn wire_of(token: ConnectionId) -> Wire {
    Wire(token.0)
}

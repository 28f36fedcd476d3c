//! The state that all simulated nodes share: time, the event queue, the network and the trace.

use std::rc::Rc;

use sunstar_base::{ClusterVersion, ConnectionId, Micros, NodeId, Time};
use sunstar_placement::ShardMap;

use super::commit_delays::CommitDelays;
use super::event::{CoreAddress, Event, Pid};
use super::gateway::GatewayConfig;
use super::inbox::InboxItem;
use super::network::{Network, Side, WireId};
use super::packet::{Packet, Port};
use super::schedule::Schedule;
use super::trace::Trace;

/// The state that all simulated nodes share.
#[derive(Debug)]
pub(super) struct Environment {
    /// The simulation's global time, free of any node's clock skew.
    pub(super) now: Time,
    pub(super) schedule: Schedule<Event>,
    pub(super) network: Network,
    pub(super) commit_delays: CommitDelays,
    pub(super) trace: Trace,
    /// The newest shard map that any core has adopted.
    pub(super) newest_map: Rc<ShardMap>,
    /// The latency of a message between two cores of a process.
    pub(super) cross_core_delay: Micros,
    /// The generator for small delays and other minor choices.
    pub(super) random: fastrand::Rng,
    /// The newest cluster version that nodes advertise.
    pub(super) cluster_version_max: ClusterVersion,
    /// The last time at which any gateway did not guarantee the order of pipelined commands on different slots.
    pub(super) pipeline_order_last_off_at: Time,
    /// The gateway settings, or `None` if the run has no Redis clients.
    pub(super) gateway_config: Option<GatewayConfig>,
    /// Whether gateways send their longer requests in small pieces.
    pub(super) uses_small_pieces: bool,
    /// Whether cores wake between ticks, as real ones do. That costs turns, and matters only where time is judged.
    pub(super) has_precise_timers: bool,
    /// Whether to flip a bit in the next bytes that a native client sends.
    pub(super) corrupt_next_send: bool,
    processes_started: u64,
}

impl Environment {
    pub(super) fn new(
        network: Network,
        cross_core_delay: Micros,
        random: fastrand::Rng,
        newest_map: Rc<ShardMap>,
    ) -> Self {
        Self {
            now: Time(0),
            schedule: Schedule::new(),
            network,
            commit_delays: CommitDelays::default(),
            trace: Trace::default(),
            newest_map,
            cross_core_delay,
            random,
            cluster_version_max: ClusterVersion::NEWEST,
            pipeline_order_last_off_at: Time(0),
            gateway_config: None,
            uses_small_pieces: false,
            has_precise_timers: false,
            corrupt_next_send: false,
            processes_started: 0,
        }
    }

    pub(super) fn next_process_id(&mut self) -> Pid {
        self.processes_started += 1;
        Pid(self.processes_started)
    }

    pub(super) fn schedule_in(&mut self, after: Micros, event: Event) {
        self.schedule.push(self.now + after, event);
    }

    /// Records a map that a core has adopted, if it is the newest so far.
    pub(super) fn track_newest_map(&mut self, map: Rc<ShardMap>) {
        if map.epoch > self.newest_map.epoch {
            self.newest_map = map;
        }
    }

    pub(super) fn send(&mut self, wire: WireId, from: Side, packet: Packet) {
        self.trace.hash_bytes(packet.bytes());
        self.network.send(self.now, wire, from, packet);
    }

    /// Sends bytes, perhaps in two pieces.
    pub(super) fn send_bytes(&mut self, wire: WireId, from: Side, bytes: &[u8]) {
        let split = self.random.u32(0..8) == 0;
        let at = if split { self.random.usize(0..=bytes.len()) } else { bytes.len() };
        for piece in [&bytes[..at], &bytes[at..]] {
            if !piece.is_empty() {
                self.send(wire, from, Packet::Bytes(piece.to_vec()));
            }
        }
    }

    /// Randomly delays the connection if the `bytes` that a gateway is sending commit a cross-group transaction.
    pub(super) fn maybe_delay_commit(&mut self, wire: WireId, bytes: &[u8]) {
        let Self { now, network, random, .. } = self;
        if let Some(delay) = self.commit_delays.maybe_delay(wire, bytes, *now, network, random) {
            self.trace.log(self.now, || format!("a transaction is ambushed: {delay:?}"));
        }
    }

    pub(super) fn close(&mut self, wire: WireId, side: Side) {
        self.network.close(self.now, wire, side);
    }

    pub(super) fn open_connection(&mut self, from: NodeId, address: &str) -> WireId {
        let (to, port) =
            Port::parse_address(address).unwrap_or_else(|| panic!("no address: {address}"));
        self.network.open(self.now, from, to, port)
    }

    pub(super) fn send_to_core(&mut self, to: CoreAddress, item: InboxItem) {
        self.schedule_in(self.cross_core_delay, Event::CoreMessage(to, Box::new(item)));
    }
}

pub(super) fn flip_bit(bytes: &mut [u8], random: &mut fastrand::Rng) {
    bytes[random.usize(..bytes.len())] ^= 1 << random.u32(..8);
}

/// Returns the reactor's ID for a simulated connection.
pub(super) fn to_connection_id(wire: WireId) -> ConnectionId {
    ConnectionId(wire.0)
}

/// Returns the simulated connection for a reactor's connection ID.
pub(super) fn to_wire_id(token: ConnectionId) -> WireId {
    WireId(token.0)
}

//! The network: connections between hosts, each a pair of streams that keep their order.
//!
//! ```text
//!   caller ──▶ stream: [packet due 1.2 ms][packet due 1.3 ms] ──▶ callee
//!          ◀── stream: [packet due 1.1 ms]                    ◀──
//! ```
//!
//! - A packet arrives when it is due, never before one sent earlier. A lost packet is retransmitted, which delays it
//!   and all later packets.
//! - A `HostRoute` is one direction between two hosts. Packets on a cut route wait until it is restored. Neither end is
//!   notified, so only the failure detector reacts.
//! - A connection that *breaks* loses packets in flight, and both ends are notified.
//! - A host without power is silent; a host without a process resets the connection.
//!
//! With `ClusterSpec::lossy_links`, unlike on real sockets, single batches of peer messages are lost, duplicated or reordered.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::collections::VecMap;
use sunstar_base::{Micros, NodeId, Time};

use super::hardware::BandwidthLimit;
use super::network_conditions::{LinkQuality, percent_chance};
use super::packet::{Packet, Port};
use super::schedule::Schedule;

pub(super) const CLIENT_HOST: NodeId = NodeId(0);

/// The unique ID of a simulated connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WireId(pub(super) u64);

/// One end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    Caller,
    Callee,
}

/// One direction between two hosts: source and destination.
pub(super) type HostRoute = (NodeId, NodeId);

/// A packet that has reached its destination.
#[derive(Debug)]
pub(super) struct Delivery {
    pub(super) wire: WireId,
    /// The receiving end of the connection.
    pub(super) receiving_side: Side,
    /// The receiving host.
    pub(super) host: NodeId,
    pub(super) packet: Packet,
}

#[derive(Debug)]
pub(super) struct Network {
    connections: BTreeMap<WireId, Connection>,
    connections_opened: u64,
    /// The scheduled packet arrivals, by connection and receiving end: at least one per packet that is not stalled.
    packet_arrivals: Schedule<(WireId, Side)>,
    /// The number of active partitions that block each route.
    blocked_routes: VecMap<HostRoute, u32>,
    /// The outbound and inbound bandwidth limits of the hosts that have any.
    bandwidth_limits: VecMap<NodeId, [BandwidthLimit; 2]>,
    /// What distance adds to the latency of each route between distant hosts.
    distances: VecMap<HostRoute, Micros>,
    pub(super) conditions: LinkQuality,
    /// Whether single batches of peer messages can be lost, duplicated and reordered.
    is_lossy: bool,
    random: fastrand::Rng,
    pub(super) packet_faults: PacketFaultCounts,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PacketFaultCounts {
    pub(super) retransmitted: u64,
    pub(super) lost: u64,
    pub(super) duplicated: u64,
    pub(super) reordered: u64,
    pub(super) stalled: u64,
}

#[derive(Debug, Default)]
struct Connection {
    hosts: [NodeId; 2],
    /// Whether each end has closed the connection.
    closed: [bool; 2],
    /// For each end of the connection, whether its host lost power and so never notified the other end.
    lost_power: [bool; 2],
    /// The packets in flight to each end.
    streams: [Stream; 2],
}

#[derive(Debug, Default)]
struct Stream {
    /// The packets in flight, with non-decreasing arrival times.
    packets: VecDeque<(Time, Packet)>,
    /// The arrival time of the most recently sent packet.
    last_arrival_at: Time,
    /// Whether a network partition is holding back the packet at the head of the queue.
    is_blocked: bool,
}

impl Network {
    pub(super) fn new(conditions: LinkQuality, is_lossy: bool, random: fastrand::Rng) -> Self {
        Self {
            connections: BTreeMap::new(),
            connections_opened: 0,
            packet_arrivals: Schedule::new(),
            blocked_routes: VecMap::new(),
            bandwidth_limits: VecMap::new(),
            distances: VecMap::new(),
            conditions,
            is_lossy,
            random,
            packet_faults: PacketFaultCounts::default(),
        }
    }

    pub(super) fn limit_bandwidth(&mut self, host: NodeId, bytes_per_us: u64) {
        self.bandwidth_limits.insert(host, [BandwidthLimit::new(bytes_per_us); 2]);
    }

    pub(super) fn set_round_trip(&mut self, one: NodeId, other: NodeId, round_trip: Micros) {
        for route in [(one, other), (other, one)] {
            self.distances.insert(route, Micros(round_trip.0 / 2));
        }
    }

    pub(super) fn has_bandwidth_limit(&self, host: NodeId) -> bool {
        self.bandwidth_limits.contains_key(&host)
    }

    /// Opens a connection by sending `Packet::Connect`.
    pub(super) fn open(&mut self, now: Time, from: NodeId, to: NodeId, port: Port) -> WireId {
        self.connections_opened += 1;
        let wire = WireId(self.connections_opened);
        self.connections.insert(wire, Connection { hosts: [from, to], ..Connection::default() });
        self.send(now, wire, Side::Caller, Packet::Connect(port));
        wire
    }

    /// Sends a packet from one end. Does nothing if that end is closed.
    pub(super) fn send(&mut self, now: Time, wire: WireId, from: Side, packet: Packet) {
        let Some(connection) = self.connections.get(&wire) else { return };
        if connection.closed[from.index()] {
            return;
        }
        let single = self.is_lossy && matches!(packet, Packet::Batch(_));
        if single && percent_chance(&mut self.random, self.conditions.lost_percent) {
            self.packet_faults.lost += 1;
            return;
        }
        if single && percent_chance(&mut self.random, self.conditions.duplicated_percent) {
            self.packet_faults.duplicated += 1;
            self.enqueue(now, wire, from, packet.clone());
        }
        self.enqueue(now, wire, from, packet);
        if single && percent_chance(&mut self.random, self.conditions.reordered_percent) {
            self.reorder_last(wire, from.other());
        }
    }

    fn enqueue(&mut self, now: Time, wire: WireId, from: Side, packet: Packet) {
        let to = from.other();
        let mut delay = self.conditions.sample_packet_latency(&mut self.random);
        if !self.is_lossy && percent_chance(&mut self.random, self.conditions.lost_percent) {
            self.packet_faults.retransmitted += 1;
            delay.0 += self.conditions.retransmit_delay(&mut self.random).0;
        }
        let Some(connection) = self.connections.get_mut(&wire) else { return };
        delay.0 += self.distances.get(&connection.hosts.into()).map_or(0, |it| it.0);
        let mut passed = now;
        for (direction, side) in [from, to].into_iter().enumerate() {
            if let Some(link) = self.bandwidth_limits.get_mut(&connection.hosts[side.index()]) {
                passed = passed.max(link[direction].enqueue(now, packet.bytes().len()));
            }
        }
        let stream = &mut connection.streams[to.index()];
        stream.last_arrival_at = stream.last_arrival_at.max(passed + delay);
        stream.packets.push_back((stream.last_arrival_at, packet));
        if !stream.is_blocked {
            self.packet_arrivals.push(stream.last_arrival_at, (wire, to));
        }
    }

    /// Swaps the last two message batches in flight.
    fn reorder_last(&mut self, wire: WireId, to: Side) {
        let Some(connection) = self.connections.get_mut(&wire) else { return };
        let packets = connection.streams[to.index()].packets.make_contiguous();
        if let [.., (_, before @ Packet::Batch(_)), (_, last)] = packets {
            std::mem::swap(before, last);
            self.packet_faults.reordered += 1;
        }
    }

    /// Closes one end gracefully: the data that it sent arrives first, then `Packet::Closed`.
    pub(super) fn close(&mut self, now: Time, wire: WireId, side: Side) {
        self.send(now, wire, side, Packet::Closed);
        self.mark_closed(wire, side);
    }

    /// Closes one end without notifying the other, because its host lost power.
    pub(super) fn close_silently(&mut self, wire: WireId, side: Side) {
        if let Some(connection) = self.connections.get_mut(&wire) {
            connection.lost_power[side.index()] = true;
        }
        self.mark_closed(wire, side);
    }

    /// Resets the connections that `host` had before it lost power.
    pub(super) fn on_power_restored(&mut self, now: Time, host: NodeId) {
        let mut forgotten = Vec::new();
        for (&wire, connection) in &mut self.connections {
            for side in [Side::Caller, Side::Callee] {
                let is_affected = connection.hosts[side.index()] == host;
                if is_affected && std::mem::take(&mut connection.lost_power[side.index()]) {
                    forgotten.push((wire, side));
                }
            }
        }
        for (wire, side) in forgotten {
            self.enqueue(now, wire, side, Packet::Closed);
        }
    }

    fn mark_closed(&mut self, wire: WireId, side: Side) {
        let Some(connection) = self.connections.get_mut(&wire) else { return };
        connection.closed[side.index()] = true;
        connection.streams[side.index()].packets.clear();
        if connection.closed == [true; 2] {
            self.connections.remove(&wire);
        }
    }

    /// Closes one end after its process died. Some of the last packets that it sent are lost.
    pub(super) fn close_abruptly(&mut self, now: Time, wire: WireId, side: Side) {
        self.drop_last_packets(wire, side.other());
        self.close(now, wire, side);
    }

    /// Breaks a connection: drops some of the last packets in flight, and notifies both ends.
    pub(super) fn break_connection(&mut self, now: Time, wire: WireId) {
        for side in [Side::Caller, Side::Callee] {
            self.drop_last_packets(wire, side);
            // Send `Closed` even from a closed end, because its original `Closed` may just have been dropped.
            self.enqueue(now, wire, side.other(), Packet::Closed);
        }
    }

    fn drop_last_packets(&mut self, wire: WireId, to: Side) {
        if let Some(connection) = self.connections.get_mut(&wire) {
            let packets = &mut connection.streams[to.index()].packets;
            packets.truncate(self.random.usize(0..=packets.len()));
        }
    }

    /// Returns the connections between two hosts, in both directions.
    pub(super) fn connections_between(&self, one: NodeId, other: NodeId) -> Vec<WireId> {
        let is_between = |it: &Connection| it.hosts == [one, other] || it.hosts == [other, one];
        self.connections.iter().filter(|(_, it)| is_between(it)).map(|(&wire, _)| wire).collect()
    }

    /// Returns the connecting and the accepting host, if the connection still exists.
    pub(super) fn route_of(&self, wire: WireId) -> Option<HostRoute> {
        self.connections.get(&wire).map(|connection| connection.hosts.into())
    }

    /// Delays all further packets to the `to` end of a connection until at least `until`.
    pub(super) fn delay_until(&mut self, wire: WireId, to: Side, until: Time) {
        if let Some(connection) = self.connections.get_mut(&wire) {
            let stream = &mut connection.streams[to.index()];
            stream.last_arrival_at = stream.last_arrival_at.max(until);
            self.packet_faults.stalled += 1;
        }
    }

    pub(super) fn cut_route(&mut self, route: HostRoute) {
        *self.blocked_routes.entry(route).or_default() += 1;
    }

    /// Undoes one `cut_route`. Blocked packets are retransmitted shortly.
    pub(super) fn restore_route(&mut self, now: Time, route: HostRoute) {
        let Some(count) = self.blocked_routes.get_mut(&route) else { return };
        *count -= 1;
        if *count > 0 {
            return;
        }
        self.blocked_routes.remove(&route);
        for (&wire, connection) in &mut self.connections {
            for to in [Side::Caller, Side::Callee] {
                let is_affected =
                    (connection.hosts[to.other().index()], connection.hosts[to.index()]) == route;
                let stream = &mut connection.streams[to.index()];
                if !is_affected || !std::mem::take(&mut stream.is_blocked) {
                    continue;
                }
                let resumed = now + self.conditions.retransmit_delay(&mut self.random);
                for (due, _) in &mut stream.packets {
                    *due = resumed.max(*due);
                    self.packet_arrivals.push(*due, (wire, to));
                }
                stream.last_arrival_at = resumed.max(stream.last_arrival_at);
            }
        }
    }

    pub(super) fn restore_all_routes(&mut self, now: Time) {
        for (route, count) in self.blocked_routes.clone() {
            (0..count).for_each(|_| self.restore_route(now, route));
        }
    }

    /// Returns the time of the next packet arrival, if any.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.packet_arrivals.next_at()
    }

    /// Returns the next packet that has arrived by `now`, if any.
    pub(super) fn poll(&mut self, now: Time) -> Option<Delivery> {
        while self.packet_arrivals.next_at().is_some_and(|at| at <= now) {
            let (_, (wire, side)) = self.packet_arrivals.pop().expect("just seen");
            if let Some(delivery) = self.try_deliver(now, wire, side) {
                return Some(delivery);
            }
        }
        None
    }

    fn try_deliver(&mut self, now: Time, wire: WireId, receiving_side: Side) -> Option<Delivery> {
        let connection = self.connections.get_mut(&wire)?;
        let host = connection.hosts[receiving_side.index()];
        let from = connection.hosts[receiving_side.other().index()];
        let stream = &mut connection.streams[receiving_side.index()];
        if stream.is_blocked || stream.packets.front().is_none_or(|(due, _)| *due > now) {
            return None;
        }
        if self.blocked_routes.contains_key(&(from, host)) {
            stream.is_blocked = true;
            self.packet_faults.stalled += 1;
            return None;
        }
        let (_, packet) = stream.packets.pop_front()?;
        let is_open = !connection.closed[receiving_side.index()];
        is_open.then_some(Delivery { wire, receiving_side, host, packet })
    }
}

impl Side {
    pub(super) const fn other(self) -> Self {
        match self {
            Self::Caller => Self::Callee,
            Self::Callee => Self::Caller,
        }
    }

    const fn index(self) -> usize {
        self as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST_A: NodeId = NodeId(1);
    const HOST_B: NodeId = NodeId(2);

    fn new_network(is_lossy: bool) -> Network {
        Network::new(LinkQuality::healthy(), is_lossy, fastrand::Rng::with_seed(1))
    }

    /// Returns the first byte of each packet that reaches `side` by `until`.
    fn first_bytes(network: &mut Network, until: u64, side: Side) -> Vec<u8> {
        let arrived =
            std::iter::from_fn(|| network.poll(Time(until))).filter(|it| it.receiving_side == side);
        arrived.filter_map(|it| it.packet.bytes().first().copied()).collect()
    }

    fn send_ten_packets(network: &mut Network, now: u64) -> WireId {
        let wire = network.open(Time(now), HOST_A, HOST_B, Port::Peer);
        for number in 0..10 {
            network.send(Time(now), wire, Side::Caller, Packet::Batch(vec![number]));
        }
        wire
    }

    #[test]
    fn a_stream_stays_ordered_despite_packet_loss() {
        let mut network = new_network(false);
        network.conditions.lost_percent = 30;
        for _ in 0..20 {
            send_ten_packets(&mut network, 0);
            let arrived = first_bytes(&mut network, 10_000_000, Side::Callee);
            assert_eq!(arrived, (0..10).collect::<Vec<_>>());
        }
        assert!(network.packet_faults.retransmitted > 20, "{:?}", network.packet_faults);
    }

    #[test]
    fn packets_wait_until_a_partition_heals() {
        let mut network = new_network(false);
        network.cut_route((HOST_A, HOST_B));
        network.cut_route((HOST_A, HOST_B));
        let wire = send_ten_packets(&mut network, 0);
        network.send(Time(0), wire, Side::Callee, Packet::Batch(vec![77]));
        assert_eq!(first_bytes(&mut network, 5_000_000, Side::Callee), [] as [u8; 0]);
        network.restore_route(Time(5_000_000), (HOST_A, HOST_B));
        assert!(first_bytes(&mut network, 9_000_000, Side::Callee).is_empty(), "cut twice");
        network.restore_route(Time(9_000_000), (HOST_A, HOST_B));
        assert_eq!(
            first_bytes(&mut network, 19_000_000, Side::Callee),
            (0..10).collect::<Vec<_>>()
        );
        assert!(network.deadline().is_none() && network.packet_faults.stalled > 0);
    }

    #[test]
    fn a_cut_blocks_only_one_direction() {
        let mut network = new_network(false);
        network.cut_route((HOST_A, HOST_B));
        let wire = network.open(Time(0), HOST_A, HOST_B, Port::Peer);
        network.send(Time(0), wire, Side::Callee, Packet::Batch(vec![77]));
        assert_eq!(first_bytes(&mut network, 5_000_000, Side::Caller), [77]);
    }

    #[test]
    fn a_connection_that_breaks_loses_what_was_sent_last_and_ends() {
        let mut network = new_network(false);
        let mut counts = std::collections::BTreeSet::new();
        for _ in 0..50 {
            let wire = send_ten_packets(&mut network, 0);
            network.break_connection(Time(0), wire);
            let mut batches: Vec<u8> = Vec::new();
            let mut ends = 0;
            while let Some(delivery) = network.poll(Time(10_000_000)) {
                batches.extend(delivery.packet.bytes().first());
                ends += usize::from(matches!(delivery.packet, Packet::Closed));
            }
            assert_eq!(ends, 2);
            assert_eq!(batches, (0..10).take(batches.len()).collect::<Vec<u8>>(), "a prefix");
            counts.insert(batches.len());
        }
        assert!(counts.len() > 3, "{counts:?}");
    }

    /// A connection that stayed half open forever would never be reestablished.
    #[test]
    fn a_break_is_reported_even_if_the_other_end_has_closed() {
        for _ in 0..50 {
            let mut network = new_network(false);
            let wire = send_ten_packets(&mut network, 0);
            network.close(Time(0), wire, Side::Caller);
            network.break_connection(Time(0), wire);
            let deliveries = std::iter::from_fn(|| network.poll(Time(10_000_000)));
            let mut ends = deliveries.filter(|it| matches!(it.packet, Packet::Closed));
            assert!(ends.any(|end| end.receiving_side == Side::Callee));
        }
    }

    #[test]
    fn lossy_links_drop_duplicate_and_reorder_batches() {
        let mut network = new_network(true);
        network.conditions.lost_percent = 20;
        network.conditions.duplicated_percent = 20;
        network.conditions.reordered_percent = 20;
        for _ in 0..20 {
            send_ten_packets(&mut network, 0);
            first_bytes(&mut network, 10_000_000, Side::Callee);
        }
        let PacketFaultCounts { lost, duplicated, reordered, .. } = network.packet_faults;
        assert!(lost > 10 && duplicated > 10 && reordered > 10, "{:?}", network.packet_faults);
    }

    #[test]
    fn a_connection_that_both_ends_closed_is_forgotten() {
        let mut network = new_network(false);
        let wire = send_ten_packets(&mut network, 0);
        network.close(Time(0), wire, Side::Caller);
        assert_eq!(first_bytes(&mut network, 10_000_000, Side::Callee).len(), 10, "sent before");
        assert!(!network.connections.is_empty(), "the other end has not closed");
        network.close(Time(0), wire, Side::Callee);
        assert!(network.connections.is_empty());
    }
}

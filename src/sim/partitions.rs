//! Network faults: partitions and broken connections.

use std::ops::RangeInclusive;

use sunstar_base::{Micros, NodeId};

use super::event::{Event, FaultEnd};
use super::fault_mix::random_duration;
use super::faults::Fault;
use super::network::{CLIENT_HOST, HostRoute};
use super::world::World;

const PARTITION_DURATION: RangeInclusive<Micros> = Micros::from_millis(20)..=Micros::from_secs(8);
/// The range of the duration of each up or down phase of a flapping link.
const FLAP_DURATION: RangeInclusive<Micros> = Micros::from_millis(50)..=Micros::from_millis(1_500);

/// Whether the bit for `host` is set in `hosts`. IDs are taken modulo 64, as a long simulation has more hosts.
const fn is_host_in_bitmask(hosts: u64, host: NodeId) -> bool {
    hosts >> (host.0 % u64::BITS as u64) & 1 == 1
}

impl World {
    /// Blocks all traffic from `from` to `to`.
    pub fn cut_link(&mut self, from: NodeId, to: NodeId) {
        self.cut_links(Fault::OneWayCut, &[(from, to)]);
    }

    /// Heals all network partitions.
    pub fn heal_partitions(&mut self) {
        self.env.trace.log(self.env.now, || "all ways are mended".to_owned());
        self.env.network.restore_all_routes(self.env.now);
    }

    /// Breaks all connections between two nodes.
    pub fn break_connections(&mut self, one: NodeId, other: NodeId) {
        for wire in self.env.network.connections_between(one, other) {
            self.fault_counts.increment(Fault::Break);
            self.env.trace.log(self.env.now, || format!("{wire:?} of {one} and {other} breaks"));
            self.env.network.break_connection(self.env.now, wire);
        }
    }

    /// Injects a random partition of kind `fault`, and schedules its end.
    pub(super) fn inject_partition(&mut self, fault: Fault, id: NodeId) {
        let routes = match fault {
            Fault::Partition => self.random_partition_links(),
            Fault::Bridge => self.links_bypassing_bridge(id),
            Fault::OneWayCut => self.one_way_links(id),
            _ => self.links_of(id),
        };
        let random = self.fault_mix.rng_for(fault);
        let (long, times) = (random_duration(random, PARTITION_DURATION), random.u32(2..8));
        self.cut_links(fault, &routes);
        let fault_end = match fault {
            Fault::Flap => FaultEnd::FlapLinks(routes, times),
            _ => FaultEnd::RestoreLinks(routes),
        };
        self.env.schedule_in(long, Event::EndFault(fault_end));
    }

    /// Restores flapping links, and schedules `left` more cycles of cutting and restoring them.
    pub(super) fn flap_links(&mut self, routes: Vec<HostRoute>, left: u32) {
        for &route in &routes {
            self.env.network.restore_route(self.env.now, route);
        }
        if left == 0 || !self.fault_mix.is_active {
            return;
        }
        let random = self.fault_mix.rng_for(Fault::Flap);
        let (pause, long) =
            (random_duration(random, FLAP_DURATION), random_duration(random, FLAP_DURATION));
        self.env.schedule_in(pause, Event::CutLinks(routes.clone()));
        let after = Micros(pause.0 + long.0);
        self.env.schedule_in(after, Event::EndFault(FaultEnd::FlapLinks(routes, left - 1)));
    }

    pub(super) fn cut_links(&mut self, fault: Fault, routes: &[HostRoute]) {
        self.fault_counts.increment(fault);
        self.env.trace.log(self.env.now, || format!("{fault}: {routes:?}"));
        for &route in routes {
            self.env.network.cut_route(route);
        }
    }

    /// Breaks one or all of the connections between node `id` and a random other host.
    pub(super) fn break_random_connection(&mut self, id: NodeId) {
        let others: Vec<NodeId> = self.hosts().filter(|&other| other != id).collect();
        let random = self.fault_mix.rng_for(Fault::Break);
        let (nth, which) = (random.usize(..) % others.len(), random.usize(..));
        let other = others[nth];
        let wires = self.env.network.connections_between(id, other);
        if wires.is_empty() {
            return;
        }
        if which.is_multiple_of(8) {
            return self.break_connections(id, other);
        }
        self.fault_counts.increment(Fault::Break);
        let wire = wires[which % wires.len()];
        self.env.trace.log(self.env.now, || format!("{wire:?} of {id} and {other} breaks"));
        self.env.network.break_connection(self.env.now, wire);
    }

    /// Returns all nodes and the clients' host.
    fn hosts(&self) -> impl Iterator<Item = NodeId> {
        [CLIENT_HOST].into_iter().chain(self.nodes.keys().copied())
    }

    /// Returns the links between two random sets of hosts. Sometimes the clients keep access to both sets.
    fn random_partition_links(&mut self) -> Vec<HostRoute> {
        let sides = self.fault_mix.rng_for(Fault::Partition).u64(..);
        let side = |host| is_host_in_bitmask(sides, host);
        let everywhere = sides >> 63 == 1;
        let is_spared = |host| everywhere && host == CLIENT_HOST;
        let is_cut = |from, to| !is_spared(from) && !is_spared(to) && side(from) != side(to);
        self.all_links().filter(|&(from, to)| is_cut(from, to)).collect()
    }

    /// Returns the links to cut so that two sets of nodes are connected only through `bridge`.
    fn links_bypassing_bridge(&mut self, bridge: NodeId) -> Vec<HostRoute> {
        let sides = self.fault_mix.rng_for(Fault::Bridge).u64(..);
        let side = |host| is_host_in_bitmask(sides, host);
        let whole = |host| host == bridge || host == CLIENT_HOST;
        let is_cut = |from, to| !whole(from) && !whole(to) && side(from) != side(to);
        self.all_links().filter(|&(from, to)| is_cut(from, to)).collect()
    }

    fn one_way_links(&mut self, id: NodeId) -> Vec<HostRoute> {
        let random = self.fault_mix.rng_for(Fault::OneWayCut);
        let (there, with) = (random.bool(), random.u64(..));
        let others = self.hosts().filter(|&other| other != id);
        let selected = others.filter(|&other| is_host_in_bitmask(with, other));
        selected.map(|other| if there { (id, other) } else { (other, id) }).collect()
    }

    fn links_of(&self, id: NodeId) -> Vec<HostRoute> {
        self.all_links().filter(|&(from, to)| from == id || to == id).collect()
    }

    fn all_links(&self) -> impl Iterator<Item = HostRoute> {
        let pairs = self.hosts().flat_map(|from| self.hosts().map(move |to| (from, to)));
        pairs.filter(|(from, to)| from != to)
    }
}

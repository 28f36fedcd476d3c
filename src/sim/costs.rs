//! Measures a node's traffic, sockets and memory: when idle, for one shard map change, and for one crash.

use sunstar_base::collections::VecMap;
use sunstar_base::{CoreId, GroupId, Micros, NodeId};
use sunstar_placement::META;
use sunstar_reactor::{Input, PlacementOperation};

use super::cluster_spec::ClusterSpec;
use super::process::SimulatedCore;
use super::world::World;

/// Long enough for a cluster to become idle, and for nodes that share no group to disconnect.
const CLUSTER_SETTLE_TIME: Micros = Micros::from_secs(8);

/// The messages and bytes that a node sent to other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrafficCounts {
    /// The number of handshakes, pings, pongs and message batches.
    pub messages: u64,
    /// The total size of the messages.
    pub bytes: u64,
}

/// The traffic that a process has sent, by kind.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SentTraffic {
    /// The traffic that maintains peer connections: handshakes, pings and pongs.
    pub(super) handshakes_and_pings: TrafficCounts,
    pub(super) message_batches: TrafficCounts,
}

/// The resources that one node uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeCosts {
    /// Open connections while the cluster is idle.
    pub sockets_when_idle: usize,
    /// Messages sent per second while the cluster is idle.
    pub idle_messages: u64,
    /// The peer traffic that the node sends when a slot moves between two groups on other nodes.
    pub traffic_per_slot_move: TrafficCounts,
    /// The peer traffic that the node sends when an unrelated node crashes.
    pub traffic_per_crash: TrafficCounts,
    /// The heap bytes of the node's process at the end.
    pub heap_bytes: usize,
}

/// The costs of an ordinary node, and of the shard master's leader. `heap` returns the bytes allocated now.
///
/// # Panics
/// If the slot does not move, or a node does not learn every group's leader. The cluster needs at least eight nodes,
/// and a group for each.
pub fn measure_costs(seed: u64, spec: ClusterSpec, heap: &dyn Fn() -> usize) -> [NodeCosts; 2] {
    let (count, last) = (spec.core_counts.len() as u64, GroupId(spec.groups));
    let mut world = World::new(seed, spec);
    world.run_for(CLUSTER_SETTLE_TIME);
    let master = world.invariants.leader_of(META).expect("the cluster has started");
    let nodes = [NodeId(count / 2), master];
    let mut costs = [NodeCosts::default(); 2];

    let seconds = 2;
    let idle = world.measure_sent_traffic(nodes, Micros::from_secs(seconds));
    let sockets = nodes.map(|id| world.nodes[&id].process.as_ref().expect("it runs").sockets.len());

    let slot =
        world.shard_map().owned_slots(GroupId(last.0 * 3 / 4)).iter().next().expect("it has slots");
    let slots = vec![(slot.number(), slot.number())];
    let operation = PlacementOperation::Move { slots, to: last };
    world.send_input(master, CoreId(0), Input::Placement { ticket: 0, operation });
    let change = world.measure_sent_traffic(nodes, CLUSTER_SETTLE_TIME);
    assert!(world.served_slots(last).contains(slot), "{slot:?} has not moved");

    world.nodes.get_mut(&NodeId(count)).expect("the last one").kill(&mut world.env);
    let crash = world.measure_sent_traffic(nodes, Micros::from_secs(2));
    world.check_leaders_known();

    for (i, id) in nodes.iter().enumerate() {
        let before = heap();
        world.nodes.get_mut(id).expect("it was measured").process = None;
        costs[i] = NodeCosts {
            sockets_when_idle: sockets[i],
            idle_messages: (idle[i].handshakes_and_pings.messages
                + idle[i].message_batches.messages)
                / seconds,
            traffic_per_slot_move: change[i].message_batches,
            traffic_per_crash: crash[i].message_batches,
            heap_bytes: before - heap(),
        };
    }
    costs
}

impl TrafficCounts {
    pub(super) const fn add(&mut self, message: &[u8]) {
        self.messages += 1;
        self.bytes += message.len() as u64;
    }
}

impl ClusterSpec {
    /// Disables the full mesh, and adds enough nodes that some share no group.
    pub(super) fn disable_full_mesh(&mut self) {
        let nodes = self.core_counts.len().max(7);
        self.core_counts = self.core_counts.iter().copied().cycle().take(nodes).collect();
        self.full_mesh_nodes_max = 0;
    }
}

impl World {
    fn run_for(&mut self, span: Micros) {
        let end = self.now() + span;
        while self.now() < end {
            self.step();
        }
    }

    fn measure_sent_traffic(&mut self, nodes: [NodeId; 2], span: Micros) -> [SentTraffic; 2] {
        let take = |world: &mut Self| {
            nodes.map(|id| {
                let process = world.nodes.get_mut(&id).and_then(|node| node.process.as_mut());
                std::mem::take(&mut process.expect("it runs").sent_traffic)
            })
        };
        take(self);
        self.run_for(span);
        take(self)
    }

    /// Asserts that every core can redirect clients: it knows each group's leader, and considers that node up.
    fn check_leaders_known(&self) {
        let leader = |group| (group, self.invariants.leader_of(group).expect("it was led"));
        let leaders: VecMap<_, _> =
            self.shard_map().groups.iter().map(|it| leader(it.id)).collect();
        for process in self.nodes.values().filter_map(|node| node.process.as_ref()) {
            let id = process.node;
            for SimulatedCore { reactor, peering, .. } in process.cores() {
                for (&group, &leader) in &leaders {
                    assert_eq!(reactor.leader_of(group), Some(leader), "{group} at {id}");
                    assert!(leader == id || peering.nodes()[&leader].up, "{leader} at {id}");
                }
            }
        }
    }
}

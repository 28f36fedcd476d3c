//! Starts and observes transfers between nodes.

use sunstar_base::{GroupId, NodeId, Slot};
use sunstar_reactor::{PlacementOperation, Reactor};

use super::Testbench;
use crate::faults::Fault;
use crate::process::SimulatedProcess;

impl Testbench {
    /// Asks the shard master to move `slots` in one epoch.
    pub fn begin_moves(&mut self, slots: impl Iterator<Item = Slot>, to: GroupId) {
        let slots = slots.map(|slot| (slot.number(), slot.number())).collect();
        self.world.edit_map(Fault::Move, PlacementOperation::Move { slots, to });
    }

    /// Iterates over the reactors of a node, by core. A node that is down has none.
    pub fn reactors_of(&self, node: NodeId) -> impl Iterator<Item = &Reactor> {
        let process = self.world.nodes.get(&node).and_then(|it| it.process.as_ref());
        process.into_iter().flat_map(SimulatedProcess::cores).map(|core| &core.reactor)
    }

    /// Returns how many snapshots in transit a node keeps on its disk.
    pub fn spool_count(&self, node: NodeId) -> usize {
        self.world.nodes[&node].disk.spool_count()
    }

    /// Returns the bytes that a node has received from other nodes since the last call. They are counted only with
    /// [`ClusterSpec::hardware`](crate::ClusterSpec::hardware).
    pub fn take_received_bytes(&mut self, node: NodeId) -> u64 {
        let process = self.world.node_mut(node).process.as_mut();
        let meters = process.into_iter().flat_map(SimulatedProcess::traffic_meters);
        meters.map(|meter| std::mem::take(&mut meter.received_bytes)).sum()
    }
}

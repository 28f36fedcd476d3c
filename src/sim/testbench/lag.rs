//! Makes a node's replicas fall behind.

use sunstar_base::NodeId;

use super::Testbench;

impl Testbench {
    /// Keeps a node's disk from completing any further write.
    pub fn stall_disk(&mut self, node: NodeId) {
        self.world.node_mut(node).disk.set_stalled(true);
    }
}

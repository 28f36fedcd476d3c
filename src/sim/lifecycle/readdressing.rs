//! The scenario in which a member comes back at another address, with its disk.

use super::{LifecycleRun, NodeInstance};
use crate::run_report::Failure;

impl LifecycleRun<'_, '_> {
    /// Moves a member to a free host. If another member is down meanwhile, a majority may need the one that has moved.
    pub(super) fn change_address(&mut self, cluster: usize) -> Result<(), Failure> {
        let Some(host) = self.free_hosts().pop() else { return Ok(()) };
        self.record_event(cluster, "readdress");
        let (node, other) = (self.any_member(cluster), self.any_member(cluster));
        let absent = (other != node && self.random.bool()).then_some(other);
        if let Some(absent) = absent {
            self.kill(absent);
        }
        let moved = NodeInstance { host, ..node };
        self.move_disk(node, moved);
        self.restart(moved);
        self.retry_until_ok("the map keeps a node's former address", |run| {
            let listed = run.newest_map(cluster).and_then(|map| map.node(node.node_id));
            (listed == Some(&moved.node_info())).then_some(()).ok_or_else(|| format!("{moved:?}"))
        })?;
        if let Some(absent) = absent {
            self.restart(absent);
        }
        self.await_healthy(cluster)
    }

    fn move_disk(&mut self, from: NodeInstance, to: NodeInstance) {
        self.retire_node(from);
        let (_, disk) = self.retired_nodes.pop().expect("it was just retired");
        self.install_node(to);
        self.world.node_mut(to.host).remount(disk);
        let cluster = &mut self.clusters[to.cluster];
        cluster.members.push(to);
        // A node that founded its cluster alone has no `--initial-nodes` that would keep its former address.
        if cluster.initial_nodes == [from] {
            cluster.initial_nodes = vec![to];
        }
    }
}

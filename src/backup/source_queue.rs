//! Schedules which replicas a backup fetches from next.
//!
//! Every round queries each node, so throughput grows with the nodes. A node's groups rotate, so that all free their
//! pinned snapshots at the same pace. A group is served until its current slot is complete. Each slot thus spans few
//! files, which a restore with little scratch space must reread.

use std::collections::VecDeque;

use sunstar_base::NodeId;
use sunstar_base::collections::VecMap;

use crate::io::ReplicaId;

/// The most groups of one node that are fetched from at once.
const GROUPS_PER_NODE_MAX: usize = 4;

/// The source replicas with slots left to copy, in one queue per node.
#[derive(Default)]
pub(crate) struct SourceQueue(VecMap<NodeId, VecDeque<ReplicaId>>);

impl SourceQueue {
    /// Queues a replica to copy from, behind the other replicas on the same node.
    pub(crate) fn push_back(&mut self, source: ReplicaId) {
        self.0.entry(source.node).or_default().push_back(source);
    }

    /// Puts a replica at the front of its node's queue, so that the next round fetches from it again.
    pub(crate) fn push_front(&mut self, source: ReplicaId) {
        self.0.entry(source.node).or_default().push_front(source);
    }

    /// Dequeues the replicas that the backup reads next, and divides `bytes_max` among them. `None` if none is left.
    pub(crate) fn take_next(
        &mut self,
        bytes_max: usize,
        node_bytes_max: usize,
    ) -> Option<VecMap<ReplicaId, u32>> {
        self.0.retain(|_, queue| !queue.is_empty());
        let node_bytes = bytes_max.checked_div(self.0.len())?.min(node_bytes_max);
        let shares = self.0.values_mut().flat_map(|queue| {
            let count = queue.len().min(GROUPS_PER_NODE_MAX);
            let bytes = u32::try_from(node_bytes / count).expect("at most a small constant");
            queue.drain(..count).map(move |source| (source, bytes))
        });
        Some(shares.collect())
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::GroupId;

    use super::*;

    #[test]
    fn each_round_requests_equal_bytes_from_every_node() {
        for (bytes_max, node_bytes) in [(usize::MAX, 512 << 10), (30_000, 1_000)] {
            let mut rotation = SourceQueue::default();
            for group in 0..960 {
                let node = NodeId((group / 32).into());
                rotation.push_back(ReplicaId { group: GroupId(group), node });
            }
            for _ in 0..32 / GROUPS_PER_NODE_MAX {
                let mut requested = [0; 30];
                for (source, bytes) in rotation.take_next(bytes_max, 512 << 10).unwrap() {
                    requested[usize::try_from(source.node.0).unwrap()] += bytes;
                }
                assert_eq!(requested, [node_bytes; 30]);
            }
            assert!(rotation.take_next(bytes_max, 512 << 10).is_none());
        }
    }
}

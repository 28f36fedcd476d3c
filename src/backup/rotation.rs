//! The order in which a copy asks its sources.
//!
//! Every exchange asks each node, so a copy's speed grows with the nodes. A node's groups take turns, so that all free their
//! images at the same pace. A turn lasts until a slot is complete: a slot then lies in few parts, which a restore that is short
//! of scratch space has to read again.

use std::collections::VecDeque;

use sunstar_base::NodeId;
use sunstar_base::collections::VecMap;

use crate::host::{NODE_BYTES, Replica};

/// Groups of one node that are asked at once.
const GROUPS_MAX: usize = 4;

/// The sources that have slots left, in a queue for each node.
#[derive(Default)]
pub(crate) struct Rotation(VecMap<NodeId, VecDeque<Replica>>);

impl Rotation {
    /// Queues a source behind the others of its node.
    pub(crate) fn push_back(&mut self, source: Replica) {
        self.0.entry(source.node).or_default().push_back(source);
    }

    /// Has the next exchange ask a source again.
    pub(crate) fn push_front(&mut self, source: Replica) {
        self.0.entry(source.node).or_default().push_front(source);
    }

    /// Takes out the sources of the next exchange, each with its share of `bytes_max`. Returns `None` if none is left.
    pub(crate) fn take_next(&mut self, bytes_max: usize) -> Option<VecMap<Replica, u32>> {
        self.0.retain(|_, queue| !queue.is_empty());
        let node_bytes = bytes_max.checked_div(self.0.len())?.min(NODE_BYTES);
        let shares = self.0.values_mut().flat_map(|queue| {
            let count = queue.len().min(GROUPS_MAX);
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
    fn an_exchange_asks_every_node_for_an_equal_share() {
        for (bytes_max, node_bytes) in [(usize::MAX, 512 << 10), (30_000, 1_000)] {
            let mut rotation = Rotation::default();
            for group in 0..960 {
                rotation.push_back(Replica {
                    group: GroupId(group),
                    node: NodeId((group / 32).into()),
                });
            }
            for _ in 0..32 / GROUPS_MAX {
                let mut asked = [0; 30];
                for (source, bytes) in rotation.take_next(bytes_max).unwrap() {
                    asked[usize::try_from(source.node.0).unwrap()] += bytes;
                }
                assert_eq!(asked, [node_bytes; 30]);
            }
            assert!(rotation.take_next(bytes_max).is_none());
        }
    }
}

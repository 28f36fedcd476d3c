//! The reports of the host's failure detector.

use sunstar_base::NodeId;

/// The failure detector's latest report on each node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Liveness {
    /// Each reported node with the ID of its running process, or `None` while it is down. Sorted by node.
    nodes: Vec<(NodeId, Option<u64>)>,
}

impl Liveness {
    /// Returns the ID of the node's running process, if the node is known to be up.
    pub(crate) fn run_id(&self, node: NodeId) -> Option<u64> {
        let at = self.find_node_index(node).ok()?;
        self.nodes[at].1
    }

    pub(crate) fn is_up(&self, node: NodeId) -> bool {
        self.run_id(node).is_some()
    }

    /// Whether the detector has reported `node` as down. An unreported node is neither up nor down.
    pub(crate) fn is_down(&self, node: NodeId) -> bool {
        self.find_node_index(node).is_ok_and(|at| self.nodes[at].1.is_none())
    }

    /// Records the ID of a node's running process, or `None` if it is down. Returns whether the status changed.
    pub(crate) fn record(&mut self, node: NodeId, run_id: Option<u64>) -> bool {
        match self.find_node_index(node) {
            Ok(at) => std::mem::replace(&mut self.nodes[at].1, run_id) != run_id,
            Err(at) => {
                self.nodes.insert(at, (node, run_id));
                true
            }
        }
    }

    fn find_node_index(&self, node: NodeId) -> Result<usize, usize> {
        self.nodes.binary_search_by_key(&node, |known| known.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreported_node_is_neither_up_nor_down() {
        let mut liveness = Liveness::default();
        let (one, two) = (NodeId(1), NodeId(2));
        assert!(!liveness.is_up(one) && !liveness.is_down(one));
        assert!(liveness.record(two, Some(7)));
        assert!(!liveness.record(two, Some(7)), "no news");
        assert_eq!((liveness.run_id(two), liveness.run_id(one)), (Some(7), None));
        assert!(liveness.record(two, Some(8)), "another life");
        assert!(liveness.record(two, None) && liveness.is_down(two));
        assert!(liveness.record(one, None) && liveness.is_down(one));
    }
}

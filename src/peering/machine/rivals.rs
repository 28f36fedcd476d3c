//! What a founder does when it meets a node of another cluster with the same founding settings.
//!
//! Either this node has founded its cluster by mistake, on a lost disk, or the stranger is left over from an earlier
//! cluster. A node that goes on in the first case acknowledges writes that the real cluster never sees. A node that
//! stops in the second case takes a sound cluster down. So a node yields only while nothing shows that its own cluster
//! is the intended one.

use sunstar_base::{ClusterId, NodeId};
use sunstar_wire::handshake::PeerHello;

use super::Peering;
use crate::bootstrap::{Founding, InitialState};
use crate::output::{Output, Rival};
use crate::planted::{PlantedBug, is_planted};

/// The most foreign nodes that are remembered, so that each is logged only once.
const FOREIGN_MAX: usize = 256;

impl<S: Copy + Ord> Peering<S> {
    /// Yields if a call shows that this node's cluster was founded by mistake.
    pub(super) fn check_caller(&mut self, hello: &PeerHello) {
        if hello.wanted_node != self.settings.node {
            return;
        }
        // Derived identities are equal, and so is that of a disk which has gone back to before anybody joined. But
        // nobody has a map that a node which is alone has not made.
        let knows_more = hello.cluster == self.settings.cluster
            && self.settings.founding.is_some()
            && self.incarnations().is_empty()
            && self.map.nodes.len() == 1
            && hello.node != self.settings.node
            && hello.epoch >= self.map.epoch;
        if knows_more {
            self.yield_to(hello.cluster, hello.node);
        }
        self.check_cluster_of(hello.node, hello.cluster);
    }

    /// Yields or warns if `node`, which has called or answered, belongs to another cluster.
    pub(super) fn check_cluster_of(&mut self, node: NodeId, cluster: ClusterId) {
        if cluster.accepts(self.settings.cluster) || self.foreign.contains(&(cluster, node)) {
            return;
        }
        if self.is_rival(node, cluster) {
            self.yield_to(cluster, node);
        } else if self.foreign.len() < FOREIGN_MAX {
            self.foreign.push((cluster, node));
            tracing::warn!(
                %node,
                cluster = format!("{:016x}", cluster.0),
                "a node of another cluster uses an address of this one, and is refused: stop that node, or correct \
                 its addresses"
            );
        }
    }

    fn is_rival(&self, node: NodeId, cluster: ClusterId) -> bool {
        let Some(Founding { founders, state, .. }) = self.settings.founding else { return false };
        // All single nodes with default settings have the same founders, so equal settings prove little. Whoever has
        // added a node to such a cluster wants it.
        let has_grown = self.map.meta.founders.len() == 1 && !self.incarnations().is_empty();
        let is_intended = state == InitialState::Existing || has_grown;
        // A stranger under the ID of a node that was met is a disk from before the cluster was rebuilt. A cluster with
        // a derived identity is the older one.
        (!is_intended || is_planted(PlantedBug::StrangerStopsCluster))
            && self.incarnations().known(node).is_none()
            && founders.groups_of(cluster).is_some()
            && founders.have_drawn(self.settings.cluster)
    }

    fn yield_to(&mut self, cluster: ClusterId, caller: NodeId) {
        let has_founders = self.map.all_groups().all(|group| group.founders.len() > 1);
        let is_unformed = has_founders && self.incarnations().is_empty();
        self.has_rival = true;
        self.outputs.push_back(Output::Rival(Rival { cluster, caller, is_unformed }));
    }
}

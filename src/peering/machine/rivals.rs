//! What a founder does when it meets a node of another cluster with the same founding settings.
//!
//! Either this node has founded its cluster by mistake, on a lost disk, or the other node is left over from an earlier
//! cluster. A node that goes on in the first case acknowledges writes that the real cluster never sees. A node that
//! stops in the second case takes a sound cluster down. So a node stops (*yields*) only while nothing shows that its
//! own cluster is the intended one.

use sunstar_base::{ClusterId, NodeId};
use sunstar_wire::handshake::PeerHello;

use super::Peering;
use crate::bootstrap::{FoundingConfig, InitialState};
use crate::output::{Output, RivalCluster};
use crate::planted::{PlantedBug, is_planted};

/// The most foreign nodes that are remembered, so that each is logged only once.
const FOREIGN_NODES_MAX: usize = 256;

impl<S: Copy + Ord> Peering<S> {
    /// Stops this node if an incoming handshake shows that its cluster was founded by mistake.
    pub(super) fn check_hello_for_rival(&mut self, hello: &PeerHello) {
        if hello.wanted_node != self.settings.node {
            return;
        }
        // Equal cluster IDs do not prove that it is the same cluster: they may be derived from settings, or this disk
        // may be an early backup. A node that has never had peers has lost data if a peer's map is at least as new as
        // its own.
        let knows_more = hello.cluster == self.settings.cluster
            && self.settings.founding_config.is_some()
            && self.incarnations().is_empty()
            && self.map.nodes.len() == 1
            && hello.node != self.settings.node
            && hello.epoch >= self.map.epoch;
        if knows_more {
            self.stop_for_rival(hello.cluster, hello.node);
        }
        self.check_cluster_of(hello.node, hello.cluster);
    }

    /// Stops this node or logs a warning if the peer `node` belongs to another cluster.
    pub(super) fn check_cluster_of(&mut self, node: NodeId, cluster: ClusterId) {
        if cluster.accepts(self.settings.cluster) || self.foreign_nodes.contains(&(cluster, node)) {
            return;
        }
        if self.is_rival(node, cluster) {
            self.stop_for_rival(cluster, node);
        } else if self.foreign_nodes.len() < FOREIGN_NODES_MAX {
            self.foreign_nodes.push((cluster, node));
            tracing::warn!(
                %node,
                cluster = format!("{:016x}", cluster.0),
                "a node of another cluster uses an address of this one, and is refused: stop that node, or correct \
                 its addresses"
            );
        }
    }

    fn is_rival(&self, node: NodeId, cluster: ClusterId) -> bool {
        let config = self.settings.founding_config;
        let Some(FoundingConfig { founders, state, .. }) = config else { return false };
        // All single-node clusters with default settings have the same name and initial nodes, so a match proves
        // little. A cluster to which the operator has added a node counts as the intended one.
        let has_grown = self.map.meta.founders.len() == 1 && !self.incarnations().is_empty();
        let is_intended = state == InitialState::Existing || has_grown;
        // Do not stop for another cluster's node that has a known node ID: its disk predates this cluster's rebuild.
        // Nor if this cluster's ID is derived rather than random, since it is then the older cluster.
        (!is_intended || is_planted(PlantedBug::StrangerStopsCluster))
            && self.incarnations().known(node).is_none()
            && founders.initial_group_count(cluster).is_some()
            && founders.has_random_id(self.settings.cluster)
    }

    fn stop_for_rival(&mut self, cluster: ClusterId, peer: NodeId) {
        let has_founders = self.map.all_groups().all(|group| group.founders.len() > 1);
        let has_no_acks = has_founders && self.incarnations().is_empty();
        self.has_rival_cluster = true;
        self.outputs.push_back(Output::RivalCluster(RivalCluster { cluster, peer, has_no_acks }));
    }
}

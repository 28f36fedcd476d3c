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

/// The most foreign nodes that are remembered, so that each is logged only once.
const LOGGED_FOREIGN_NODES_MAX: usize = 256;

impl<S: Copy + Ord> Peering<S> {
    /// Stops this node if an incoming handshake shows that its cluster was founded by mistake.
    pub(super) fn check_hello_for_rival(&mut self, hello: &PeerHello) {
        if hello.wanted_node != self.settings.node {
            return;
        }
        // A peer with the same cluster ID may still be in another cluster: IDs can be derived from settings, or this
        // disk may be an early backup. If this node never had peers, yet one has a shard map as new as its own, it has
        // lost data.
        let knows_more = hello.cluster == self.settings.cluster
            && self.settings.founding_config.is_some()
            && self.incarnations().is_empty()
            && self.map.nodes.len() == 1
            && hello.node != self.settings.node
            && hello.epoch >= self.map.epoch;
        if knows_more {
            self.stop_for_rival_cluster(hello.cluster, hello.node);
        }
        self.check_peer_cluster_id(hello.node, hello.cluster);
    }

    /// Stops this node or logs a warning if the peer `node` belongs to another cluster.
    pub(super) fn check_peer_cluster_id(&mut self, node: NodeId, cluster: ClusterId) {
        if cluster.accepts(self.settings.cluster) || self.foreign_nodes.contains(&(cluster, node)) {
            return;
        }
        if self.is_rival_cluster(node, cluster) {
            self.stop_for_rival_cluster(cluster, node);
        } else if self.foreign_nodes.len() < LOGGED_FOREIGN_NODES_MAX {
            self.foreign_nodes.push((cluster, node));
            tracing::warn!(
                %node,
                cluster = format!("{:016x}", cluster.0),
                "a node of another cluster uses an address of this one, and is refused: stop that node, or correct \
                 its addresses"
            );
        }
    }

    /// Whether this node took part in founding its cluster, and the founder drew a random ID.
    pub fn has_random_cluster_id(&self) -> bool {
        let config = self.settings.founding_config;
        config.is_some_and(|it| it.config_hash.is_random_cluster_id(self.settings.cluster))
    }

    fn is_rival_cluster(&self, node: NodeId, cluster: ClusterId) -> bool {
        let config = self.settings.founding_config;
        let Some(FoundingConfig { config_hash, state, .. }) = config else { return false };
        // Unrelated clusters that began as one node with default settings all look alike. So if the operator has added
        // a node to this one, assume that it was created on purpose, and is no accidental duplicate of the other.
        let has_grown = self.map.meta.founders.len() == 1 && !self.incarnations().is_empty();
        let is_intended = state == InitialState::Existing || has_grown;
        // Meeting a node of another cluster normally stops this node, with two more exceptions. If its node ID is known
        // here, it just has a disk from before this cluster was rebuilt. If our cluster ID is not random, ours is the
        // older cluster.
        !is_intended
            && self.incarnations().known(node).is_none()
            && config_hash.initial_group_count(cluster).is_some()
            && self.has_random_cluster_id()
    }

    fn stop_for_rival_cluster(&mut self, cluster: ClusterId, peer: NodeId) {
        let has_founders = self.map.all_groups().all(|group| group.founders.len() > 1);
        let never_acknowledged_writes = has_founders && self.incarnations().is_empty();
        self.has_rival_cluster = true;
        let rival = RivalCluster { cluster, peer, never_acknowledged_writes };
        self.outputs.push_back(Output::RivalClusterFound(rival));
    }
}

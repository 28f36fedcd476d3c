//! Decides which nodes this core need not monitor in a large cluster.
//!
//! ```text
//!   neighbours  share a group, by the map or by a replica's log     watch each other
//!   hubs        hold group 0                                        watch all, and are watched by all
//!   strangers   any other pair                                      are connected only while they talk
//! ```
//!
//! A stranger still counts as up, and anything may be sent to it: the peering then connects, and reports it down if
//! that fails. Only broadcasts leave strangers out. The hubs make up for that: maps and versions come from them anyway,
//! and they relay where groups are. A core that reaches no hub has no strangers.

use std::collections::BTreeSet;

use sunstar_base::{GroupId, NodeId};
use sunstar_placement::{META, ShardMap};
use sunstar_raft::Raft;

use super::{PartialMesh, Peers};
use crate::effects::Effects;

impl Peers {
    /// The nodes that get this core's broadcasts, in order.
    pub(crate) fn broadcast_targets(&self) -> Vec<NodeId> {
        self.up.keys().copied().filter(|node| !self.mesh.unwatched_nodes.contains(node)).collect()
    }

    /// Whether this node hosts group 0 in a large cluster, and so relays announcements between unconnected nodes.
    pub(crate) const fn is_relay_hub(&self) -> bool {
        self.mesh.is_relay_hub
    }

    pub(crate) const fn set_full_mesh_limit(&mut self, nodes: usize) {
        self.mesh.full_mesh_nodes_max = Some(nodes);
        self.invalidate_mesh();
    }

    /// Marks the set of unmonitored nodes as stale, because the map or a group of this core has changed.
    pub(crate) const fn invalidate_mesh(&mut self) {
        self.mesh.is_stale = true;
    }

    /// Marks the set of unmonitored nodes as stale if it has a member of this group. Idle groups need the failure detector.
    pub(crate) fn watch_group_peers(&mut self, group: GroupId, raft: &Raft) {
        let PartialMesh { unwatched_nodes, is_stale, .. } = &mut self.mesh;
        if !unwatched_nodes.is_empty() {
            *is_stale |= group == META || group_peers(raft).any(|it| unwatched_nodes.contains(&it));
        }
    }

    pub(crate) const fn is_mesh_stale(&self) -> bool {
        self.mesh.is_stale
    }

    /// Recomputes which nodes the node `own` need not monitor, given its `replicas`. Returns the nodes that may have
    /// missed its broadcasts.
    pub(crate) fn recompute_mesh<'a>(
        &mut self,
        own: NodeId,
        map: &ShardMap,
        hubs: &[NodeId],
        replicas: impl Iterator<Item = (GroupId, &'a Raft)> + Clone,
        effects: &mut Effects,
    ) -> Vec<NodeId> {
        self.mesh.is_stale = false;
        let is_large = self.mesh.full_mesh_nodes_max.is_some_and(|max| map.nodes.len() > max);
        let is_hub = is_large && (hubs.contains(&own) || replicas.clone().any(|it| it.0 == META));
        let mut nodes = BTreeSet::new();
        if is_large && !is_hub && hubs.iter().any(|&hub| self.is_up(hub)) {
            let mut needed: BTreeSet<NodeId> = hubs.iter().copied().chain([own]).collect();
            let placed_here = map.groups.iter().filter(|info| info.members.contains(&own));
            needed.extend(placed_here.flat_map(|info| &info.members));
            needed.extend(replicas.flat_map(|(_, raft)| group_peers(raft)));
            nodes.extend(map.nodes.iter().map(|node| node.id).filter(|it| !needed.contains(it)));
        }

        let known = &mut self.mesh;
        let becomes_hub = !std::mem::replace(&mut known.is_relay_hub, is_hub) && is_hub;
        let before = std::mem::replace(&mut known.unwatched_nodes, nodes);
        if known.unwatched_nodes != before {
            effects.unwatched_nodes = Some(known.unwatched_nodes.clone());
        }
        let mut behind = self.broadcast_targets();
        behind.retain(|node| becomes_hub || before.contains(node));
        for &node in behind.iter().filter(|node| before.contains(node)) {
            // Forget the node's version, because it may have restarted with an older release while unmonitored.
            self.set_version(node, None);
        }
        behind
    }
}

/// The members of a replica's group and its leader. A new replica has a leader before it has a
/// configuration.
fn group_peers(raft: &Raft) -> impl Iterator<Item = NodeId> {
    raft.configuration().members().chain(raft.leader())
}

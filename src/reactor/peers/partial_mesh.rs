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
//!
//! Strangers disconnect after 3 to 9 idle seconds.

use std::collections::BTreeSet;

use sunstar_base::{GroupId, NodeId};
use sunstar_placement::{META, ShardMap};
use sunstar_raft::Raft;

use super::{PeerMonitoringScope, Peers};
use crate::effects::Effects;

impl Peers {
    /// The nodes that get this core's broadcasts, in order.
    pub(crate) fn broadcast_targets(&self) -> Vec<NodeId> {
        self.up
            .keys()
            .copied()
            .filter(|node| !self.monitoring_scope.unmonitored_nodes.contains(node))
            .collect()
    }

    /// Whether this node hosts group 0 in a large cluster, and so relays announcements between unconnected nodes.
    pub(crate) const fn relays_announcements(&self) -> bool {
        self.monitoring_scope.relays_announcements
    }

    pub(crate) const fn set_full_mesh_limit(&mut self, nodes: usize) {
        self.monitoring_scope.full_mesh_nodes_max = Some(nodes);
        self.mark_monitored_set_stale();
    }

    /// Marks the set of unmonitored nodes as stale, because the map or a group of this core has changed.
    pub(crate) const fn mark_monitored_set_stale(&mut self) {
        self.monitoring_scope.is_stale = true;
    }

    /// Schedules a new choice of which nodes to monitor if a member of this group is unmonitored. An idle group sends
    /// no heartbeats, so it relies on the failure detector.
    pub(crate) fn ensure_members_monitored(&mut self, group: GroupId, raft: &Raft) {
        let PeerMonitoringScope { unmonitored_nodes, is_stale, .. } = &mut self.monitoring_scope;
        if !unmonitored_nodes.is_empty() {
            *is_stale |= group == META
                || group_members_and_leader(raft).any(|it| unmonitored_nodes.contains(&it));
        }
    }

    pub(crate) const fn is_monitored_set_stale(&self) -> bool {
        self.monitoring_scope.is_stale
    }

    /// Recomputes which nodes this node (`own`) need not monitor, given the `replicas` that it hosts. Returns the nodes
    /// that may have missed this node's broadcasts.
    pub(crate) fn recompute_monitored_set<'a>(
        &mut self,
        own: NodeId,
        map: &ShardMap,
        hubs: &[NodeId],
        replicas: impl Iterator<Item = (GroupId, &'a Raft)> + Clone,
        effects: &mut Effects,
    ) -> Vec<NodeId> {
        self.monitoring_scope.is_stale = false;
        let is_large =
            self.monitoring_scope.full_mesh_nodes_max.is_some_and(|max| map.nodes.len() > max);
        let is_hub = is_large && (hubs.contains(&own) || replicas.clone().any(|it| it.0 == META));
        let mut nodes = BTreeSet::new();
        if is_large && !is_hub && hubs.iter().any(|&hub| self.is_up(hub)) {
            let mut needed: BTreeSet<NodeId> = hubs.iter().copied().chain([own]).collect();
            let placed_here = map.groups.iter().filter(|info| info.members.contains(&own));
            needed.extend(placed_here.flat_map(|info| &info.members));
            needed.extend(replicas.flat_map(|(_, raft)| group_members_and_leader(raft)));
            nodes.extend(map.nodes.iter().map(|node| node.id).filter(|it| !needed.contains(it)));
        }

        let known = &mut self.monitoring_scope;
        let becomes_hub = !std::mem::replace(&mut known.relays_announcements, is_hub) && is_hub;
        let before = std::mem::replace(&mut known.unmonitored_nodes, nodes);
        if known.unmonitored_nodes != before {
            effects.unmonitored_nodes = Some(known.unmonitored_nodes.clone());
        }
        let mut behind = self.broadcast_targets();
        behind.retain(|node| becomes_hub || before.contains(node));
        for &node in behind.iter().filter(|node| before.contains(node)) {
            // Forget the node's version, because it may have restarted with an older release while unmonitored.
            self.set_reported_version(node, None);
        }
        behind
    }
}

/// The members of a replica's group and its leader. A new replica has a leader before it has a
/// configuration.
fn group_members_and_leader(raft: &Raft) -> impl Iterator<Item = NodeId> {
    raft.configuration().members().chain(raft.leader())
}

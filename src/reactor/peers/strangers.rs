//! In a large cluster: which nodes this core has no lasting business with.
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

use sunstar_base::{ClusterVersion, NodeId};
use sunstar_placement::META;

use super::Peers;
use crate::Reactor;
use crate::effects::Effects;
use crate::replica::Replica;

/// This core's place in a large cluster.
#[derive(Default)]
pub(super) struct Strangers {
    /// Up to this many nodes there are no strangers. `None`: there never are.
    mesh_max: Option<usize>,
    /// As last reported in `Effects::strangers`.
    pub(super) nodes: BTreeSet<NodeId>,
    /// The cluster is large, and this node holds group 0.
    is_hub: bool,
    /// The two above are computed again at the end of the turn.
    is_stale: bool,
}

impl Peers {
    /// The nodes that get this core's broadcasts, in order.
    pub(crate) fn audience(&self) -> Vec<NodeId> {
        self.up.keys().copied().filter(|node| !self.strangers.nodes.contains(node)).collect()
    }

    /// Whether others rely on this node for what their strangers announce.
    pub(crate) const fn is_hub(&self) -> bool {
        self.strangers.is_hub
    }

    pub(crate) const fn limit_mesh(&mut self, nodes: usize) {
        self.strangers.mesh_max = Some(nodes);
        self.review_strangers_soon();
    }

    /// The map has changed, or a group that concerns this core.
    pub(crate) const fn review_strangers_soon(&mut self) {
        self.strangers.is_stale = true;
    }

    /// Notices a stranger in a replica's group: a quiet group relies on the failure detector.
    pub(crate) fn note_partners(&mut self, replica: &Replica) {
        let Strangers { nodes, is_stale, .. } = &mut self.strangers;
        if !nodes.is_empty() && replica.is_here() {
            *is_stale |= replica.group == META || partners(replica).any(|it| nodes.contains(&it));
        }
    }
}

impl Reactor {
    pub(crate) fn review_strangers(&mut self, effects: &mut Effects) {
        let known = &mut self.core.peers.strangers;
        if !std::mem::take(&mut known.is_stale) {
            return;
        }
        let is_large = known.mesh_max.is_some_and(|max| self.core.map.nodes.len() > max);
        let is_hub = self.hubs().any(|hub| hub == self.core.config.node);
        let is_hub = is_large && (is_hub || self.position(META).is_some());
        let is_served = is_large && !is_hub && self.hubs().any(|hub| self.core.peers.is_up(hub));
        let nodes = if is_served { self.find_strangers() } else { BTreeSet::new() };

        let known = &mut self.core.peers.strangers;
        let becomes_hub = !std::mem::replace(&mut known.is_hub, is_hub) && is_hub;
        let before = std::mem::replace(&mut known.nodes, nodes);
        if known.nodes != before {
            effects.strangers = Some(known.nodes.clone());
        }
        for node in self.core.peers.audience() {
            if before.contains(&node) {
                // It may have stopped unnoticed, to run an older program.
                self.core.peers.knows(node, ClusterVersion::FIRST);
            }
            if becomes_hub || before.contains(&node) {
                self.resume_maps_with(node);
                self.tell_all_whereabouts(node);
            }
        }
    }

    /// The nodes that hold group 0 or are to. Some are named twice.
    pub(super) fn hubs(&self) -> impl Iterator<Item = NodeId> {
        let known = self.core.directory.find(META).into_iter();
        let placed = self.core.map.meta.members.iter().copied();
        placed.chain(known.flat_map(|known| known.configuration.members()))
    }

    fn find_strangers(&self) -> BTreeSet<NodeId> {
        let (map, own) = (&self.core.map, self.core.config.node);
        let mut needed: BTreeSet<NodeId> = self.hubs().chain([own]).collect();
        let placed_here = map.groups.iter().filter(|info| info.members.contains(&own));
        needed.extend(placed_here.flat_map(|info| &info.members));
        needed.extend(self.replicas.iter().filter(|it| it.is_here()).flat_map(partners));
        map.nodes.iter().map(|node| node.id).filter(|node| !needed.contains(node)).collect()
    }
}

/// A new replica has a leader before it has a configuration.
fn partners(replica: &Replica) -> impl Iterator<Item = NodeId> {
    replica.raft.configuration().members().chain(replica.raft.leader())
}

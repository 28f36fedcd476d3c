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

use sunstar_base::{GroupId, NodeId};
use sunstar_placement::{META, ShardMap};
use sunstar_raft::Raft;

use super::{Peers, Strangers};
use crate::effects::Effects;

impl Peers {
    /// The nodes that get this core's broadcasts, in order.
    pub(crate) fn audience(&self) -> Vec<NodeId> {
        self.up.keys().copied().filter(|node| !self.strangers.nodes.contains(node)).collect()
    }

    /// Whether this node is a hub, which relays announcements between strangers.
    pub(crate) const fn is_hub(&self) -> bool {
        self.strangers.is_hub
    }

    pub(crate) const fn limit_mesh(&mut self, nodes: usize) {
        self.strangers.mesh_max = Some(nodes);
        self.review_strangers_soon();
    }

    /// Marks the list of strangers as stale, because the map or a group of this core has changed.
    pub(crate) const fn review_strangers_soon(&mut self) {
        self.strangers.is_stale = true;
    }

    /// Marks the list of strangers as stale if one of them is in a replica's group: a quiet group
    /// relies on the failure detector.
    pub(crate) fn note_partners(&mut self, group: GroupId, raft: &Raft) {
        let Strangers { nodes, is_stale, .. } = &mut self.strangers;
        if !nodes.is_empty() {
            *is_stale |= group == META || partners(raft).any(|it| nodes.contains(&it));
        }
    }

    /// Whether [`Self::review_strangers`] is due.
    pub(crate) const fn are_strangers_stale(&self) -> bool {
        self.strangers.is_stale
    }

    /// Decides anew who is a stranger to the node `own`, which has these replicas. Returns the nodes that may have missed
    /// its broadcasts.
    pub(crate) fn review_strangers<'a>(
        &mut self,
        own: NodeId,
        map: &ShardMap,
        hubs: &[NodeId],
        replicas: impl Iterator<Item = (GroupId, &'a Raft)> + Clone,
        effects: &mut Effects,
    ) -> Vec<NodeId> {
        self.strangers.is_stale = false;
        let is_large = self.strangers.mesh_max.is_some_and(|max| map.nodes.len() > max);
        let is_hub = is_large && (hubs.contains(&own) || replicas.clone().any(|it| it.0 == META));
        let mut nodes = BTreeSet::new();
        if is_large && !is_hub && hubs.iter().any(|&hub| self.is_up(hub)) {
            let mut needed: BTreeSet<NodeId> = hubs.iter().copied().chain([own]).collect();
            let placed_here = map.groups.iter().filter(|info| info.members.contains(&own));
            needed.extend(placed_here.flat_map(|info| &info.members));
            needed.extend(replicas.flat_map(|(_, raft)| partners(raft)));
            nodes.extend(map.nodes.iter().map(|node| node.id).filter(|it| !needed.contains(it)));
        }

        let known = &mut self.strangers;
        let becomes_hub = !std::mem::replace(&mut known.is_hub, is_hub) && is_hub;
        let before = std::mem::replace(&mut known.nodes, nodes);
        if known.nodes != before {
            effects.strangers = Some(known.nodes.clone());
        }
        let mut behind = self.audience();
        behind.retain(|node| becomes_hub || before.contains(node));
        for &node in behind.iter().filter(|node| before.contains(node)) {
            // The node may have restarted unnoticed, with an older program.
            self.knows(node, None);
        }
        behind
    }
}

/// The members of a replica's group and its leader. A new replica has a leader before it has a
/// configuration.
fn partners(raft: &Raft) -> impl Iterator<Item = NodeId> {
    raft.configuration().members().chain(raft.leader())
}

//! A simulated operator who readmits nodes that lost their disks, as `sunstar ctl member replace` does.
//!
//! ```text
//!   each group: the old incarnation is out, the new one a learner that is to vote     (committed)
//!   any other node: the new incarnation is let in, which the others are told by its failure detector
//!   each group: it has caught up and votes
//! ```
//! Safety depends on this order: `io::admin::replacement` says why.

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Incarnation, NodeId};
use sunstar_placement::ShardMap;
use sunstar_reactor::{AdminOutcome, GroupMembers, GroupOperation, Input};

use super::world::World;

/// The request ID bit that marks admin requests for node replacement.
const REPLACE_NODE_REQUEST_ID_BIT: u64 = 1 << 63;

/// The group memberships reported to the simulated operator who replaces nodes.
#[derive(Debug, Default)]
pub(super) struct ReportedMemberships {
    /// Each group's membership, from its response with the highest term and commit index.
    members: VecMap<GroupId, GroupMembers>,
}

impl ReportedMemberships {
    fn record_members(&mut self, reported: GroupMembers) {
        let known = self.members.get(&reported.group);
        let place = |members: &GroupMembers| (members.term, members.commit_index);
        if known.is_none_or(|known| place(known) <= place(&reported)) {
            self.members.insert(reported.group, reported);
        }
    }

    /// Discards the recorded memberships, which a disk loss has made stale.
    pub(super) fn clear(&mut self) {
        self.members.clear();
    }

    /// Whether `group` has committed a Raft configuration that omits `node` or lists it with disk ID `incarnation`.
    pub(super) fn accepts(&self, group: GroupId, node: NodeId, incarnation: Incarnation) -> bool {
        self.members.get(&group).is_some_and(|members| {
            let named = members.incarnations.get(&node) == Some(&incarnation);
            let is_out = members.replicas.iter().all(|replica| replica.node != node);
            (named || is_out) && members.committed && members.outgoing.is_empty()
        })
    }

    fn is_voter(&self, group: GroupId, node: NodeId) -> bool {
        self.members.get(&group).is_some_and(|members| members.voters.contains(&node))
    }
}

impl World {
    /// Makes progress on readmitting a node with a new disk to its groups. Returns whether that is complete.
    pub(super) fn replace_disk(&mut self, node: NodeId) -> bool {
        let Some(incarnation) = self.incarnation_of(node) else { return false };
        let groups = self.env.newest_map.all_groups().filter(|group| group.members.contains(&node));
        let groups: Vec<GroupId> = groups.map(|group| group.id).collect();
        for &group in &groups {
            self.send_group_request(group, GroupOperation::Replace { node, incarnation });
            self.send_group_request(group, GroupOperation::Members {});
        }
        let replacements = &self.disk_repairs.reported_members;
        if !groups.iter().all(|&group| replacements.accepts(group, node, incarnation)) {
            return false;
        }
        if !self.readmit_at_any_node(node, incarnation) {
            return false;
        }
        // Wait until every node accepts the replaced disk. If only one node did and then failed, the rest would refuse
        // to connect to a node that is already a voter.
        let mut others = self.nodes.values().filter(|other| other.id != node);
        others.all(|other| other.has_readmitted_peer(node, incarnation))
            && groups.iter().all(|&group| self.disk_repairs.reported_members.is_voter(group, node))
    }

    /// Readmits a new disk at a random other node, which informs the rest. Returns whether that succeeded.
    fn readmit_at_any_node(&mut self, node: NodeId, incarnation: Incarnation) -> bool {
        let others: Vec<NodeId> =
            self.nodes.keys().copied().filter(|&other| other != node).collect();
        let Some(by) = self.disk_repairs.random.choice(others) else { return false };
        self.nodes.get_mut(&by).is_some_and(|by| by.readmit_peer(&mut self.env, node, incarnation))
    }

    /// Records the groups' responses to replacement requests.
    pub(super) fn collect_memberships(&mut self) {
        for node in self.nodes.values_mut() {
            for answer in node
                .admin_responses
                .extract_if(.., |it| it.ticket & REPLACE_NODE_REQUEST_ID_BIT != 0)
            {
                if let AdminOutcome::Group(Ok(members)) = answer.answer {
                    self.disk_repairs.reported_members.record_members(members);
                }
            }
        }
    }

    pub(super) fn send_group_request(&mut self, group: GroupId, operation: GroupOperation) {
        let running: Vec<NodeId> =
            self.nodes.values().filter(|node| node.process.is_some()).map(|node| node.id).collect();
        let Some(recipient) = self.disk_repairs.random.choice(running) else { return };
        let core = ShardMap::core_of_group(group, self.nodes[&recipient].core_count());
        let ticket = REPLACE_NODE_REQUEST_ID_BIT | u64::from(group.0);
        self.send_input(recipient, core, Input::AdminGroup { ticket, group, operation });
    }
}

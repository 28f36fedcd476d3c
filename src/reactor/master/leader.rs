//! What the leader of group 0 keeps in memory: open requests, the groups' progress, and which nodes have the map.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use sunstar_base::backoff::Backoff;
use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Micros, NodeId, Term, Time};
use sunstar_placement::{
    FIRST_EPOCH, LayoutPlanner, META, Master, MasterView, ShardMap, Supervisor,
};
use sunstar_wire::retries::Repeat;

use super::reconciler::SlotReconciler;
use crate::admin::AdminCaller;
use crate::host::Host;
use crate::messages::master::{GroupProgress, PlacementOperation};
use crate::peers::Peers;
use crate::state::clients::proposed::PendingProposals;

/// The pauses before the map is resent to a node that has not confirmed it.
const MAP_RESEND_BACKOFF: Backoff = Backoff::from_millis(200, 1_600);

/// How long the author of a manual group change is remembered, and the maximum number of such records.
const CHANGE_AUTHOR_TTL: Micros = Micros::from_secs(3_600);
const CHANGE_AUTHORS_MAX: usize = 1_024;

/// The volatile state of group 0's leader.
#[derive(Debug, Default)]
pub(super) struct MasterLeader {
    /// The requests that were proposed here and are not applied yet.
    pub(super) proposed_requests: PendingProposals<ProposedRequest>,
    /// Each group's progress, as its leader last reported it. Cleared when group 0's leader changes.
    pub(super) group_progress: BTreeMap<GroupId, GroupProgress>,
    /// For each node: the epoch of the last map sent, the send time, and the number of resends. Cleared on a leader
    /// change, and when the node comes up or its link is reset.
    sent_maps: VecMap<NodeId, (u64, Time, u32)>,
    /// The map epoch that each node has acknowledged. Cleared like `sent_maps`.
    acked_map_epoch_by_node: VecMap<NodeId, u64>,
    /// When the map is resent to the nodes that have not confirmed it.
    pub(super) resend_map_at: Option<Time>,
    /// The term in which this replica leads group 0, if it does.
    pub(super) term: Option<Term>,
    /// The term in which this replica proposed the shard master's first map.
    pub(super) bootstrap_term: Option<Term>,
    /// The current or last attempt to reassign slots after a forced recovery. Cleared on a leader change.
    pub(super) reconciler: Option<SlotReconciler>,
    /// When to run the next step of reassigning slots after a forced recovery.
    pub(super) reconcile_at: Option<Time>,
    /// Decides from the nodes' load whether to spread the slots over more groups. Reset on a leader change.
    pub(super) planner: LayoutPlanner,
    /// Plans repairs and balancing from the nodes' status reports. Reset on a leader change.
    pub(super) supervisor: Supervisor,
    /// The idle groups that seem to lack a majority, and since when. Cleared on a leader change.
    pub(super) quorumless_since: VecMap<GroupId, Time>,
    /// When the idle groups are next checked for a lost majority; `None` while no check is needed.
    pub(super) idle_group_check_at: Option<Time>,
    /// The authors and times of manual group changes, oldest first. Cleared on a leader change.
    change_authors: VecDeque<(GroupId, String, Time)>,
}

#[derive(Debug)]
pub(super) struct ProposedRequest {
    pub(super) caller: AdminCaller,
    pub(super) operation: PlacementOperation,
}

#[derive(Debug)]
pub(super) struct QueuedRequest {
    pub(super) request: ProposedRequest,
    pub(super) author: Option<String>,
    pub(super) is_forced: bool,
    /// Whether the caller only wants to know what the request would do.
    pub(super) is_preview: bool,
    pub(super) arrived_at: Time,
    /// The supervisor wants newer reports from the nodes before it decides the request.
    pub(super) needs_node_reports: bool,
}

impl MasterLeader {
    /// Records the term in which this replica leads, if any, and resets the state if that changed. Returns whether the
    /// replica has just become leader.
    pub(super) fn update_term(&mut self, leads: Option<Term>) -> bool {
        if self.term == leads {
            return false;
        }
        self.group_progress.clear();
        self.sent_maps.clear();
        self.acked_map_epoch_by_node.clear();
        self.change_authors.clear();
        (self.planner, self.supervisor) = Default::default();
        (self.reconciler, self.reconcile_at) = (None, None);
        (self.quorumless_since, self.idle_group_check_at) = Default::default();
        self.term = leads;
        leads.is_some()
    }

    /// Remembers or withdraws the author of a manual change of `group`
    /// (`MasterRequest::Attribute`).
    pub(super) fn record_change_author(
        &mut self,
        now: Time,
        group: GroupId,
        author: String,
        is_withdrawn: bool,
    ) {
        let authors = &mut self.change_authors;
        if !is_withdrawn {
            authors.push_back((group, author, now));
        } else if let Some(at) = authors.iter().rposition(|it| it.0 == group && it.1 == author) {
            authors.remove(at);
        }
        if authors.len() > CHANGE_AUTHORS_MAX {
            authors.pop_front();
        }
    }

    /// Returns the author of the last recent manual change of `group`.
    pub(super) fn last_change_author(&self, now: Time, group: GroupId) -> Option<&str> {
        let (_, author, at) = self.change_authors.iter().rfind(|it| it.0.base() == group.base())?;
        (now < *at + CHANGE_AUTHOR_TTL).then_some(author)
    }

    /// The nodes that are to be sent the map of `epoch` now. Sets the timer while any node lacks it.
    pub(super) fn nodes_to_sync(&mut self, now: Time, epoch: u64, peers: &Peers) -> Vec<NodeId> {
        let mut nodes = if self.is_shard_map_distributor() { peers.up_nodes() } else { Vec::new() };
        nodes.retain(|&node| self.map_epoch_acked_by(node).is_none_or(|known| known < epoch));
        if !nodes.is_empty() {
            self.resend_map_at = Some(now + MAP_RESEND_BACKOFF.first);
        }
        let due = |&(sent_epoch, at, repeats): &(u64, Time, u32)| {
            sent_epoch < epoch || at + MAP_RESEND_BACKOFF.after(repeats) <= now
        };
        nodes.retain(|node| self.sent_maps.get(node).is_none_or(due));
        nodes
    }

    pub(super) fn record_map_sent(&mut self, node: NodeId, epoch: u64, now: Time) {
        let before = self.sent_maps.get(&node).filter(|it| it.0 == epoch);
        if before.is_some() {
            Repeat::Map.count();
        }
        self.sent_maps.insert(node, (epoch, now, before.map_or(0, |it| it.2.saturating_add(1))));
    }

    /// Whether all initial groups have created their slots, which each does when it adopts its first shard map.
    pub(super) fn are_initial_slots_created(&self, map: &ShardMap) -> bool {
        let mut first = map.groups.iter().filter(|info| info.born == FIRST_EPOCH);
        first.all(|info| self.group_progress.get(&info.id).is_some_and(|at| at.epoch > 0))
    }

    /// Whether every group has reported that its slots and members match `map`.
    pub(super) fn all_groups_match_map(&self, map: &ShardMap) -> bool {
        map.groups.iter().all(|info| {
            self.group_progress.get(&info.id).is_some_and(|at| {
                at.has_finished_epoch(map.epoch) && at.members_epoch >= info.members_epoch
            })
        })
    }

    /// Returns the groups that report having the members which `map` assigns them. The shard master's own group is
    /// always included, because it sends no reports and changes its members quickly.
    pub(super) fn groups_matching_map(&self, map: &ShardMap) -> BTreeSet<GroupId> {
        let groups = map.groups.iter().filter(|info| {
            let progress = self.group_progress.get(&info.id);
            progress.is_some_and(|at| at.members_epoch >= info.members_epoch)
        });
        groups.map(|info| info.id).chain([META]).collect()
    }

    /// Whether this node leads group 0, and so keeps sending the newest map to every other node.
    pub(super) fn is_shard_map_distributor(&self) -> bool {
        self.term.is_some()
    }

    pub(super) fn map_epoch_acked_by(&self, node: NodeId) -> Option<u64> {
        self.acked_map_epoch_by_node.get(&node).copied()
    }

    /// Forgets which map `node` has, because it may have missed one.
    pub(super) fn forget_node_epoch(&mut self, node: NodeId) {
        self.sent_maps.remove(&node);
        self.acked_map_epoch_by_node.remove(&node);
    }

    pub(super) fn record_map_ack(&mut self, node: NodeId, epoch: u64) {
        if self.term.is_some() {
            self.acked_map_epoch_by_node.insert(node, epoch);
        }
    }
}

/// Builds the supervisor's view of the shard master, which this node leads. `groups_matching_map` is the result
/// of [`MasterLeader::groups_matching_map`] for the newest map.
pub(super) fn build_supervisor_view<'a>(
    host: &Host,
    master: &'a Master,
    groups_matching_map: &'a BTreeSet<GroupId>,
) -> MasterView<'a> {
    MasterView { master, leader: host.core.config.node, groups_matching_map }
}

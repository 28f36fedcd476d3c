//! What the leader of group 0 keeps in memory: open requests, the groups' progress, and which nodes have the map.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use sunstar_base::backoff::Backoff;
use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Micros, NodeId, Term, Time};
use sunstar_placement::{FIRST_EPOCH, META, Master, Planner, Seat, ShardMap, Supervisor};

use super::inventories::Reconciler;
use crate::admin::Asker;
use crate::host::Host;
use crate::messages::master::{GroupProgress, PlacementOperation};
use crate::peers::Peers;
use crate::state::clients::proposed::Proposed;

/// The pauses before the map is resent to a node that has not confirmed it.
const RESENDS: Backoff = Backoff::from_millis(200, 1_600);

/// How long, and how many, manual changes of groups are remembered with their authors.
const ATTRIBUTION_TIME: Micros = Micros::from_secs(3_600);
const ATTRIBUTIONS_MAX: usize = 1_024;

/// What the core with group 0's replica keeps in memory for leading it. None of it is durable.
#[derive(Debug, Default)]
pub(super) struct Leader {
    /// The requests that were proposed here and are not applied yet.
    pub(super) proposed: Proposed<Request>,
    /// Each group's progress, as its leader last reported it. Forgotten with the leadership of
    /// group 0.
    pub(super) progress: BTreeMap<GroupId, GroupProgress>,
    /// The epoch of the last map sent to each node, when, and how often it was resent. Forgotten with
    /// the leadership of group 0, and when the node comes up or its link was lost.
    told: VecMap<NodeId, (u64, Time, u32)>,
    /// The epoch of the map that each node has confirmed. Forgotten like `told`.
    known: VecMap<NodeId, u64>,
    /// When the map is resent to the nodes that have not confirmed it.
    pub(super) tell_at: Option<Time>,
    /// The term in which this replica leads group 0, if it does.
    pub(super) leads: Option<Term>,
    /// The term in which this replica proposed the shard master's first map.
    pub(super) founded_in: Option<Term>,
    /// The reconciliation in flight, or the last one. Forgotten with the leadership.
    pub(super) reconciler: Option<Reconciler>,
    /// When to take the reconciliation further.
    pub(super) reconcile_at: Option<Time>,
    /// The load that nodes have reported. Forgotten with the leadership.
    pub(super) planner: Planner,
    /// The states that nodes have reported. Forgotten with the leadership.
    pub(super) supervisor: Supervisor,
    /// The idle groups that seem to lack a majority, and since when. Forgotten with the leadership.
    pub(super) suspects: BTreeMap<GroupId, Time>,
    /// When the idle groups are next reviewed; `None` while all is well.
    pub(super) idle_review_at: Option<Time>,
    /// Who has asked to change a group by hand, and when; oldest first. Forgotten with the leadership.
    authors: VecDeque<(GroupId, String, Time)>,
}

/// A request in group 0's log.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) asker: Asker,
    pub(super) operation: PlacementOperation,
}

/// A request that has yet to be admitted.
#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) request: Request,
    pub(super) author: Option<String>,
    pub(super) is_forced: bool,
    /// When the request came.
    pub(super) at: Time,
    /// The supervisor wants newer reports from the nodes before it decides the request.
    pub(super) awaits_reports: bool,
}

impl Leader {
    /// Takes note of the term in which this replica leads, if it does. Returns whether it has just
    /// begun to lead.
    pub(super) fn observe(&mut self, leads: Option<Term>) -> bool {
        if self.leads == leads {
            return false;
        }
        self.progress.clear();
        self.told.clear();
        self.known.clear();
        self.authors.clear();
        (self.planner, self.supervisor) = Default::default();
        (self.reconciler, self.reconcile_at) = (None, None);
        (self.suspects, self.idle_review_at) = Default::default();
        self.leads = leads;
        leads.is_some()
    }

    /// Remembers or withdraws the author of a manual change of `group`
    /// (`MasterRequest::Attribute`).
    pub(super) fn attribute(
        &mut self,
        now: Time,
        group: GroupId,
        author: String,
        is_withdrawn: bool,
    ) {
        if !is_withdrawn {
            self.authors.push_back((group, author, now));
        } else if let Some(at) = self.authors.iter().rposition(|it| it.0 == group && it.1 == author)
        {
            self.authors.remove(at);
        }
        if self.authors.len() > ATTRIBUTIONS_MAX {
            self.authors.pop_front();
        }
    }

    /// Who has last asked to change this group by hand.
    pub(super) fn author_of(&self, now: Time, group: GroupId) -> Option<&str> {
        let (_, author, at) = self.authors.iter().rfind(|it| it.0.base() == group.base())?;
        (now < *at + ATTRIBUTION_TIME).then_some(author)
    }

    /// The nodes that are to be sent the map of `epoch` now. Sets the timer while any node lacks it.
    pub(super) fn nodes_to_tell(&mut self, now: Time, epoch: u64, peers: &Peers) -> Vec<NodeId> {
        let mut nodes = if self.tells_maps() { peers.nodes() } else { Vec::new() };
        nodes.retain(|node| self.known.get(node).is_none_or(|known| *known < epoch));
        if !nodes.is_empty() {
            self.tell_at = Some(now + RESENDS.first);
        }
        let due = |&(told, at, repeats): &(u64, Time, u32)| {
            told < epoch || at + RESENDS.after(repeats) <= now
        };
        nodes.retain(|node| self.told.get(node).is_none_or(due));
        nodes
    }

    /// Notes that the map of `epoch` was sent to a node.
    pub(super) fn note_told(&mut self, node: NodeId, epoch: u64, now: Time) {
        let before = self.told.get(&node).filter(|it| it.0 == epoch);
        self.told.insert(node, (epoch, now, before.map_or(0, |it| it.2.saturating_add(1))));
    }

    /// Whether every group of the first start has reported that it began its first epoch.
    pub(super) fn all_slots_created(&self, map: &ShardMap) -> bool {
        let mut first = map.groups.iter().filter(|info| info.born == FIRST_EPOCH);
        first.all(|info| self.progress.get(&info.id).is_some_and(|at| at.epoch > 0))
    }

    /// Whether every group has said that its slots and replicas are where `map` has them.
    pub(super) fn is_followed(&self, map: &ShardMap) -> bool {
        map.groups.iter().all(|info| {
            self.progress
                .get(&info.id)
                .is_some_and(|at| at.rests_in(map.epoch) && at.members_epoch >= info.members_epoch)
        })
    }

    /// The groups that have the members which `map` names. Group 0 reports no progress: it is small, and soon has them.
    pub(super) fn settled(&self, map: &ShardMap) -> BTreeSet<GroupId> {
        let groups = map.groups.iter().filter(|info| {
            self.progress.get(&info.id).is_some_and(|at| at.members_epoch >= info.members_epoch)
        });
        groups.map(|info| info.id).chain([META]).collect()
    }

    /// Whether this node leads group 0, and so keeps sending the newest map to every other node.
    pub(super) fn tells_maps(&self) -> bool {
        self.leads.is_some()
    }

    /// The epoch of the map that a node said to have.
    pub(super) fn map_of(&self, node: NodeId) -> Option<u64> {
        self.known.get(&node).copied()
    }

    /// Forgets which map `node` has, because it may have missed one.
    pub(super) fn forget_told(&mut self, node: NodeId) {
        self.told.remove(&node);
        self.known.remove(&node);
    }

    /// Records that `node` has confirmed the map of `epoch`.
    pub(super) fn map_known(&mut self, node: NodeId, epoch: u64) {
        if self.leads.is_some() {
            self.known.insert(node, epoch);
        }
    }
}

/// What the supervisor needs to know of the shard master, whose leader is the replica at `i`.
/// `settled`: the result of [`Leader::settled`] for the newest map.
pub(super) fn seat_of<'a>(
    host: &Host,
    i: usize,
    master: &'a Master,
    settled: &'a BTreeSet<GroupId>,
) -> Seat<'a> {
    let version = host.replicas[i].machine.version();
    Seat { master, version, own: host.core.config.node, settled }
}

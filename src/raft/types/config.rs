//! A group's membership configuration, and a replica's settings.

use sunstar_base::{GroupId, Incarnation, Micros, NodeId, is_majority};

/// The members of a group: the voters, and during a joint change the outgoing voters too.
///
/// Each list is sorted and has no duplicates. A change is first *staged*, while new voters catch up
/// (`voters_next`), and then *joint* (`outgoing`). It is both at once only while a member is being replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configuration {
    /// The voters (of the new configuration, during a change).
    pub voters: Vec<NodeId>,
    /// The voters of the old configuration during a change; empty otherwise.
    pub outgoing: Vec<NodeId>,
    /// The members that receive the log but count in no quorum. While `voters_next` is set, this also lists the
    /// voters that the change will demote to learners.
    pub learners: Vec<NodeId>,
    /// The future voters, while a change waits for them to catch up; otherwise empty. Each is already a member.
    pub voters_next: Vec<NodeId>,
    /// The valid incarnation (disk identity) of each member that has one recorded. The host must drop responses
    /// from any other incarnation.
    pub incarnations: Vec<(NodeId, Incarnation)>,
}

/// The settings of one replica.
#[expect(clippy::struct_excessive_bools, reason = "each is a setting of its own")]
#[derive(Clone, Debug)]
pub struct RaftConfig {
    /// The ID of the Raft group, for messages and diagnostics.
    pub group: GroupId,
    /// This replica's node; never 0.
    pub node: NodeId,
    /// This node's incarnation (disk identity); `None` if the host does not track incarnations.
    pub incarnation: Option<Incarnation>,
    /// The seed of election timeouts. It must vary by node and group, or replicas campaign simultaneously. It may be
    /// the same at every start. [`Raft::with_life`](super::super::Raft::with_life) does not use it.
    pub seed: u64,
    /// The base election timeout. A follower campaigns after a random 1 to 2 times this without leader contact.
    pub election_timeout: Micros,
    /// The time between a leader's heartbeats.
    pub heartbeat_interval: Micros,
    /// The node that should lead. It campaigns soon after starting, and first when a leader is known to be lost. The other
    /// nodes' election timers run one timeout longer, unless it is known to be down or is the leader that timed out.
    pub preferred_leader: Option<NodeId>,
    /// Whether the host reports liveness with `Input::PeerUp` and `Input::PeerDown`. If so, an idle group sends no
    /// messages, and followers keep a silent leader whose node is up.
    pub shared_detector: bool,
    /// Enables lease reads, which rely on bounded clock drift. With `None`, a quorum confirms every read.
    pub lease: Option<Lease>,
    /// Whether a pre-vote precedes each election (thesis, section 9.6).
    pub pre_vote: bool,
    /// Whether a leader steps down after an election timeout without responses from a quorum (thesis, section 6.2).
    pub check_quorum: bool,
    /// The maximum number of appends in flight to one follower.
    pub in_flight_messages_max: usize,
    /// The maximum bytes of appends in flight to one follower.
    pub in_flight_bytes_max: usize,
    /// The maximum bytes of entries in one append. A larger entry is sent alone.
    pub message_bytes_max: usize,
    /// The maximum number of entries in one append.
    pub message_entries_max: usize,
    /// The limit on a leader's uncommitted payload bytes, beyond which proposals are rejected.
    pub uncommitted_bytes_max: usize,
    /// Whether acknowledgements go to all members, so that followers compute the commit index themselves. They then
    /// learn of a commit one message delay earlier, at the cost of more messages.
    pub counts_everywhere: bool,
    /// Whether the leader promotes future voters automatically once they have caught up.
    pub promote_learners: bool,
    /// A learner has caught up when it lacks no more entries than this.
    pub promotion_lag_max: u64,
    /// The maximum bytes of entries (`Entry::cost`) handed to the host to apply, and not yet reported as applied. A
    /// larger entry is handed over alone. This bounds the time that the host spends applying one batch.
    pub apply_bytes_max: usize,
    /// The maximum number of submitted proposals that await an outcome. Further ones are rejected.
    pub waiters_max: usize,
}

/// The bound on clock drift that lease reads assume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The percentage by which a voter's clock may run faster than the leader's. A lease lasts for the election
    /// timeout less this percentage, so 100 disables leases. [`Raft::with_lease_length`](super::super::Raft::with_lease_length)
    /// makes it shorter.
    pub drift_percent: u64,
}

impl RaftConfig {
    /// Returns default settings, which suit nodes in one data centre.
    pub fn new(group: GroupId, node: NodeId) -> Self {
        Self {
            group,
            node,
            incarnation: None,
            seed: node.0 << 32 | u64::from(group.0),
            election_timeout: Micros::from_millis(1_000),
            heartbeat_interval: Micros::from_millis(100),
            preferred_leader: None,
            shared_detector: false,
            lease: None,
            pre_vote: true,
            check_quorum: true,
            in_flight_messages_max: 256,
            in_flight_bytes_max: 16 << 20,
            message_bytes_max: 256 << 10,
            message_entries_max: 4_096,
            uncommitted_bytes_max: 64 << 20,
            counts_everywhere: false,
            promote_learners: true,
            promotion_lag_max: 128,
            apply_bytes_max: 1 << 20,
            waiters_max: 64 << 10,
        }
    }
}

impl Configuration {
    /// Creates a configuration from voters in any order.
    pub fn new(voters: impl IntoIterator<Item = NodeId>) -> Self {
        let mut voters: Vec<NodeId> = voters.into_iter().collect();
        voters.sort_unstable();
        voters.dedup();
        Self { voters, ..Self::default() }
    }

    /// Whether `node` is a voter; during joint consensus, in either the old or the new configuration.
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.is_incoming(node) || self.outgoing.binary_search(&node).is_ok()
    }

    /// Whether `node` receives the log.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.is_voter(node) || self.learners.binary_search(&node).is_ok()
    }

    /// Whether `node` is a voter; during joint consensus, in the new configuration.
    pub fn is_incoming(&self, node: NodeId) -> bool {
        self.voters.binary_search(&node).is_ok()
    }

    /// Returns the incarnation (disk identity) recorded for `node`, if any.
    pub fn incarnation_of(&self, node: NodeId) -> Option<Incarnation> {
        let at = self.incarnations.binary_search_by_key(&node, |known| known.0).ok()?;
        Some(self.incarnations[at].1)
    }

    /// Fills in members' missing incarnations from `other`, and drops the incarnations of non-members.
    #[must_use]
    pub(crate) fn with_incarnations_of(mut self, other: &Self) -> Self {
        let known = |node| self.incarnation_of(node).or_else(|| other.incarnation_of(node));
        self.incarnations = self.members().filter_map(|node| Some((node, known(node)?))).collect();
        self
    }

    /// Whether this is a joint configuration, with both old and new voters.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether the voters that satisfy `counts` are a majority, of both halves in a joint configuration.
    pub fn is_quorum(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        is_majority(&self.voters, &counts)
            && (!self.is_joint() || is_majority(&self.outgoing, &counts))
    }

    /// Whether a membership change is waiting for its future voters to catch up.
    pub fn is_staged(&self) -> bool {
        !self.voters_next.is_empty()
    }

    /// Returns all voters and learners in ascending order, without duplicates.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        sorted_union([&self.voters, &self.outgoing, &self.learners])
    }

    pub(crate) fn other_members(&self, node: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        self.members().filter(move |&member| member != node)
    }

    pub(crate) fn other_voters(&self, node: NodeId) -> impl Iterator<Item = NodeId> + '_ {
        sorted_union([&self.voters, &self.outgoing, &[]]).filter(move |&voter| voter != node)
    }
}

/// Iterates over the union of sorted lists in ascending order. Relies on node IDs being nonzero.
fn sorted_union(lists: [&[NodeId]; 3]) -> impl Iterator<Item = NodeId> + '_ {
    let first_after = move |last: NodeId| {
        lists.iter().filter_map(|list| list.iter().find(|&&node| node > last)).min().copied()
    };
    std::iter::successors(first_after(NodeId(0)), move |&last| first_after(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_the_union_each_once() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Vec<_>>();
        let (voters, outgoing, learners) = (nodes(&[2, 3, 5]), nodes(&[1, 2, 3]), nodes(&[1, 9]));
        let joint = Configuration { voters, outgoing, learners, ..Configuration::default() };
        assert_eq!(joint.members().collect::<Vec<_>>(), nodes(&[1, 2, 3, 5, 9]));
        assert_eq!(joint.other_members(NodeId(3)).collect::<Vec<_>>(), nodes(&[1, 2, 5, 9]));
        assert_eq!(joint.other_voters(NodeId(9)).collect::<Vec<_>>(), nodes(&[1, 2, 3, 5]));
        assert!(joint.is_voter(NodeId(1)) && joint.is_voter(NodeId(5)));
        assert!(!joint.is_voter(NodeId(9)) && joint.is_joint());
    }
}

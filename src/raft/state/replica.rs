//! A replica's state, and its accessors.

use sunstar_base::{Index, Micros, NodeId, Term, Time, WallTime};

use super::{
    Leader, Liveness, Log, Membership, NonMemberContacts, ProposalForwarding, Recovery,
    RequestIdSource, Role, VotePromise, Waiters,
};
use crate::types::{Entry, HardState, Message, MessageBody, Output, RaftConfig, RoleKind};

/// One replica of one Raft group. See the crate's documentation for how to drive it.
#[derive(Debug)]
pub struct Raft {
    pub(crate) config: RaftConfig,
    /// The seeded generator of election timeouts and request IDs.
    pub(crate) random: fastrand::Rng,
    /// The current term and vote. Every change is passed to the host to persist. The term never decreases.
    pub(crate) hard_state: HardState,
    pub(crate) log: Log,
    /// The configurations in the log, updated whenever entries are appended or truncated.
    pub(crate) membership: Membership,
    /// The current role, with the state that only this role needs.
    pub(crate) role: Role,
    /// The failure detector's latest report on each node.
    pub(crate) node_liveness: Liveness,
    /// This replica's promise not to help elect a new leader while the last leader's lease may be valid.
    pub(crate) vote_promise: VotePromise,
    /// With leases, how long this replica's promises last, and the shortest promise that it relies on as leader.
    /// `lease_length <= config.election_timeout`, which is how long a restarted replica withholds its vote.
    pub(crate) lease_length: Micros,
    /// The non-members that recently sent a message, and so may be sent a response.
    pub(crate) non_member_contacts: NonMemberContacts,
    /// The progress of recovery from possible data loss. While this is set, the replica is a follower that does not
    /// vote. Cleared by `advance_recovery` or `force_configuration`.
    pub(crate) recovery: Option<Recovery>,
    /// Keeps request IDs distinct across restarts; `None` if the host supplied a random number for that purpose.
    pub(crate) request_id_source: Option<RequestIdSource>,
    /// The ID of the last read forwarded to a leader. It survives role changes, so that a late response never
    /// matches a new request.
    pub(crate) last_forwarded_read_id: u64,
    /// How long a read waits for the fastest quorum before the leader asks all followers; `None` to ask all at once.
    pub(crate) fast_quorum_timeout: Option<Micros>,
    /// The locally submitted proposals that a leader has appended, and whose outcome is pending.
    pub(crate) waiters: Waiters,
    /// The proposals forwarded to a leader and not yet answered, and the IDs of proposals forwarded by peers.
    pub(crate) forwarding: ProposalForwarding,
    /// Whether the host has forbidden this replica to campaign (`bar`).
    pub(crate) campaign_barred: bool,
    /// The index that the host's state machine has reached, if the host reports it separately (`note_state`).
    pub(crate) state_machine_index: Option<Index>,
}

impl Raft {
    /// Returns a copy whose generator starts again from `seed`, for a search of states. Two copies must never both run.
    #[doc(hidden)]
    #[must_use]
    pub fn fork(&self, seed: u64) -> Self {
        Self {
            config: self.config.clone(),
            random: fastrand::Rng::with_seed(seed),
            log: self.log.clone(),
            membership: self.membership.clone(),
            role: self.role.clone(),
            node_liveness: self.node_liveness.clone(),
            vote_promise: self.vote_promise.clone(),
            non_member_contacts: self.non_member_contacts.clone(),
            recovery: self.recovery.clone(),
            request_id_source: self.request_id_source.clone(),
            waiters: self.waiters.clone(),
            forwarding: self.forwarding.clone(),
            ..*self
        }
    }

    /// Forbids this replica to campaign, or allows it again. A barred replica still votes, acknowledges and applies
    /// entries; if it leads, the host should transfer leadership. Its acknowledgements do not count while it is a
    /// learner or a configuration is uncommitted, so it is not promoted and no membership change relies on it.
    ///
    /// A barred replica still denies its vote to a less up-to-date log. If that blocks elections, use [`Raft::stand_in`].
    pub fn bar(&mut self, barred: bool) {
        self.campaign_barred = barred;
    }

    /// Whether the leader must not count this replica in quorums: it is in doubt, or is barred from campaigning
    /// as a non-voter or during a membership change, which could otherwise leave no electable voter.
    pub(crate) fn responds_provisionally(&self) -> bool {
        let is_non_voter = || !self.configuration().is_voter(self.config.node);
        let changes = || self.configuration_index() > self.commit_index();
        self.is_in_doubt() || self.campaign_barred && (is_non_voter() || changes())
    }

    /// Returns the entries after `after` up to `upto`, or `None` unless all of them are in memory.
    ///
    /// # Panics
    /// If the log does not reach `upto`.
    pub fn entries_between(
        &self,
        after: Index,
        upto: Index,
    ) -> Option<impl Iterator<Item = &Entry>> {
        let last = self.log.last_index();
        assert!(upto <= last, "entries up to {upto}, of {last}");
        let entries = self.log.entries_after(after).take_while(move |entry| entry.index <= upto);
        (after >= self.log.base_index()).then_some(entries)
    }

    /// Returns this replica's settings.
    pub fn config(&self) -> &RaftConfig {
        &self.config
    }

    /// Changes [`RaftConfig::preferred_leader`].
    pub fn set_preferred_leader(&mut self, node: Option<NodeId>) {
        self.config.preferred_leader = node;
    }

    /// Returns this replica's current role.
    pub fn role(&self) -> RoleKind {
        self.role.kind()
    }

    /// Returns the current term, which may not be durable yet.
    pub fn term(&self) -> Term {
        self.hard_state.term
    }

    /// Returns the current term and vote, which may not be durable yet.
    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    /// Returns the leader of the current term, if known.
    pub fn leader(&self) -> Option<NodeId> {
        match &self.role {
            Role::Follower(follower) => follower.leader,
            Role::PreCandidate(_) | Role::Candidate(_) => None,
            Role::Leader(_) => Some(self.config.node),
        }
    }

    /// Returns the index of the last entry known to be committed.
    pub fn commit_index(&self) -> Index {
        self.log.commit_index()
    }

    /// Returns the index of the last log entry, which may not be durable yet.
    #[inline]
    pub fn last_index(&self) -> Index {
        self.log.last_index()
    }

    /// Returns the timestamp of the last log entry, which may not be durable yet.
    #[inline]
    pub fn last_timestamp(&self) -> WallTime {
        self.log.last_timestamp()
    }

    /// Returns the index of the first entry in memory. All earlier entries are applied.
    pub fn first_index(&self) -> Index {
        self.log.first_index_in_memory()
    }

    /// The entry at `index`, if it is in memory.
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.log.entry(index)
    }

    /// Returns the approximate size in bytes of the entries in memory.
    pub fn entries_bytes(&self) -> usize {
        self.log.memory_bytes()
    }

    /// Returns the term at `index`, if that entry is in memory or directly precedes the first entry in memory.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    /// Whether `node` may be sent a message: it is a member, or has recently sent one.
    pub(crate) fn may_send_to(&self, now: Time, node: NodeId) -> bool {
        self.membership.current().is_member(node)
            || self.non_member_contacts.is_recent(now, node, &self.config)
    }

    pub(crate) fn build_message(&self, to: NodeId, body: MessageBody) -> Message {
        Message { from: self.config.node, to, term: self.hard_state.term, body }
    }

    /// Sends a message that need not wait for the disk. It still waits if `output` has a new term or vote to persist.
    pub(crate) fn send(&self, to: NodeId, body: MessageBody, output: &mut Output) {
        assert!(!body.needs_durability(), "{body:?} must wait for the disk");
        let message = self.build_message(to, body);
        if output.hard_state.is_some() {
            output.messages_after_durable.push(message);
        } else {
            output.messages.push(message);
        }
    }

    /// Borrows the leader state mutably, together with a `LeaderMessageBuilder`. Returns `None` unless this replica leads.
    pub(crate) fn as_leader(&mut self) -> Option<(&mut Leader, LeaderMessageBuilder<'_>)> {
        let Role::Leader(leader) = &mut self.role else { return None };
        let term = self.hard_state.term;
        Some((leader, LeaderMessageBuilder { config: &self.config, log: &self.log, term }))
    }
}

/// The read-only state that a leader needs to build messages, borrowed separately from each follower's `Progress`.
pub(crate) struct LeaderMessageBuilder<'a> {
    pub(crate) config: &'a RaftConfig,
    pub(crate) log: &'a Log,
    pub(crate) term: Term,
}

pub(crate) const NEVER: Time = Time(u64::MAX);

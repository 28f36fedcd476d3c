//! A replica's roles, the state of each, and the way back to follower. `election` has the other transitions.

use sunstar_base::{Index, Micros, NodeId, Term, Time};

use super::counting::Copies;
use super::lease::Hold;
use super::planted::Bug;
use super::progress::Progress;
use super::read_index::{ForwardedReads, ReadRounds};
use super::transfer::Transfer;
use super::witnesses::Witnesses;
use super::{HardState, Output, Raft, RoleKind};

/// A replica's role in its current term. What a role knows ends with it.
#[derive(Debug)]
pub(super) enum Role {
    Follower(Follower),
    PreCandidate(Candidacy),
    Candidate(Candidacy),
    Leader(Leader),
}

/// Follows a leader, or waits for one.
#[derive(Debug)]
pub(super) struct Follower {
    /// Who leads in this term, once it made itself heard.
    pub(super) leader: Option<NodeId>,
    /// When the leader was last heard; meaningless without one. For a whole election timeout from
    /// then on nobody else gets this replica's vote.
    pub(super) heard_at: Time,
    /// The life the leader was in when it was heard; `None` where the detector did not know it.
    pub(super) leader_life: Option<u64>,
    /// The leader lives, but was asked whether it still leads and has not been heard since.
    pub(super) doubts: bool,
    /// When all were last asked who leads.
    pub(super) searched_at: Option<Time>,
    /// When to stand for election unless something happens first. While the leader is known to be
    /// alive it may lie in the past (`Raft::is_content`).
    pub(super) election_at: Time,
    /// How far an append of this leader has shown the log to equal the leader's.
    pub(super) proven_index: Index,
    /// The highest commit index in this leader's heartbeats. The leader holds this replica's acknowledgement of it.
    pub(super) credited_index: Index,
    /// Reads that wait for the leader's answer.
    pub(super) reads: ForwardedReads,
    /// Who has what of the leader's log; nothing where the leader alone counts.
    pub(super) copies: Copies,
}

/// Stands for election, or asks whether it should.
#[derive(Debug)]
pub(super) struct Candidacy {
    /// Who has answered, and how: one vote each, the first counts.
    pub(super) votes: Vec<(NodeId, bool)>,
    /// When to give up and begin again.
    pub(super) election_at: Time,
    /// The leader asked for it: voters need not wait until they miss it.
    pub(super) transfer: bool,
}

/// Leads the group.
#[derive(Debug)]
pub(super) struct Leader {
    /// Nothing to do and nothing to be said: no heartbeats, no deadline. Set at a tick only;
    /// whatever happens ends it (`Raft::wake`).
    pub(super) quiet: bool,
    /// How much longer than an election timeout a quorum may be silent. Set by `Raft::allow_silence`.
    pub(super) grace: Micros,
    /// Every other member, by node id.
    pub(super) peers: Vec<Progress>,
    /// This replica's own log is durable up to here, counting only what was appended in this term;
    /// `durable_index <= last_index`. Advanced by `Input::Appended` with this term. Older entries
    /// need no count: they commit with the first of this term, which comes after them on disk.
    pub(super) durable_index: Index,
    /// A successor being prepared; proposals are refused meanwhile.
    pub(super) transfer: Option<Transfer>,
    /// Until when reads need not be confirmed.
    pub(super) lease: Hold,
    /// Reads that wait for a quorum to confirm the leadership.
    pub(super) reads: ReadRounds,
    /// Whom their rounds go to.
    pub(super) witnesses: Witnesses,
}

impl Follower {
    /// Without a leader, and due to stand: whoever makes one says when.
    pub(super) fn new(now: Time) -> Self {
        Self {
            leader: None,
            heard_at: now,
            leader_life: None,
            doubts: false,
            searched_at: None,
            proven_index: Index::ZERO,
            credited_index: Index::ZERO,
            election_at: now,
            reads: ForwardedReads::default(),
            copies: Copies::default(),
        }
    }
}

impl Role {
    pub(super) fn kind(&self) -> RoleKind {
        match self {
            Self::Follower(_) => RoleKind::Follower,
            Self::PreCandidate(_) => RoleKind::PreCandidate,
            Self::Candidate(_) => RoleKind::Candidate,
            Self::Leader(_) => RoleKind::Leader,
        }
    }
}

impl Leader {
    pub(super) fn peer(&self, node: NodeId) -> Option<&Progress> {
        self.peers.iter().find(|peer| peer.node == node)
    }

    pub(super) fn peer_mut(&mut self, node: NodeId) -> Option<&mut Progress> {
        self.peers.iter_mut().find(|peer| peer.node == node)
    }
}

impl Raft {
    /// After a start: whoever ought to lead does not wait for long.
    pub(super) fn wait_for_leader(&mut self, now: Time) {
        let preferred = self.config.preferred_leader == Some(self.config.node);
        let soon = preferred.then_some(self.config.heartbeat_interval);
        let election_at = now + soon.unwrap_or_else(|| self.random_election_timeout());
        self.role = Role::Follower(Follower { election_at, ..Follower::new(now) });
    }

    /// Becomes a follower in a later term.
    pub(super) fn adopt_term(
        &mut self,
        now: Time,
        term: Term,
        leader: Option<NodeId>,
        output: &mut Output,
    ) {
        // Adopting the current term again would free its vote.
        assert!(term > self.hard_state.term, "adopts term {term} in {}", self.hard_state.term);
        self.leave_role(now, output);
        self.hard_state = HardState { term, vote: None };
        if !self.config.has(Bug::TermNotStored) {
            output.hard_state = Some(self.hard_state);
        }
        self.enter_follower(now, leader);
    }

    /// Becomes a follower in the current term.
    pub(super) fn become_follower(
        &mut self,
        now: Time,
        leader: Option<NodeId>,
        output: &mut Output,
    ) {
        self.leave_role(now, output);
        self.enter_follower(now, leader);
    }

    /// A follower without a leader keeps the election it already waits for: were it put off by
    /// every candidate's term, one that cannot win could keep all others from standing.
    fn enter_follower(&mut self, now: Time, leader: Option<NodeId>) {
        assert_ne!(leader, Some(self.config.node), "follows itself");
        let election_at = match &self.role {
            Role::Follower(follower) if leader.is_none() => follower.election_at,
            _ => now + self.election_timeout_after(leader),
        };
        let leader_life = leader.and_then(|leader| self.liveness.life(leader));
        let follower = Follower::new(now);
        self.role = Role::Follower(Follower { leader, leader_life, election_at, ..follower });
    }

    /// Ends what depends on the role. Everything that waits gets its answer now, in this term.
    pub(super) fn leave_role(&mut self, now: Time, output: &mut Output) {
        match &mut self.role {
            Role::Follower(follower) => follower.reads.fail_all(output),
            Role::PreCandidate(_) | Role::Candidate(_) => {}
            Role::Leader(_) => {
                self.fail_read_rounds(output);
                self.waiters_lose_their_leader(now, output);
            }
        }
    }
}

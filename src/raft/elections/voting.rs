//! Campaigning and voting.
//!
//! ```text
//!  Follower ──timeout──▶ PreCandidate ──pre-vote won──▶ Candidate ───vote won────▶ Leader
//!      ▲                      │                             │
//!      └── leader, term ──────┴─────────────────────────────┘
//! ```
//!
//! - A pre-vote changes no state, so a partitioned replica rejoins without raising the term (thesis, section 9.6).
//! - A voter ignores vote requests for an election timeout after its leader's last message (section 4.2.3). This
//!   needs check-quorum, which ensures that a leader without a quorum steps down.
//! - A replica that may have lost data neither campaigns nor votes (`data_loss`).
//! - Vote requests and responses are sent only once term, vote and log are durable. A candidate sends its own vote
//!   to itself in the same way, so that vote also counts only once durable.
//!
//! Source: Raft, sections 5.2 and 5.4.1.

use sunstar_base::{Bytes, Micros, NodeId, Term, Time};

use crate::state::{
    CandidateState, EntryId, Leader, Progress, Raft, Role, VoteResult, is_restart_counter_vote,
    quorum,
};
use crate::types::{Entry, EntryKind, HardState, Message, MessageBody, Output, RoleKind};

impl Raft {
    /// Starts an election, or a pre-vote if enabled, provided that this replica may campaign.
    pub(crate) fn campaign(&mut self, now: Time, output: &mut Output) {
        self.campaign_if_eligible(self.may_campaign(), now, output);
    }

    /// Campaigns once despite [`Raft::bar`]. Call this after a long time without a leader: if this replica has the most
    /// up-to-date reachable log, no other can win. Once elected, it should replicate its log and transfer leadership.
    ///
    /// Does nothing if the leader is known to be alive, or this replica may not campaign for another reason.
    pub fn stand_in(&mut self, now: Time, output: &mut Output) {
        if self.role() == RoleKind::Follower && !self.leader_is_alive() {
            self.campaign_if_eligible(self.is_electable(), now, output);
        }
    }

    fn campaign_if_eligible(&mut self, may_campaign: bool, now: Time, output: &mut Output) {
        match self.role {
            Role::Leader(_) => return,
            _ if may_campaign => {
                if let Some(until) = self.vote_withheld_until(now) {
                    return self.postpone_election(until);
                }
            }
            Role::Follower(_) => return,
            // A candidate that is no longer eligible abandons its campaign.
            _ => return self.become_follower(now, None, output),
        }
        if self.config.pre_vote {
            self.become_pre_candidate(now, output);
        } else {
            self.become_candidate(now, false, output);
        }
    }

    /// Delays the election until a leader's lease has expired. Until then this replica may not vote even for itself.
    fn postpone_election(&mut self, until: Time) {
        let at = until + self.staggered_campaign_delay();
        match &mut self.role {
            Role::Follower(follower) => follower.election_at = at,
            Role::PreCandidate(candidacy) | Role::Candidate(candidacy) => {
                candidacy.election_at = at;
            }
            Role::Leader(_) => {}
        }
    }

    /// Starts the election of a leadership transfer. It skips the pre-vote, which would fail while the leader is alive.
    pub(crate) fn handle_timeout_now(&mut self, now: Time, from: NodeId, output: &mut Output) {
        if self.leader() == Some(from) && self.may_campaign() {
            self.become_candidate(now, true, output);
        }
    }

    fn become_pre_candidate(&mut self, now: Time, output: &mut Output) {
        self.leave_role(now, output);
        let own_id = self.config.node;
        let election_at = now + self.random_election_timeout();
        let candidacy =
            CandidateState { votes: vec![(own_id, true)], election_at, is_transfer: false };
        self.role = Role::PreCandidate(candidacy);
        if quorum::tally_votes(self.membership.current(), &[(own_id, true)]) == VoteResult::Won {
            self.become_candidate(now, false, output);
        } else {
            self.request_votes(output);
        }
    }

    fn become_candidate(&mut self, now: Time, is_transfer: bool, output: &mut Output) {
        assert_eq!(self.doubt(), None, "stands although it may have voted in the next term");
        self.leave_role(now, output);
        let own_id = self.config.node;
        self.hard_state = HardState { term: self.hard_state.term.next(), vote: Some(own_id) };
        output.hard_state = Some(self.hard_state);
        let election_at = now + self.random_election_timeout();
        self.role = Role::Candidate(CandidateState { votes: Vec::new(), election_at, is_transfer });
        let vote = self.build_message(own_id, MessageBody::VoteResponse { granted: true });
        output.messages_after_durable.push(vote);
        self.request_votes(output);
    }

    fn request_votes(&self, output: &mut Output) {
        for voter in self.membership.current().other_voters(self.config.node) {
            self.request_vote(voter, output);
        }
    }

    /// Resends a vote request that a connection reset may have lost.
    pub(crate) fn resend_vote_request(&self, peer: NodeId, output: &mut Output) {
        let (Role::PreCandidate(candidacy) | Role::Candidate(candidacy)) = &self.role else {
            return;
        };
        if !candidacy.has_voted(peer) && self.membership.current().is_voter(peer) {
            self.request_vote(peer, output);
        }
    }

    fn request_vote(&self, to: NodeId, output: &mut Output) {
        let (last_index, last_term) = (self.log.last_index(), self.log.last_term());
        assert!(last_term <= self.term(), "claims an entry of {last_term} in {}", self.term());
        match &self.role {
            Role::PreCandidate(_) => output.messages.push(Message {
                from: self.config.node,
                to,
                term: self.hard_state.term.next(),
                body: MessageBody::PreVote { last_index, last_term },
            }),
            Role::Candidate(candidacy) => {
                let transfer = candidacy.is_transfer;
                let body = MessageBody::Vote { last_index, last_term, transfer };
                // Rule: the new term is durable first. Otherwise a restarted candidate could reuse it, and lead it twice.
                output.messages_after_durable.push(self.build_message(to, body));
            }
            Role::Follower(_) | Role::Leader(_) => unreachable!("only candidates ask"),
        }
    }

    /// Whether `message` is a higher-term vote request that must be ignored because a leader is alive.
    pub(crate) fn ignores_vote_request(&self, now: Time, message: &Message) -> bool {
        if self.must_withhold_vote(now, message) {
            return true;
        }
        if !message.body.challenges_leader() || !self.config.check_quorum {
            return false;
        }
        match &self.role {
            Role::Follower(follower) => {
                let is_recent = now < follower.last_contact + self.config.election_timeout;
                let has_leader = follower.leader.is_some_and(|it| !self.is_reported_down(it));
                has_leader && (is_recent || self.leader_is_alive())
            }
            Role::PreCandidate(_) | Role::Candidate(_) => false,
            Role::Leader(_) => true,
        }
    }

    /// Reacts to an ignored vote request: a leader sends a heartbeat, and a follower may check on its leader.
    pub(crate) fn on_ignored_request(&mut self, now: Time, from: NodeId, output: &mut Output) {
        self.announce_leadership(now, from, output);
        self.suspect_leader_if_silent(now, output);
    }

    pub(crate) fn handle_pre_vote(
        &mut self,
        now: Time,
        from: NodeId,
        term: Term,
        last: EntryId,
        output: &mut Output,
    ) {
        let free = term > self.hard_state.term || self.may_vote_for(from);
        let covered = self.log.is_no_newer_than(last.index, last.term);
        let granted = free && self.may_vote() && covered;
        if !covered {
            self.repeat_pre_vote(now, from, output);
        }
        let mut response = self.build_message(from, MessageBody::PreVoteResponse { granted });
        if granted {
            response.term = term;
        }
        output.messages_after_durable.push(response);
    }

    /// Asks `voter` again, whose own pre-vote has shown a shorter log. It may have ignored the first request because it gave
    /// up its leader later, and then both would wait for an election timeout. Those that granted this pre-vote may be
    /// waiting for `voter` too, so they ask in turn, or they would split the vote.
    fn repeat_pre_vote(&mut self, now: Time, voter: NodeId, output: &mut Output) {
        let Role::PreCandidate(candidacy) = &self.role else { return };
        if candidacy.has_voted(voter) {
            return;
        }
        let rivals = candidacy.votes.iter().filter(|it| it.1 && self.campaigns_after(it.0));
        let delay = Micros(self.config.heartbeat_interval.0 * rivals.count() as u64);
        if delay.0 == 0 {
            self.resend_vote_request(voter, output);
        } else if let Role::PreCandidate(candidacy) = &mut self.role {
            candidacy.election_at = candidacy.election_at.min(now + delay);
        }
    }

    pub(crate) fn handle_vote(
        &mut self,
        now: Time,
        from: NodeId,
        last: EntryId,
        output: &mut Output,
    ) {
        // Rule: the candidate's log is at least as up-to-date as the voter's (Raft, section 5.4.1). Otherwise a leader
        // could lack committed entries, and overwrite them.
        let covered = self.log.is_no_newer_than(last.index, last.term);
        let granted = self.may_vote() && self.may_vote_for(from) && covered;
        if granted && self.hard_state.vote.is_none() {
            self.hard_state.vote = Some(from);
            output.hard_state = Some(self.hard_state);
        }
        if granted {
            assert!(self.hard_state.vote == Some(from), "grants {from} a second vote");
            let election_at = now + self.random_election_timeout();
            match &mut self.role {
                Role::Follower(follower) => follower.election_at = election_at,
                Role::PreCandidate(candidacy) => candidacy.election_at = election_at,
                Role::Candidate(_) | Role::Leader(_) => {
                    unreachable!("has given its vote to itself")
                }
            }
        }
        let response = self.build_message(from, MessageBody::VoteResponse { granted });
        // Rule: a vote is durable before it is sent. Otherwise the voter could crash and vote again in this term.
        output.messages_after_durable.push(response);
    }

    /// Rule: a replica that may have lost data does not vote. It could vote twice, or for a log that lacks a commit.
    fn may_vote(&self) -> bool {
        !self.is_in_doubt()
    }

    /// Whether this term's vote is available to `candidate`. No new vote is cast once the term has a known leader.
    /// Rule: a replica votes for one candidate per term. Otherwise two candidates could each win a majority.
    fn may_vote_for(&self, candidate: NodeId) -> bool {
        let is_theirs = |vote| vote == candidate && !is_restart_counter_vote(vote);
        self.hard_state.vote.map_or(self.leader().is_none(), is_theirs)
    }

    /// Counts a pre-vote response. A grant must carry the next term, but may answer an earlier pre-vote for that term.
    pub(crate) fn handle_pre_vote_response(
        &mut self,
        now: Time,
        from: NodeId,
        term: Term,
        granted: bool,
        output: &mut Output,
    ) {
        let current = self.hard_state.term;
        let expected = if granted { current.next() } else { current };
        let is_non_voter = !self.membership.current().is_voter(from);
        let Role::PreCandidate(candidacy) = &mut self.role else { return };
        if is_non_voter || term != expected {
            return;
        }
        candidacy.record_vote(from, granted);
        match quorum::tally_votes(self.membership.current(), &candidacy.votes) {
            VoteResult::Won => self.become_candidate(now, false, output),
            VoteResult::Lost => self.become_follower(now, None, output),
            VoteResult::Pending => {}
        }
    }

    pub(crate) fn handle_vote_response(
        &mut self,
        now: Time,
        from: NodeId,
        granted: bool,
        output: &mut Output,
    ) {
        let is_non_voter = !self.membership.current().is_voter(from);
        let Role::Candidate(candidacy) = &mut self.role else { return };
        if is_non_voter {
            return;
        }
        candidacy.record_vote(from, granted);
        match quorum::tally_votes(self.membership.current(), &candidacy.votes) {
            VoteResult::Won => self.become_leader(now, output),
            VoteResult::Lost => self.become_follower(now, None, output),
            VoteResult::Pending => {}
        }
    }

    /// Becomes leader and appends a no-op. Committing the no-op commits the entries of earlier terms (Raft, section
    /// 5.4.2), and brings the leader's commit index up to date for reads (section 8).
    fn become_leader(&mut self, now: Time, output: &mut Output) {
        assert_eq!(self.role(), RoleKind::Candidate, "leads without an election");
        assert_eq!(self.hard_state.vote, Some(self.config.node), "leads without its own vote");
        let last_index = self.log.last_index();
        let members = self.membership.current();
        let peer = |node| {
            let incarnation = members.incarnation_of(node);
            Progress::new(node, last_index, now).with_incarnation(incarnation)
        };
        let peers = self.replication_targets().into_iter().map(peer).collect();
        self.role = Role::Leader(Leader { peers, ..Leader::default() });
        let (term, index) = (self.hard_state.term, last_index.next());
        let timestamp = self.log.next_timestamp(self.log.last_timestamp());
        let noop = Entry { term, index, timestamp, kind: EntryKind::Noop, payload: Bytes::new() };
        self.append_as_leader(noop, output);
        self.send_appends_to_all(now, output);
    }
}

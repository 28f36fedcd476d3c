//! The entry point: dispatches each input and each message to its handler.

use std::cmp::Ordering;

use sunstar_base::{Micros, NodeId, Term, Time};

use super::replication::{AppendAck, AppendRejection, HeartbeatAck};
use super::state::{EntryId, Leader, Raft, Role, is_restart_counter_vote};
use super::types::{Forwarded, HardState, Input, Message, MessageBody as Body, Output};

impl Raft {
    /// Processes one input, and appends the resulting work to `output`.
    ///
    /// # Panics
    /// If the host breaks the contract in the crate's documentation. No message causes a panic, whatever it holds.
    pub fn step(&mut self, now: Time, input: Input, output: &mut Output) {
        let (before, commit_before) = (self.hard_state, self.log.commit_index());
        match input {
            Input::Tick => self.tick(now, output),
            Input::Message(message) => self.receive(now, message, output),
            Input::Appended { term, index } => self.handle_persisted(now, term, index, output),
            Input::Applied { index } => self.handle_applied(index, output),
            Input::Compacted { snapshot, keep_from } => {
                self.compact_log_after_snapshot(snapshot, keep_from);
            }
            Input::Evicted { keep_from, stored_from } => {
                self.handle_evicted(keep_from, stored_from);
            }
            Input::EntriesRead { to, from, entries } => {
                self.handle_entries_read(now, to, from, entries, output);
            }
            Input::SnapshotInstalled { from, snapshot } => {
                self.handle_snapshot_installed(now, from, snapshot, output);
            }
            Input::SnapshotRefused { from } => self.handle_snapshot_refused(from, output),
            Input::SnapshotFailed { to } => self.handle_snapshot_failed(now, to),
            Input::Campaign => self.campaign(now, output),
            Input::PeerReset { peer } => self.handle_peer_reset(now, peer, output),
            Input::PeerUp { peer, incarnation } => {
                self.handle_peer_up(now, peer, incarnation, output);
            }
            Input::PeerDown { peer } => self.handle_peer_down(now, peer, output),
        }
        if self.is_in_doubt() {
            self.advance_recovery(now, output);
        }
        // Rule: the term never decreases, and a vote is final in its term. Otherwise a term could have two leaders.
        let HardState { term, vote } = self.hard_state;
        assert!(term >= before.term, "the term fell from {} to {term}", before.term);
        if term == before.term && before.vote.is_some() && vote != before.vote {
            let counts_restart = vote.is_some_and(is_restart_counter_vote);
            assert!(counts_restart, "{before:?} changed its vote to {vote:?}");
        }
        // Rule: the commit index never decreases. Otherwise an applied entry could be overwritten.
        assert!(self.log.commit_index() >= commit_before, "the commit fell below {commit_before}");
        if let Some(stored) = output.hard_state {
            assert_eq!(stored, self.hard_state, "the hard state to store is out of date");
        }
    }

    /// Applies the term rules to a message, then dispatches it. Source: Raft, figure 2, "Rules for servers", and
    /// etcd's `Step` for pre-vote and check-quorum.
    fn receive(&mut self, now: Time, message: Message, output: &mut Output) {
        if let Body::Survey { request } = message.body
            && message.from == self.config.node
        {
            return self.handle_hard_state_synced(request, output);
        }
        if !self.is_message_admissible(&message) {
            return;
        }
        if let Some(id_source) = &mut self.request_id_source {
            id_source.mix_message_into_seed(now, &message);
        }
        self.record_non_member_contact(now, message.from);
        self.wake(now);
        if self.shows_leader_resigned(&message) {
            self.handle_leader_loss(now, output);
        }
        // Rule: a higher term makes this replica a follower, and a stale message has no effect on its log or vote.
        // Otherwise a deposed leader could overwrite or commit entries.
        match message.term.cmp(&self.hard_state.term) {
            Ordering::Less if message.body.is_valid_in_any_term() => {}
            Ordering::Less => return self.reject_stale_term(now, &message, output),
            Ordering::Greater => {
                if self.ignores_vote_request(now, &message) {
                    return self.on_ignored_request(now, message.from, output);
                }
                if message.body.advances_term() {
                    let leader = message.body.is_from_leader().then_some(message.from);
                    self.adopt_term(now, message.term, leader, output);
                }
            }
            Ordering::Equal if self.must_withhold_vote(now, &message) => return,
            Ordering::Equal => {}
        }
        self.dispatch(now, message, output);
    }

    fn dispatch(&mut self, now: Time, message: Message, output: &mut Output) {
        let Message { from, term, body, .. } = message;
        match body {
            Body::PreVote { last_index, last_term } => {
                let last = EntryId { index: last_index, term: last_term };
                self.handle_pre_vote(now, from, term, last, output);
            }
            Body::PreVoteResponse { granted } => {
                self.handle_pre_vote_response(now, from, term, granted, output);
            }
            Body::Vote { last_index, last_term, .. } => {
                self.handle_vote(now, from, EntryId { index: last_index, term: last_term }, output);
            }
            Body::VoteResponse { granted } => self.handle_vote_response(now, from, granted, output),
            Body::Append { previous_index, previous_term, commit_index, entries } => {
                let previous = EntryId { index: previous_index, term: previous_term };
                self.handle_append(now, from, previous, commit_index, entries, output);
            }
            Body::AppendResponse { match_index, provisional, partial } => {
                let ack = AppendAck { match_index, provisional, is_config_unapplied: partial };
                self.handle_append_response(now, from, ack, output);
            }
            Body::AppendReject { rejected_index, hint_index, hint_term, provisional } => {
                let rejection =
                    AppendRejection { rejected_index, hint_index, hint_term, provisional };
                self.handle_append_reject(now, from, rejection, output);
            }
            Body::Heartbeat { commit_index, round } => {
                self.handle_heartbeat(now, from, commit_index, round, output);
            }
            Body::HeartbeatResponse { round, commit_index, promised, clock, provisional } => {
                let ack = HeartbeatAck {
                    round,
                    commit_index,
                    lease_duration: promised,
                    follower_time: clock,
                    provisional,
                };
                self.handle_heartbeat_response(now, from, ack, output);
            }
            Body::ReadIndex { request } => self.handle_read_index(now, from, request, output),
            Body::ReadIndexResponse { request, index } => {
                self.handle_read_index_response(from, request, index, output);
            }
            Body::TimeoutNow => self.handle_timeout_now(now, from, output),
            Body::Propose { request, kind, payload } => {
                let forwarded = Forwarded { from, request_id: request, kind, payload };
                self.handle_propose(term, forwarded, output);
            }
            Body::ProposeResponse { request, result } => {
                self.handle_propose_response(now, from, request, result, output);
            }
            Body::WhoLeads => self.announce_leadership(now, from, output),
            Body::Survey { request } => self.answer_recovery_query(from, request, output),
            Body::SurveyResponse { request, standing } => {
                self.handle_recovery_response(now, from, term, request, standing, output);
            }
        }
    }

    /// Whether a message is addressed to this replica, and has a plausible sender and term.
    ///
    /// Non-members are admitted, because the local configuration may be out of date. Quorum counting excludes them.
    fn is_message_admissible(&self, message: &Message) -> bool {
        let own_vote = matches!(message.body, Body::VoteResponse { .. });
        let node = self.config.node;
        message.to == node && (message.from != node || own_vote) && message.term <= TERM_MAX
    }

    /// Responds to a stale request with the current term, so that a formerly partitioned leader or candidate steps
    /// down. Without this, a group with pre-vote can stay leaderless for ever (etcd#8501).
    fn reject_stale_term(&mut self, now: Time, message: &Message, output: &mut Output) {
        let body = match message.body {
            Body::WhoLeads => return self.announce_leadership(now, message.from, output),
            Body::PreVote { .. } => Body::PreVoteResponse { granted: false },
            Body::Vote { .. } => Body::VoteResponse { granted: false },
            Body::Append { .. } | Body::Heartbeat { .. } => {
                let commit_index = self.log.commit_index();
                Body::HeartbeatResponse {
                    round: 0,
                    commit_index,
                    promised: Micros(0),
                    clock: now,
                    provisional: self.responds_provisionally(),
                }
            }
            Body::ReadIndex { request } => Body::ReadIndexResponse { request, index: None },
            _ => return,
        };
        output.messages_after_durable.push(self.build_message(message.from, body));
    }

    /// Remembers the sender of a message if it is not a group member, so that it may be sent a response.
    fn record_non_member_contact(&mut self, now: Time, from: NodeId) {
        if from != self.config.node && !self.membership.current().is_member(from) {
            self.non_member_contacts.record(now, from);
        }
    }

    /// Retries or fails the requests that may have been lost when the connection to `peer` was reset.
    pub(crate) fn handle_peer_reset(&mut self, now: Time, peer: NodeId, output: &mut Output) {
        self.forwarding.abandon_requests_to(peer, output);
        self.retry_recovery_after_reset(peer, output);
        match &mut self.role {
            Role::Follower(follower) if follower.leader == Some(peer) => {
                follower.forwarded_reads.fail_all(output);
            }
            Role::Follower(_) => {}
            Role::PreCandidate(_) | Role::Candidate(_) => self.resend_vote_request(peer, output),
            Role::Leader(_) => self.reset_progress(now, peer, output),
        }
    }

    /// Asserts the invariants that hold between steps.
    ///
    /// # Panics
    /// If an invariant is violated, which is a bug.
    pub fn check_invariants(&self) {
        self.log.check_invariants();
        let (term, last_term) = (self.hard_state.term, self.log.last_term());
        assert!(term >= last_term, "term {term}, but an entry of {last_term}");
        let vote = self.hard_state.vote;
        let is_follower = matches!(self.role, Role::Follower(_));
        assert!(is_follower || !self.is_in_doubt(), "{:?} in doubt", self.role.kind());
        match &self.role {
            Role::Follower(follower) => {
                assert_ne!(follower.leader, Some(self.config.node), "follows itself");
            }
            Role::PreCandidate(_) => {}
            Role::Candidate(_) => assert_eq!(vote, Some(self.config.node), "votes for itself"),
            Role::Leader(leader) => self.check_leader_invariants(leader),
        }
    }

    fn check_leader_invariants(&self, leader: &Leader) {
        let last = self.log.last_index();
        assert!(leader.durable_index <= last, "durable {}, last {last}", leader.durable_index);
        let targets = self.replication_targets();
        assert!(leader.peers.iter().map(|peer| peer.node).eq(targets), "a progress per member");
        for peer in &leader.peers {
            peer.check_invariants(last);
        }
    }
}

/// The highest term accepted in a message, so that a corrupt term cannot make later elections overflow.
const TERM_MAX: Term = Term(u64::MAX >> 1);

#[cfg(test)]
mod tests;

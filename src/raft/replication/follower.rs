//! The follower's side of replication: handling appends and heartbeats.
//!
//! Source: Raft, section 5.3 and figure 2, "`AppendEntries` RPC".

use sunstar_base::{Index, NodeId, Term, Time};

use crate::state::{EntryId, Follower, Raft, Role, output_for_persisting};
use crate::types::{Configuration, Entry, EntryKind, MessageBody, Output};

impl Raft {
    pub(crate) fn handle_append(
        &mut self,
        now: Time,
        from: NodeId,
        previous: EntryId,
        commit_index: Index,
        entries: Vec<Entry>,
        output: &mut Output,
    ) {
        if !self.are_entries_well_formed(previous, &entries) {
            return;
        }
        if !self.accept_leader(now, from, output) {
            return;
        }
        let committed = self.log.commit_index();
        if previous.index < committed {
            // Committed entries always match the leader's. Their terms may be compacted here, and a rejection would
            // make the leader retry for ever (scylla#9552).
            return self.send_append_ack(from, committed, output);
        }
        // Rule: the entry before the new ones must match. Otherwise two logs could share an entry but differ before it,
        // which violates Log Matching.
        if !self.log.matches(previous.index, previous.term) {
            if (Index(1)..=self.follower_state().heartbeat_commit_index).contains(&previous.index) {
                self.handle_lost_entries(now);
            }
            return self.reject_append(from, previous.index, previous.term, output);
        }
        let proven_index = previous.index.plus(entries.len() as u64);
        let proven_term = entries.last().map_or(previous.term, |entry| entry.term);
        if !self.append_new_entries(entries, output) {
            return;
        }
        assert!(self.log.matches(proven_index, proven_term), "logs differ at {proven_index}");
        let follower = self.follower_state();
        follower.last_index_matching_leader = follower.last_index_matching_leader.max(proven_index);
        let (term, last_term) = (self.hard_state.term, self.log.last_term());
        assert!(last_term <= term, "stores an entry of term {last_term} in {term}");
        // Rule: a follower commits and acknowledges only the prefix that this append proves to match. Later entries
        // may be a deposed leader's, and applying them would make replicas diverge (scylla#9965).
        self.commit_to(commit_index.min(proven_index), output);
        self.commit_from_peer_acks(output);
        self.send_append_ack(from, proven_index, output);
    }

    pub(crate) fn handle_heartbeat(
        &mut self,
        now: Time,
        from: NodeId,
        commit_index: Index,
        round: u64,
        output: &mut Output,
    ) {
        if !self.accept_leader(now, from, output) {
            return;
        }
        if commit_index > self.log.last_index() {
            self.handle_lost_entries(now);
        }
        let follower = self.follower_state();
        follower.heartbeat_commit_index = follower.heartbeat_commit_index.max(commit_index);
        // A heartbeat commits only entries that this replica has acknowledged. But a rolled-back disk may hold an earlier
        // leader's entries at those indexes, unless an append has proven a match or the log ends in the current term.
        let is_proven = commit_index <= follower.last_index_matching_leader
            || self.log.last_term() == self.hard_state.term;
        if is_proven && commit_index <= self.log.last_index() && !self.is_in_doubt() {
            self.commit_to(commit_index, output);
        }
        let commit_index = self.log.commit_index();
        let promised = self.vote_promise_duration();
        let provisional = self.responds_provisionally();
        let clock = now;
        let body =
            MessageBody::HeartbeatResponse { round, commit_index, promised, clock, provisional };
        self.send(from, body, output);
        self.report_config_applied(output);
    }

    /// Accepts `from` as this term's leader and resets the election timer. Returns false if the term has another leader.
    fn accept_leader(&mut self, now: Time, from: NodeId, output: &mut Output) -> bool {
        let election_at = now + self.follower_election_timeout(Some(from));
        let run_id = self.node_liveness.run_id(from);
        self.waiters.extend_deadline(now + self.proposal_timeout());
        match &mut self.role {
            Role::Follower(follower) if follower.leader == Some(from) => {
                follower.last_contact = now;
                follower.election_at = election_at;
                follower.leader_run_id = follower.leader_run_id.or(run_id);
                follower.is_leader_unconfirmed = false;
            }
            Role::Follower(follower) if follower.leader.is_some() => return false,
            Role::Leader(_) => return false,
            _ => self.become_follower(now, Some(from), output),
        }
        if run_id.is_none() && self.is_reported_down(from) {
            self.follower_state().election_at = now + self.patience_with_lost_leader();
        }
        self.renew_vote_promise(now, from);
        true
    }

    /// Returns the follower state. Call this only after `accept_leader` has succeeded.
    fn follower_state(&mut self) -> &mut Follower {
        let Role::Follower(follower) = &mut self.role else {
            unreachable!("it follows the sender")
        };
        follower
    }

    /// Appends the entries that the log lacks. Returns false, changing nothing, if timestamps would decrease.
    ///
    /// Rule: the log is truncated only at a conflicting term. Otherwise a delayed append could delete acknowledged entries.
    fn append_new_entries(&mut self, entries: Vec<Entry>, output: &mut Output) -> bool {
        let new_from = entries.iter().position(|entry| !self.log.matches(entry.index, entry.term));
        let Some(new_from) = new_from else { return true };
        let stamp_before = self.log.timestamp_at(entries[new_from].index.previous());
        if stamp_before.is_some_and(|before| entries[new_from].timestamp < before) {
            return false;
        }
        // Rule: a leader never truncates its log. Otherwise one index and term could identify two different entries.
        assert!(matches!(self.role, Role::Follower(_)), "a {:?} truncates its log", self.role());
        self.log.truncate_from(entries[new_from].index);
        // Rule: a truncated configuration is rolled back. Otherwise this replica would count the wrong voters.
        self.membership.truncate_from(entries[new_from].index);
        let kept = self.configuration_index();
        assert!(kept <= self.log.last_index(), "keeps the truncated configuration {kept}");
        for entry in entries.into_iter().skip(new_from) {
            output_for_persisting(&entry, output);
            self.membership.append(&entry);
            self.log.append(entry);
        }
        true
    }

    pub(crate) fn send_append_ack(&self, to: NodeId, match_index: Index, output: &mut Output) {
        let last = self.log.last_index();
        assert!(match_index <= last, "acknowledges {match_index}, but the log ends at {last}");
        let response = self.build_message(to, self.append_response(match_index));
        // Rule: entries are durable before they are acknowledged. Otherwise a crash could lose a committed entry.
        output.messages_after_durable.push(response);
        self.broadcast_ack(to, match_index, output);
    }

    pub(crate) fn append_response(&self, match_index: Index) -> MessageBody {
        let (provisional, partial) = (self.responds_provisionally(), !self.has_applied_config());
        MessageBody::AppendResponse { match_index, provisional, partial }
    }

    /// Rejects an append, with a hint: the last local entry at or before `rejected_index` whose term is at most `term`.
    fn reject_append(&self, to: NodeId, rejected_index: Index, term: Term, output: &mut Output) {
        let hint_index = rejected_index.min(self.log.last_index());
        let hint_index = self.log.last_possible_match(hint_index, term);
        let hint_term = self.log.term_at(hint_index).expect("at the base or after it");
        // The leader retries from the hinted entry. If its term were above `term`, every retry would be rejected too.
        let at_base = hint_index == self.log.base_index();
        assert!(hint_term <= term || at_base, "hints at term {hint_term}, asked for {term}");
        let provisional = self.is_in_doubt();
        let body = MessageBody::AppendReject { rejected_index, hint_index, hint_term, provisional };
        output.messages_after_durable.push(self.build_message(to, body));
    }

    /// Whether a correct leader of this term could have sent `entries`. Malformed input must not reach the log's
    /// assertions.
    fn are_entries_well_formed(&self, previous: EntryId, entries: &[Entry]) -> bool {
        let EntryId { mut index, mut term } = previous;
        let mut timestamp = None;
        for entry in entries {
            let is_next = index.0.checked_add(1) == Some(entry.index.0)
                && entry.term >= term
                && timestamp.is_none_or(|earlier| entry.timestamp >= earlier)
                && (entry.kind != EntryKind::Configuration
                    || Configuration::decode(&entry.payload).is_ok());
            if !is_next {
                return false;
            }
            (index, term, timestamp) = (entry.index, entry.term, Some(entry.timestamp));
        }
        term <= self.hard_state.term
    }
}

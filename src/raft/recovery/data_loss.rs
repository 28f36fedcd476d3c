//! Recovery of a replica that is *in doubt*: its disk may have lost votes or acknowledged entries.
//!
//! Raft assumes that persistent state survives. A replica that lost an acknowledged entry may help elect a leader without
//! it, and one that lost a vote may vote twice. So if a log or snapshot is damaged, or the disk is blank, the host sets
//! `Stored::doubt`. The replica still accepts entries, so that the leader repairs it, but neither campaigns nor votes. Its
//! responses are *provisional*: they do not count for commitment, reads, leases, check-quorum, transfer or promotion.
//!
//! ```text
//!   in doubt ──Survey──▶ every other voter, and the leader
//!            ◀─SurveyResponse── the term, whether that term is reliable, and a leader's last entry
//!            ◀─entries── until the log has that entry ──▶ recovered
//! ```
//!
//! # Why recovery is safe
//! *Votes.* A candidate persists its term before it requests votes. So a *survey* of all voters, each certain of
//! its own term, finds a term at least as high as that of any lost vote. This replica adopts the highest term and
//! records a vote for itself, so it never votes again in that term or an earlier one. (A candidate outside this
//! replica's configuration cannot win. Under an earlier configuration, a majority rejects it for lacking the next
//! change. Creating a later configuration raised the terms of surveyed voters.)
//!
//! *Several voters in doubt* must not wait for each other. A voter in doubt is not a candidate, so it has either won with
//! the lost vote already, or never will. If it has won, a majority has stored that term. So this replica *excuses* such
//! voters and surveys all others again. Those must be a majority, which overlaps the winner's. This assumes that no vote
//! stays in the network while both its sender and its receiver lose their disks and are repaired.
//!
//! *Entries.* By Leader Completeness, the leader of the term found has every entry that earlier leaders may commit: it was
//! elected before the loss, or by a majority without this replica. It also has all entries that it sent itself. So its last
//! entry *at the time of the survey* covers every lost acknowledgement. Its commit index would not, because
//! acknowledgements may still be in flight. Once the local log has that entry, it has all earlier ones (Log Matching).
//!
//! *Responses* count only if they carry the current request ID, because a delayed response may predate the loss.
//!
//! *Bootstrap.* If all disks are blank, there is no leader to match. A blank replica recovers once every other
//! voter reports that it also started blank, or has no term and no entry: then no candidate ever had this replica's
//! vote. It notifies the others, because an election needs a recovered majority. This applies only to the voters of
//! the initial configuration: a replica that replays the log may be the sole voter of a later one.
//!
//! *A new incarnation.* A reformatted disk is a different server, which never counts in a quorum with its predecessor
//! (`replacement`) and has been in doubt since it started. So it need not survey every voter once a committed configuration
//! names its incarnation. In case a host reuses an incarnation for a wiped disk, the replica must still match the leader's
//! log, and be a non-voter in that configuration. A candidate under an older configuration, in which this replica voted,
//! lacks the committed one and is rejected by the replicas that have it.
//!
//! # A loss that the host did not report
//! A disk can be rolled back to an earlier copy without any sign of damage. But a heartbeat commits only entries
//! that its receiver has acknowledged. A follower that lacks one of those enters doubt by itself, and the host
//! persists that (`Raft::take_noticed_loss`). This limits the harm but does not replace `Stored::doubt`, because
//! the replica may have voted before the heartbeat arrived.
//!
//! # Cost
//! A group with too many voters in doubt has no leader, and a survey waits for a dead voter until it is removed. Both cases
//! need an operator. Bootstrap needs all voters once, unless the host knows that the group is new and sets no doubt.
//!
//! Source: "Protocol-Aware Recovery for Consensus-Based Storage" (FAST '18), whose faulty replicas
//! do not vote either; the survey is this library's own.

use std::mem::take;

use sunstar_base::{Index, NodeId, Term, Time};

use crate::state::{CatchUpTarget, NEVER, Raft, Recovery, RequestIdSource, Role, quorum};
use crate::types::{Doubt, MessageBody, Output, Standing};

impl Raft {
    /// Returns which data this replica may have lost, or `None` once it has recovered.
    pub fn doubt(&self) -> Option<Doubt> {
        self.recovery.as_ref().map(|state| state.possible_data_loss)
    }

    pub(crate) fn begin_recovery(&mut self, now: Time, doubt: Doubt) {
        let random_id = self.random.u64(1..);
        let request =
            self.request_id_source.as_ref().map_or(random_id, RequestIdSource::recovery_query_id);
        let needs_new_request_id = self.request_id_source.is_some();
        let first =
            (self.log.base_index() == Index::ZERO).then(|| self.membership.at_index(Index::ZERO));
        let initial_voters = first.map_or_default(|first| first.voters.clone());
        let fresh = Recovery::new(now, doubt, request);
        self.recovery = Some(Recovery { needs_new_request_id, initial_voters, ..fresh });
    }

    /// Starts recovery because the log lacks entries that this replica has acknowledged to the leader.
    pub(crate) fn handle_lost_entries(&mut self, now: Time) {
        if !self.is_in_doubt() {
            self.begin_recovery(now, Doubt::Votes);
            self.recovery.as_mut().expect("just begun").must_report_loss_to_host = true;
        }
    }

    /// Returns, once, a data loss that this replica detected itself: its log lacks entries that it had acknowledged.
    ///
    /// Call this with each output, and store the result as [`Stored::doubt`](super::super::Stored::doubt) after that output's
    /// writes. Otherwise a restart during the repair lets the replica vote by a log that is too short.
    #[inline]
    pub fn take_noticed_loss(&mut self) -> Option<Doubt> {
        let state = self.recovery.as_mut()?;
        take(&mut state.must_report_loss_to_host).then_some(state.possible_data_loss)
    }

    /// Whether this replica may have lost data, and so must count in no quorum.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.recovery.is_some()
    }

    /// Returns when a replica that may have lost data next queries its peers' terms (`Survey`).
    pub(crate) fn recovery_query_deadline(&self) -> Time {
        let Some(state) = &self.recovery else { return NEVER };
        // A joining replica knows no peer to send a recovery query to, until a leader contacts it.
        let knows_any = self.leader().is_some() || !self.configuration().voters.is_empty();
        if knows_any { state.retry_at } else { NEVER }
    }

    /// Sends a recovery query (`Survey`) to each peer whose response is still needed, if the retry timer has expired.
    pub(crate) fn send_recovery_queries(&mut self, now: Time, output: &mut Output) {
        let next = now + self.config.election_timeout;
        let Some(state) = self.recovery.as_mut().filter(|it| it.retry_at <= now) else { return };
        state.retry_at = next;
        self.discover_leader(now, output);
        let Some(state) = &self.recovery else { return };
        let is_pending = |voter: &NodeId| !state.needs_no_response_from(*voter);
        let voters = self.membership.current().other_voters(self.config.node);
        let pending: Vec<NodeId> = voters.filter(is_pending).collect();
        let leader =
            self.leader().filter(|leader| !self.has_catch_up_target() && !pending.contains(leader));
        for peer in pending.into_iter().chain(leader) {
            self.send_recovery_query(peer, output);
        }
    }

    /// Queries a new leader's last entry, and ends the recovery from data loss once that is safe. Runs after every step.
    pub(crate) fn advance_recovery(&mut self, now: Time, output: &mut Output) {
        self.restart_recovery_query(now);
        let (leader, term, has_target) =
            (self.leader(), self.hard_state.term, self.has_catch_up_target());
        let Some(state) = &mut self.recovery else { return };
        let needs_query = !has_target && state.last_queried_leader_term < term;
        if let Some(leader) = leader.filter(|_| needs_query) {
            state.last_queried_leader_term = term;
            self.send_recovery_query(leader, output);
        }
        if self.is_bootstrapping() {
            self.end_recovery(now, output);
            self.tell_certain(output);
            self.campaign_if_preferred(now, output);
        } else if (self.is_term_recovered() || self.is_new_incarnation())
            && let Some(matched) = self.reached_catch_up_index()
        {
            self.end_recovery(now, output);
            if let Some(leader) = self.leader() {
                self.send_append_ack(leader, matched, output);
            }
        } else {
            self.skip_voters_unsure_of_term(now);
        }
    }

    /// If recovery waits only for voters that lost their own stored term, asks for the peers' terms again without them.
    /// Earlier responses are discarded, because they may predate an election that such a voter won before it lost its
    /// disk.
    fn skip_voters_unsure_of_term(&mut self, now: Time) {
        let Some(state) = &self.recovery else { return };
        if self.has_catch_up_target()
            && !self.is_term_recovered()
            && self.have_voters_reported_terms(&state.voters_unsure_of_term)
        {
            let state = self.recovery.as_mut().expect("seen above");
            state.voters_no_longer_awaited.clone_from(&state.voters_unsure_of_term);
            state.voters_with_intact_term.clear();
            state.request_id = state.request_id.wrapping_add(1).max(UNSOLICITED_RESPONSE_ID + 1);
            (state.catch_up_target, state.retry_at) = (None, now);
        }
    }

    /// Whether all other voters, apart from `exceptions`, have reported an intact stored term, and they form a quorum.
    fn have_voters_reported_terms(&self, exceptions: &[NodeId]) -> bool {
        let Some(state) = &self.recovery else { return true };
        let intact = &state.voters_with_intact_term;
        let members = self.membership.current();
        let is_accounted_for = |voter| intact.contains(&voter) || exceptions.contains(&voter);
        members.other_voters(self.config.node).all(is_accounted_for)
            && quorum::quorum_value(members, |voter| intact.contains(&voter)) == Some(true)
    }

    /// Once a leader is known, asks the peers for their terms again, under a new ID derived from the leader's messages.
    fn restart_recovery_query(&mut self, now: Time) {
        let (Some(id_source), Some(_)) = (&self.request_id_source, self.leader()) else { return };
        if let Some(state) = self.recovery.as_mut().filter(|state| state.needs_new_request_id) {
            // Keep the list of voters with an empty disk: an initial voter that missed the first election needs it.
            let (initial_voters, blank_disk_voters) =
                (take(&mut state.initial_voters), take(&mut state.blank_disk_voters));
            let fresh = Recovery::new(now, state.possible_data_loss, id_source.recovery_query_id());
            let must_report_loss_to_host = state.must_report_loss_to_host;
            *state =
                Recovery { must_report_loss_to_host, initial_voters, blank_disk_voters, ..fresh };
        }
    }

    /// Resends a recovery query (`Survey`) that the reset of the connection to `peer` may have lost.
    pub(crate) fn retry_recovery_after_reset(&mut self, peer: NodeId, output: &mut Output) {
        if let Some(state) = &mut self.recovery {
            state.voters_queried_in_return.retain(|queried| *queried != peer);
        }
        self.resend_recovery_query(peer, output);
    }

    /// Sends a recovery query (`Survey`) to a peer whose own query shows that it has become reachable.
    fn query_peer_in_return(&mut self, peer: NodeId, output: &mut Output) {
        let is_pending = self.unheard().any(|voter| voter == peer);
        let Some(state) = &mut self.recovery else { return };
        if is_pending && !state.voters_queried_in_return.contains(&peer) {
            state.voters_queried_in_return.push(peer);
            self.send_recovery_query(peer, output);
        }
    }

    fn resend_recovery_query(&mut self, peer: NodeId, output: &mut Output) {
        let voter = self.membership.current().is_voter(peer);
        let is_pending =
            self.recovery.as_ref().is_some_and(|it| voter && !it.needs_no_response_from(peer));
        let needs_target = self.leader() == Some(peer) && !self.has_catch_up_target();
        if self.is_in_doubt() && (is_pending || needs_target) {
            self.send_recovery_query(peer, output);
        }
    }

    /// Reports this replica's term and log to a peer that may have lost data. The response waits until both are durable.
    pub(crate) fn answer_recovery_query(
        &mut self,
        from: NodeId,
        request: u64,
        output: &mut Output,
    ) {
        let is_leader = matches!(self.role, Role::Leader(_));
        if let Role::Leader(leader) = &mut self.role
            && let Some(peer) = leader.peer_mut(from)
        {
            // Mark the follower as recovering, so that even an idle group keeps sending heartbeats until it is repaired.
            peer.provisional = true;
        }
        let last = (self.log.last_term(), self.log.last_index());
        let (certain, blank) = match self.doubt() {
            None => (true, self.hard_state.term == Term(0) && last.1 == Index::ZERO),
            Some(Doubt::Entries) => (true, false),
            Some(Doubt::Votes) => (false, false),
            Some(Doubt::Blank) => (false, true),
        };
        let standing = Standing { certain, blank, last: is_leader.then_some(last) };
        let body = MessageBody::SurveyResponse { request, standing };
        output.messages_after_durable.push(self.build_message(from, body));
        self.query_peer_in_return(from, output);
    }

    /// Records a response to this replica's recovery query. `term` is the sender's, already adopted if higher.
    pub(crate) fn handle_recovery_response(
        &mut self,
        now: Time,
        from: NodeId,
        term: Term,
        request: u64,
        standing: Standing,
        output: &mut Output,
    ) {
        if request == UNSOLICITED_RESPONSE_ID {
            // A new group's voter announces that it can vote. That is no answer, but it may have missed our query: resend.
            self.resend_recovery_query(from, output);
            return self.campaign_if_preferred(now, output);
        }
        let current = self.hard_state.term;
        let state = self.recovery.as_mut().filter(|it| it.request_id == request);
        let Some(state) = state else { return };
        state.record_response(from, standing);
        if let Some((last_term, index)) = standing.last.filter(|_| term == current)
            && !state.needs_new_request_id
        {
            state.catch_up_target =
                Some(CatchUpTarget { leader_term: term, term: last_term, index });
        }
    }

    fn send_recovery_query(&mut self, to: NodeId, output: &mut Output) {
        let Some(state) = &self.recovery else { return };
        let body = MessageBody::Survey { request: state.request_id };
        match state.possible_data_loss {
            Doubt::Entries => self.send_to_leader(to, body, output),
            // Persisting the restart counter first normally makes the request ID unique. Here that counter was lost
            // along with the votes, so the write would not help: send at once.
            Doubt::Votes | Doubt::Blank => self.send(to, body, output),
        }
    }

    /// Returns whether the current term's leader has reported its last entry, which recovery must reach.
    fn has_catch_up_target(&self) -> bool {
        let target = self.recovery.as_ref().and_then(|state| state.catch_up_target);
        target.is_some_and(|target| target.leader_term == self.hard_state.term)
    }

    /// Whether this replica's term is at least as high as any in which it may have voted.
    fn is_term_recovered(&self) -> bool {
        let Some(state) = &self.recovery else { return true };
        let mut voters = self.membership.current().other_voters(self.config.node);
        voters.all(|voter| state.needs_no_response_from(voter))
            || self.have_voters_reported_terms(&state.voters_no_longer_awaited)
    }

    /// Whether a committed configuration lists this empty replica's disk as a new learner, proving that it never voted.
    fn is_new_incarnation(&self) -> bool {
        let (own_id, incarnation) = (self.config.node, self.config.incarnation);
        let members = self.membership.current();
        self.doubt() == Some(Doubt::Blank)
            && self.is_configuration_committed()
            && incarnation.is_some()
            && members.incarnation_of(own_id) == incarnation
            && !members.is_voter(own_id)
    }

    /// Returns the index up to which a replica that lost data had to catch up, once its log has it; otherwise `None`.
    fn reached_catch_up_index(&self) -> Option<Index> {
        let target = self.recovery.as_ref()?.catch_up_target?;
        let has_entry =
            target.index <= self.log.commit_index() || self.log.matches(target.index, target.term);
        (has_entry && self.has_catch_up_target()).then_some(target.index)
    }

    /// Whether all initial voters started with empty disks, so none holds a vote or acknowledgement from this replica.
    fn is_bootstrapping(&self) -> bool {
        let Some(state) = &self.recovery else { return false };
        let (own_id, members) = (self.config.node, self.membership.current());
        let is_blank = |voter: NodeId| voter == own_id || state.blank_disk_voters.contains(&voter);
        let initial = &state.initial_voters;
        // A sole initial voter has no peer to ask whether the group is new, so it checks that its own term is still 0.
        let is_new_group = initial.contains(&own_id)
            && initial.iter().copied().all(is_blank)
            && (initial.len() > 1 || self.hard_state.term == Term(0));
        state.possible_data_loss == Doubt::Blank
            && is_new_group
            && members.is_voter(own_id)
            && members.other_voters(own_id).all(is_blank)
    }

    /// Returns the voters whose responses this replica still needs to recover from data loss.
    pub fn unheard(&self) -> impl Iterator<Item = NodeId> + '_ {
        let voters = self.membership.current().other_voters(self.config.node);
        voters.filter(|voter| {
            let responded = |state: &Recovery| {
                state.needs_no_response_from(*voter) || state.blank_disk_voters.contains(voter)
            };
            self.recovery.as_ref().is_some_and(|state| !responded(state))
        })
    }

    /// Tells a new group's voters that this replica can vote, so that the preferred leader campaigns at once. Call it
    /// if the replica starts with no suspected data loss (`Stored::doubt`); otherwise Raft sends this by itself.
    pub fn tell_certain(&self, output: &mut Output) {
        for voter in self.membership.current().other_voters(self.config.node) {
            let standing = Standing { certain: true, blank: true, last: None };
            let body = MessageBody::SurveyResponse { request: UNSOLICITED_RESPONSE_ID, standing };
            output.messages_after_durable.push(self.build_message(voter, body));
        }
    }

    /// Makes the preferred leader of a new group campaign without a timeout, since there is no leader to disrupt.
    fn campaign_if_preferred(&mut self, now: Time, output: &mut Output) {
        let preferred = self.config.preferred_leader == Some(self.config.node);
        if preferred && self.hard_state.term == Term(0) {
            self.campaign(now, output);
        }
    }

    /// Ends the recovery from data loss, so that this replica votes and counts in quorums again.
    fn end_recovery(&mut self, now: Time, output: &mut Output) {
        let Some(Recovery { possible_data_loss, .. }) = self.recovery.take() else { return };
        assert!(matches!(self.role, Role::Follower(_)), "a {:?} was in doubt", self.role());
        if possible_data_loss != Doubt::Entries {
            if self.hard_state.term > Term(0) {
                // Rule: the current term's vote counts as spent. Otherwise a lost vote could be cast a second time.
                self.hard_state.vote = self.hard_state.vote.or(Some(self.config.node));
            }
            // The hard state is persisted even in term 0, to record that the disk is no longer blank.
            output.hard_state = Some(self.hard_state);
        }
        output.doubt_ended = true;
        self.extend_election_timer(now);
    }
}

/// The request ID of a `SurveyResponse` that answers no request: a new group's voter sends it to say it can vote.
const UNSOLICITED_RESPONSE_ID: u64 = 0;

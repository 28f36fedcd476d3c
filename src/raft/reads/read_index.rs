//! Linearizable reads without a log entry.
//!
//! A read may be served from any state that includes all entries committed when the read arrived. The leader knows
//! that *read index*, provided that it still leads. A *round* of heartbeats to a quorum confirms that it does.
//!
//! ```text
//!  follower ──ReadIndex──▶ leader: index := commit, round := next
//!                          ──Heartbeat(round)──▶ quorum
//!                          ◀─HeartbeatResponse(round)──
//!  follower ◀─index─────── and its own reads: confirmed
//! ```
//!
//! Reads under a lease need no round (`lease`), nor do those of a follower that completes the quorum (`vouching`).
//! A round need not go to every follower (`fast_quorum`).
//! A response confirms all rounds up to its own, because it was sent after all of them began.
//!
//! Source: thesis, section 6.4.

use sunstar_base::{Index, NodeId, Time};

use crate::state::{PendingRead, Progress, Raft, ReadOrigin, Role, quorum};
use crate::types::{MessageBody, Output, ReadError, ReadState, VOUCHED_REQUEST_BIT};

impl Raft {
    /// Starts a linearizable read: `Output::reads` will carry `context` and the index to wait for,
    /// or `Output::reads_failed` will carry it. A follower asks its leader.
    ///
    /// # Errors
    /// If no leader is known, or this leader has not committed in its term yet. Nothing was
    /// started then.
    pub fn read(&mut self, now: Time, context: u64, output: &mut Output) -> Result<(), ReadError> {
        match &self.role {
            Role::Leader(_) if self.holds_lease(now) && self.has_highest_commit_index() => {
                let index = self.log.commit_index();
                output.reads.push(ReadState { context, index });
                Ok(())
            }
            Role::Leader(_) if self.has_committed_in_term() => {
                self.begin_read_round(now, ReadOrigin::Local(context), output);
                Ok(())
            }
            Role::Leader(_) => Err(ReadError::NotReady),
            Role::Follower(_) => self.forward_read(now, context, output),
            Role::PreCandidate(_) | Role::Candidate(_) => Err(ReadError::NoLeader),
        }
    }

    pub(crate) fn has_committed_in_term(&self) -> bool {
        self.log.matches(self.log.commit_index(), self.hard_state.term)
    }

    /// Whether no other member can have a higher commit index than this leader.
    pub(super) fn has_highest_commit_index(&self) -> bool {
        self.commit_upper_bound() <= self.log.commit_index()
    }

    fn begin_read_round(&mut self, now: Time, origin: ReadOrigin, output: &mut Output) {
        // Rule: a leader serves no read before it has committed in its term. Until then its commit index may be behind
        // its predecessor's, and a read could miss an acknowledged write (Raft, section 8; etcd#7331).
        assert!(self.has_committed_in_term(), "a read before a commit in term {}", self.term());
        self.wake(now);
        self.reset_stale_read_targets(now);
        let index = self.commit_upper_bound();
        let Some((leader, sender)) = self.as_leader() else { return };
        let round = leader.reads.begin_round(now, index, origin);
        for peer in leader.peers.iter_mut().filter(|peer| leader.read_targets.includes(peer.node)) {
            sender.send_heartbeat(peer, now, round, output);
        }
        self.confirm_reads(output);
    }

    /// Resends the heartbeats that confirm pending reads, because a new configuration may need other voters.
    pub(crate) fn resend_read_round(&mut self, now: Time, output: &mut Output) {
        let Some((leader, sender)) = self.as_leader() else { return };
        if let Some(awaited_round) = leader.reads.oldest_pending_round() {
            let round = leader.reads.latest_round();
            for peer in leader.peers.iter_mut().filter(|p| p.acked_read_round < awaited_round) {
                sender.send_heartbeat(peer, now, round, output);
            }
        }
    }

    /// Completes every read whose heartbeat round a quorum has acknowledged.
    ///
    /// Rule: only responses to a read's own round or a later one count, by a number that the leader chooses.
    /// Otherwise a delayed response could let a deposed leader serve a stale read (etcd#20418).
    pub(crate) fn confirm_reads(&mut self, output: &mut Output) {
        let Role::Leader(leader) = &mut self.role else { return };
        let (own_id, current) = (self.config.node, leader.reads.latest_round());
        let reached = |round: fn(&Progress) -> u64| {
            let round_of = |node| match leader.peer(node) {
                Some(peer) => round(peer),
                None if node == own_id => current,
                None => 0,
            };
            quorum::quorum_value(self.membership.current(), round_of)
        };
        let Some(confirmed) = reached(|peer| peer.acked_read_round) else { return };
        assert!(confirmed <= current, "round {confirmed} confirmed, {current} begun");
        let lease_round = reached(|peer| peer.acked_lease_round);
        let committed = self.log.commit_index();
        let is_known = |read: &PendingRead| read.round <= confirmed && read.index <= committed;
        while let Some(read) = self.pop_read_if(is_known) {
            if lease_round.is_some_and(|lease_round| read.round <= lease_round) {
                self.renew_lease(read.begun_at);
            }
            self.choose_read_targets(read.round, read.begun_at);
            self.finish_read(&read, true, output);
        }
    }

    /// Fails all pending reads when the leader steps down. Call this before the term changes.
    pub(crate) fn fail_read_rounds(&mut self, output: &mut Output) {
        while let Some(read) = self.pop_read_if(|_| true) {
            self.finish_read(&read, false, output);
        }
    }

    fn pop_read_if(&mut self, predicate: impl Fn(&PendingRead) -> bool) -> Option<PendingRead> {
        let Role::Leader(leader) = &mut self.role else { return None };
        leader.reads.pending.pop_front_if(|read| predicate(read))
    }

    fn finish_read(&self, read: &PendingRead, confirmed: bool, output: &mut Output) {
        let index = confirmed.then_some(read.index);
        let is_committed = index.is_none_or(|index| index <= self.commit_index());
        assert!(is_committed, "reads uncommitted {}", read.index);
        match (read.origin, index) {
            (ReadOrigin::Local(context), Some(index)) => {
                output.reads.push(ReadState { context, index });
            }
            (ReadOrigin::Local(context), None) => output.reads_failed.push(context),
            (ReadOrigin::Follower(node, request), index) => {
                self.send(node, MessageBody::ReadIndexResponse { request, index }, output);
            }
        }
    }

    fn forward_read(
        &mut self,
        now: Time,
        context: u64,
        output: &mut Output,
    ) -> Result<(), ReadError> {
        let Some(leader) = self.leader().filter(|&leader| self.may_send_to(now, leader)) else {
            self.discover_leader(now, output);
            return Err(ReadError::NoLeader);
        };
        self.init_request_ids(now);
        let vouched_bit = self.vouch().map_or(0, |_| VOUCHED_REQUEST_BIT);
        let Role::Follower(follower) = &mut self.role else { return Err(ReadError::NoLeader) };
        self.last_forwarded_read_id += 1;
        let request = (self.last_forwarded_read_id & !VOUCHED_REQUEST_BIT) | vouched_bit;
        let deadline = now + self.config.election_timeout;
        follower.forwarded_reads.push(request, context, deadline);
        self.send_to_leader(leader, MessageBody::ReadIndex { request }, output);
        Ok(())
    }

    pub(crate) fn handle_read_index(
        &mut self,
        now: Time,
        from: NodeId,
        request: u64,
        output: &mut Output,
    ) {
        // Only a request of the current term gets here.
        let is_vouched = request & VOUCHED_REQUEST_BIT != 0
            && self.vouched_read_index(from, self.term()).is_some();
        if is_vouched || self.holds_lease(now) && self.has_highest_commit_index() {
            let index = Some(self.log.commit_index());
            self.send(from, MessageBody::ReadIndexResponse { request, index }, output);
        } else if matches!(self.role, Role::Leader(_)) && self.has_committed_in_term() {
            self.begin_read_round(now, ReadOrigin::Follower(from, request), output);
        } else {
            let body = MessageBody::ReadIndexResponse { request, index: None };
            return self.send(from, body, output);
        }
        self.notify_on_commit(from, self.log.commit_index(), output);
    }

    pub(crate) fn handle_read_index_response(
        &mut self,
        from: NodeId,
        request: u64,
        index: Option<Index>,
        output: &mut Output,
    ) {
        let Role::Follower(follower) = &mut self.role else { return };
        if follower.leader != Some(from) {
            return;
        }
        let Some(context) = follower.forwarded_reads.take_answered_read(request) else { return };
        match index {
            Some(index) => output.reads.push(ReadState { context, index }),
            None => output.reads_failed.push(context),
        }
    }
}

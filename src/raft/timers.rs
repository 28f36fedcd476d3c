//! A replica's timers: computing the next deadline, and handling a tick.

use sunstar_base::{Micros, NodeId, Time};

use super::state::{Leader, NEVER, Progress, Raft, Role, quorum};
use super::types::Output;

impl Raft {
    /// Returns when the next `Input::Tick` is due; `Time(u64::MAX)` if never.
    pub fn deadline(&self) -> Time {
        let waiters = self.waiters_deadline().min(self.forwarding.deadline());
        waiters.min(self.next_deadline_for_role())
    }

    /// Extends a leader's check-quorum timeout by `grace`, if the failure detector reports a quorum as up. A host
    /// whose heartbeats may queue behind large messages calls this before each tick.
    #[doc(hidden)]
    pub fn allow_silence(&mut self, grace: Micros) {
        let is_allowed = grace.0 > 0 && self.has_live_quorum();
        if let Role::Leader(leader) = &mut self.role {
            leader.check_quorum_grace = if is_allowed { grace } else { Micros(0) };
        }
    }

    fn next_deadline_for_role(&self) -> Time {
        match &self.role {
            Role::Follower(follower) => {
                let timer_runs = self.may_campaign() && !self.is_election_timer_paused();
                let election = if timer_runs { follower.election_at } else { NEVER };
                let reads = follower.forwarded_reads.deadline();
                election.min(reads.unwrap_or(NEVER)).min(self.recovery_query_deadline())
            }
            Role::PreCandidate(candidacy) | Role::Candidate(candidacy) => candidacy.election_at,
            Role::Leader(leader) if leader.quiescent => NEVER,
            Role::Leader(leader) => {
                let round = leader.reads.oldest_pending_round();
                let interval = self.config.heartbeat_interval;
                let due = leader.peers.iter().map(|peer| peer.heartbeat_due_at(interval, round));
                let transfer_deadline = leader.transfer.map_or(NEVER, |transfer| transfer.deadline);
                let due = due.chain(self.reads_late_at());
                due.fold(self.quorum_deadline(leader).min(transfer_deadline), Time::min)
            }
        }
    }

    pub(crate) fn tick(&mut self, now: Time, output: &mut Output) {
        self.expire_waiters(now, output);
        self.send_recovery_queries(now, output);
        let timer_runs = self.may_campaign() && !self.is_election_timer_paused();
        match &mut self.role {
            Role::Follower(follower) => {
                let unanswered = follower.forwarded_reads.expire(now, output);
                if timer_runs && now >= follower.election_at {
                    self.handle_election_timeout(now, output);
                } else if unanswered {
                    self.suspect_leader(now, output);
                }
            }
            Role::PreCandidate(candidacy) | Role::Candidate(candidacy) => {
                if now >= candidacy.election_at {
                    self.campaign(now, output);
                }
            }
            Role::Leader(_) => {
                if !self.has_lost_quorum(now) {
                    // Aborting a leadership transfer may resume a membership change, so the quorum is checked again below.
                    self.expire_transfer(now, output);
                }
                if self.has_lost_quorum(now) {
                    return self.become_follower(now, None, output);
                }
                if !self.maybe_quiesce(now) {
                    self.broadcast_overdue_read_round(now, output);
                    self.send_due_heartbeats(now, output);
                }
            }
        }
    }

    pub(crate) fn random_election_timeout(&mut self) -> Micros {
        self.follower_election_timeout(self.leader())
    }

    /// Draws a randomised election timeout for a follower of `leader` (Raft, sections 5.2 and 9.3).
    pub(crate) fn follower_election_timeout(&mut self, leader: Option<NodeId>) -> Micros {
        let timeout = self.config.election_timeout.0;
        let random = self.random.u64(0..timeout.max(1));
        Micros(timeout + random + self.preferred_leader_head_start(leader).0)
    }

    /// Returns what is added to a random election timeout so that the preferred leader campaigns first: one election
    /// timeout, or zero if that node is this one, is down, is not a voter, or is the current `leader`.
    fn preferred_leader_head_start(&self, leader: Option<NodeId>) -> Micros {
        let electable = |&node: &NodeId| {
            node != self.config.node
                && Some(node) != leader
                && self.membership.current().is_voter(node)
                && !self.node_liveness.is_down(node)
        };
        let preferred = self.config.preferred_leader.filter(electable);
        preferred.map_or(Micros(0), |_| self.config.election_timeout)
    }

    /// Whether this replica is a leader that has failed check-quorum and must step down.
    fn has_lost_quorum(&self, now: Time) -> bool {
        matches!(&self.role, Role::Leader(leader) if now >= self.quorum_deadline(leader))
    }

    /// Returns when the leader must step down unless more responses arrive (thesis, section 6.2).
    fn quorum_deadline(&self, leader: &Leader) -> Time {
        let config = &self.config;
        if !config.check_quorum || leader.quiescent {
            return NEVER;
        }
        let last_contact = |node| {
            if node == config.node {
                return NEVER;
            }
            leader.peer(node).map_or(Time::default(), |peer: &Progress| peer.last_contact)
        };
        quorum::quorum_value(self.membership.current(), last_contact).map_or(NEVER, |contact_at| {
            contact_at + config.election_timeout + leader.check_quorum_grace
        })
    }
}

//! When a replica wants its next tick, and what it does then.

use sunstar_base::{Micros, NodeId, Time};

use super::planted::Bug;
use super::progress::Progress;
use super::role::{Leader, Role};
use super::{Configuration, Output, Raft, RaftConfig, quorum};

impl Raft {
    /// When `Input::Tick` is wanted next; `Time(u64::MAX)` if never.
    pub fn deadline(&self) -> Time {
        let waiters = self.waiters_deadline().min(self.forwarding.deadline());
        waiters.min(self.role_deadline())
    }

    /// Leader: waits for a quorum's answers `grace` longer than an election timeout, if the failure detector finds a quorum
    /// up. A host calls it before each tick, if its heartbeats may wait behind large messages.
    #[doc(hidden)]
    pub fn allow_silence(&mut self, grace: Micros) {
        let is_allowed = grace.0 > 0 && self.has_live_quorum();
        if let Role::Leader(leader) = &mut self.role {
            leader.grace = if is_allowed { grace } else { Micros(0) };
        }
    }

    fn role_deadline(&self) -> Time {
        match &self.role {
            Role::Follower(follower) => {
                let stands = self.may_stand() && !self.is_content();
                let election = if stands { follower.election_at } else { NEVER };
                let reads = follower.reads.deadline();
                reads.map_or(election, |reads| reads.min(election)).min(self.survey_due())
            }
            Role::PreCandidate(candidacy) | Role::Candidate(candidacy) => candidacy.election_at,
            Role::Leader(leader) if leader.quiet => NEVER,
            Role::Leader(leader) => {
                let round = leader.reads.awaited_round();
                let interval = self.config.heartbeat_interval;
                let due = leader.peers.iter().map(|peer| peer.heartbeat_due(interval, round));
                let given_up = leader.transfer.map_or(NEVER, |transfer| transfer.deadline);
                let due = due.chain(self.reads_late_at());
                due.fold(self.lost_quorum_at(leader).min(given_up), Time::min)
            }
        }
    }

    pub(super) fn tick(&mut self, now: Time, output: &mut Output) {
        self.expire_waiters(now, output);
        self.survey_if_due(now, output);
        let stands = self.may_stand() && !self.is_content();
        match &mut self.role {
            Role::Follower(follower) => {
                let unanswered = follower.reads.expire(now, output);
                if stands && now >= follower.election_at {
                    self.miss_leader(now, output);
                } else if unanswered {
                    self.doubt_leader(now, output);
                }
            }
            Role::PreCandidate(candidacy) | Role::Candidate(candidacy) => {
                if now >= candidacy.election_at {
                    self.campaign(now, output);
                }
            }
            Role::Leader(_) => {
                if !self.has_lost_quorum(now) {
                    // A change of the members may go on then, and need others from there on.
                    self.expire_transfer(now, output);
                }
                if self.has_lost_quorum(now) {
                    return self.become_follower(now, None, output);
                }
                if !self.maybe_fall_silent(now) {
                    self.ask_others_if_late(now, output);
                    self.send_due_heartbeats(now, output);
                }
            }
        }
    }

    pub(super) fn random_election_timeout(&mut self) -> Micros {
        self.election_timeout_after(self.leader())
    }

    /// How long to wait before standing when `leader` falls silent. Source: Raft, section 9.3.
    pub(super) fn election_timeout_after(&mut self, leader: Option<NodeId>) -> Micros {
        let timeout = self.config.election_timeout.0;
        let random = self.random.u64(0..timeout.max(1));
        Micros(timeout + random + self.deference(leader).0)
    }

    /// Whether this is a leader that must step down: too few others were heard for too long.
    fn has_lost_quorum(&self, now: Time) -> bool {
        matches!(&self.role, Role::Leader(leader) if now >= self.lost_quorum_at(leader))
    }

    fn lost_quorum_at(&self, leader: &Leader) -> Time {
        lost_quorum_at(&self.config, self.membership.current(), leader)
    }
}

/// When a leader that hears nothing more must step down. Source: thesis, section 6.2.
fn lost_quorum_at(config: &RaftConfig, members: &Configuration, leader: &Leader) -> Time {
    let silence_matters = config.check_quorum && !config.has(Bug::SilenceKeepsTheLeader);
    if !silence_matters || leader.quiet {
        return NEVER;
    }
    let heard_at = |node| {
        if node == config.node {
            return NEVER;
        }
        leader.peer(node).map_or(Time::default(), |peer: &Progress| peer.heard_at)
    };
    quorum::reached(members, heard_at)
        .map_or(NEVER, |heard| heard + config.election_timeout + leader.grace)
}

pub(super) const NEVER: Time = Time(u64::MAX);

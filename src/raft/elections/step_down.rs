//! The transitions to the follower role.

use sunstar_base::{NodeId, Term, Time};

use crate::state::{Follower, Raft, Role};
use crate::types::{HardState, Output};

impl Raft {
    /// Becomes a follower in a later term.
    pub(crate) fn adopt_term(
        &mut self,
        now: Time,
        term: Term,
        leader: Option<NodeId>,
        output: &mut Output,
    ) {
        // Rule: only a higher term clears the vote. Otherwise this replica could vote twice in one term.
        assert!(term > self.hard_state.term, "adopts term {term} in {}", self.hard_state.term);
        self.leave_role(now, output);
        self.hard_state = HardState { term, vote: None };
        output.hard_state = Some(self.hard_state);
        self.set_follower_role(now, leader);
    }

    /// Becomes a follower in the current term.
    pub(crate) fn become_follower(
        &mut self,
        now: Time,
        leader: Option<NodeId>,
        output: &mut Output,
    ) {
        self.leave_role(now, output);
        self.set_follower_role(now, leader);
    }

    /// Sets the follower role. A follower that learns of no leader keeps its election deadline: if every higher
    /// term reset the timer, a candidate that cannot win could keep all other replicas from campaigning.
    fn set_follower_role(&mut self, now: Time, leader: Option<NodeId>) {
        assert_ne!(leader, Some(self.config.node), "follows itself");
        let election_at = match &self.role {
            Role::Follower(follower) if leader.is_none() => follower.election_at,
            _ => now + self.follower_election_timeout(leader),
        };
        let leader_run_id = leader.and_then(|leader| self.node_liveness.run_id(leader));
        let follower = Follower::new(now);
        self.role = Role::Follower(Follower { leader, leader_run_id, election_at, ..follower });
    }

    /// Fails the requests that depend on the current role. Call this before the term changes.
    pub(crate) fn leave_role(&mut self, now: Time, output: &mut Output) {
        match &mut self.role {
            Role::Follower(follower) => follower.forwarded_reads.fail_all(output),
            Role::PreCandidate(_) | Role::Candidate(_) => {}
            Role::Leader(_) => {
                self.fail_read_rounds(output);
                self.start_waiter_timeout(now, output);
            }
        }
    }
}

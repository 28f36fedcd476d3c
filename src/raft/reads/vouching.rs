//! A follower that forwards a read counts in that read's quorum.
//!
//! ```text
//!   follower ──read arrives── still in term T ──┐          ┌──▶ answered
//!   leader                                      └─▶ leads T ┘
//! ```
//!
//! A round of heartbeats proves that a quorum was still in the leader's term at some time after the read arrived, so no
//! later leader had been elected by then. The follower can *vouch* for its own term without being asked. If it and the
//! leader are a quorum, as two of three voters are, the round is not needed. No clock is involved.
//!
//! A follower counts exactly if its heartbeat response would: not as a learner, in doubt, or as another incarnation.

use sunstar_base::{Index, NodeId, Term};

use crate::state::{Raft, Role, quorum};

impl Raft {
    /// Returns this follower's term, if it and its leader are a quorum. A host that forwards whole reads to the leader
    /// calls this *after* they have arrived, and sends the term with them, for [`Raft::vouched_read_index`].
    pub fn vouch(&self) -> Option<Term> {
        let own_id = self.config.node;
        let leader = self.leader().filter(|&leader| leader != own_id)?;
        let is_named = |disk| self.configuration().counts(own_id, disk, true);
        // Rule: a replica in doubt vouches for nothing. It may have forgotten that it helped to elect a later leader.
        let counts = !self.responds_provisionally() && self.config.incarnation.is_none_or(is_named);
        (counts && self.is_quorum_with(leader)).then_some(self.term())
    }

    /// Returns the index to apply before serving the reads for which `follower` has [vouched](Raft::vouch) in `term`, or
    /// `None` if they need [`Raft::read`]. A host that tracks incarnations first checks the follower's, as for a vote.
    pub fn vouched_read_index(&self, follower: NodeId, term: Term) -> Option<Index> {
        let Role::Leader(leader) = &self.role else { return None };
        // Rule: the follower is in this leader's term. In a later one, it may have acknowledged another leader's writes.
        let follows = term == self.term() && !leader.peer(follower)?.provisional;
        let is_current = self.has_committed_in_term() && self.has_highest_commit_index();
        (follows && is_current && self.is_quorum_with(follower)).then(|| self.commit_index())
    }

    fn is_quorum_with(&self, other: NodeId) -> bool {
        let is_either = |node| node == self.config.node || node == other;
        quorum::quorum_value(self.membership.current(), is_either) == Some(true)
    }
}

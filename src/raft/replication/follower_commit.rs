//! Lets followers compute the commit index themselves.
//!
//! Normally a follower learns of a commit after three message delays: append, acknowledgement, and the leader's
//! next message. With [`RaftConfig::counts_everywhere`], every member, including the leader, broadcasts its
//! acknowledgements and counts those of the others, which takes two.
//!
//! ```text
//!   leader ──entries──▶ followers ──acknowledgements──▶ everyone
//!     └──acknowledgement, once its own disk has them──▶ followers
//! ```
//!
//! # Why a follower may count
//! The follower applies the leader's commit rule. A current-term entry that is durable on a quorum is in every
//! later leader's log, whichever replica observes that. If the local log has a current-term entry at that index, it
//! matches the leader's up to there (Log Matching). The follower's configuration is the one that the leader had
//! when its log ended at the same entry, so the leader would have reached the same result.
//!
//! # Effect on reads
//! A follower may act on a commit before the leader knows of it, so reading at the leader's commit index could be
//! stale. The read index is therefore the leader's last index, and the read waits until that commits.
//!
//! Source: Lamport, "Paxos Made Simple" (2001), section 2.3, where acceptors may tell every learner.
//!
//! [`RaftConfig::counts_everywhere`]: super::super::RaftConfig::counts_everywhere

use sunstar_base::{Index, NodeId};

use crate::state::{Follower, Raft, Role, quorum};
use crate::types::Output;

impl Raft {
    /// Enables [`RaftConfig::counts_everywhere`](super::super::RaftConfig::counts_everywhere). Call this on all members
    /// before they exchange messages, because the leader must know that followers commit by themselves.
    pub fn count_everywhere(&mut self) {
        self.config.counts_everywhere = true;
    }

    /// Returns an upper bound on every member's commit index.
    pub(crate) fn commit_upper_bound(&self) -> Index {
        if self.config.counts_everywhere { self.log.last_index() } else { self.log.commit_index() }
    }

    /// If `counts_everywhere` is set, sends the acknowledgement to every member besides `leader`, so that followers can
    /// count a majority and advance their commit index themselves.
    pub(crate) fn broadcast_ack(&self, leader: NodeId, match_index: Index, output: &mut Output) {
        if !self.config.counts_everywhere {
            return;
        }
        let others = self.membership.current().other_members(self.config.node);
        for other in others.filter(|&other| other != leader) {
            let message = self.build_message(other, self.append_response(match_index));
            if leader == self.config.node {
                // Send at once: a leader gets here only after its own write is durable. A follower must wait for its disk.
                output.messages.push(message);
            } else {
                output.messages_after_durable.push(message);
            }
        }
    }

    /// Records on a follower that `node` has persisted the leader's log up to `index`, and commits if possible.
    pub(crate) fn record_peer_ack(&mut self, node: NodeId, index: Index, output: &mut Output) {
        let Role::Follower(follower) = &mut self.role else { return };
        if !self.config.counts_everywhere {
            return;
        }
        follower.peer_acks.record(self.membership.current_index(), node, index);
        self.commit_from_peer_acks(output);
    }

    /// Advances a follower's commit index to the last local entry of this term that a quorum has acknowledged.
    pub(crate) fn commit_from_peer_acks(&mut self, output: &mut Output) {
        let Role::Follower(Follower { peer_acks, .. }) = &self.role else { return };
        let is_current = peer_acks.configuration_index == self.membership.current_index();
        if !self.config.counts_everywhere || !is_current {
            return;
        }
        let members = self.membership.current();
        let acked_index = |node| peer_acks.match_index(node);
        let Some(reached) = quorum::quorum_value(members, acked_index) else { return };
        let index = reached.min(self.log.last_index());
        if self.log.matches(index, self.hard_state.term) {
            self.commit_to(index, output);
        }
    }
}

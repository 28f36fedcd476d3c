//! Followers that count: what is committed is known everywhere at once.
//!
//! Usually acknowledgements go to the leader, and followers learn from its next message what it made of them. Who
//! waits on a follower's node for that entry to be committed waits for three messages, one after the other. Where
//! [`RaftConfig::counts_everywhere`] is set, all members are told who has what, the leader's own copy included,
//! and each counts for itself: two messages.
//!
//! ```text
//!   leader ──entries──▶ followers ──acknowledgements──▶ everyone
//!     └──acknowledgement, once its own disk has them──▶ followers
//! ```
//!
//! # Why a follower may count
//! It applies the leader's rule to what the leader sent it. An entry of this term that a quorum has made durable is
//! in the log of every later leader, whoever found out; and if this log has an entry of this term at that place, it
//! is that one, and all before it are the leader's too (log matching). The configuration in force here is one that
//! was in force on the leader when its log ended here: had it counted then, it would have come to the same.
//!
//! # What it means for reads
//! A follower may know of a commit before the leader does, and its host may have acted on it. So the leader's commit
//! index is no answer to a read: that is the end of its log when the read came, once it is committed.
//!
//! Source: Lamport, "Paxos Made Simple" (2001), section 2.3, where acceptors may tell every learner.
//!
//! [`RaftConfig::counts_everywhere`]: super::RaftConfig::counts_everywhere

use sunstar_base::{Index, NodeId};

use super::planted::Bug;
use super::role::{Follower, Role};
use super::{Output, Raft, quorum};

/// What members have of this term's log, as they told everyone.
#[derive(Debug, Default)]
pub(super) struct Copies {
    /// Where the configuration stands that was in force when they did.
    configuration: Index,
    /// The last entry that is durable on each.
    upto: Vec<(NodeId, Index)>,
}

impl Copies {
    fn note(&mut self, configuration: Index, node: NodeId, index: Index) {
        if self.configuration != configuration {
            // Another incarnation of a member has nothing of what the one before had.
            self.configuration = configuration;
            self.upto.clear();
        }
        match self.upto.iter_mut().find(|known| known.0 == node) {
            Some(known) => known.1 = known.1.max(index),
            None => self.upto.push((node, index)),
        }
    }

    fn of(&self, node: NodeId) -> Index {
        let known = self.upto.iter().find(|known| known.0 == node);
        known.map_or(Index::ZERO, |known| known.1)
    }
}

impl Raft {
    /// Sets [`RaftConfig::counts_everywhere`](super::RaftConfig::counts_everywhere) from now on: on all members
    /// before they hear of each other, since the leader must know that followers count.
    pub fn count_everywhere(&mut self) {
        self.config.counts_everywhere = true;
    }

    /// Nobody knows of a later entry that it is committed.
    pub(super) fn known_anywhere(&self) -> Index {
        if self.config.counts_everywhere { self.log.last_index() } else { self.log.commit_index() }
    }

    /// What members other than `leader` are told of this replica's log; nothing where the leader alone counts.
    pub(super) fn tell_copy(&self, leader: NodeId, match_index: Index, output: &mut Output) {
        if !self.config.counts_everywhere {
            return;
        }
        let others = self.membership.current().others(self.config.node);
        for other in others.filter(|&other| other != leader) {
            let message = self.message(other, self.acknowledgement(match_index));
            if leader == self.config.node {
                // It is durable already.
                output.messages.push(message);
            } else {
                output.messages_after_durable.push(message);
            }
        }
    }

    /// Follower only: `node` has made this term's log durable up to `index`. Commits what a quorum has.
    pub(super) fn count_copy(&mut self, node: NodeId, index: Index, output: &mut Output) {
        let Role::Follower(follower) = &mut self.role else { return };
        if !self.config.counts_everywhere {
            return;
        }
        follower.copies.note(self.membership.current_index(), node, index);
        self.count_copies(output);
    }

    /// Follower only: commits what a quorum has, as far as it is here.
    pub(super) fn count_copies(&mut self, output: &mut Output) {
        let Role::Follower(Follower { copies, .. }) = &self.role else { return };
        if !self.config.counts_everywhere || copies.configuration != self.membership.current_index()
        {
            return;
        }
        let members = self.config.keepers(self.membership.current());
        let Some(reached) = quorum::reached(&members, |node| copies.of(node)) else { return };
        let index = reached.min(self.log.last_index());
        let any_term = self.config.has(Bug::OldTermsCommitByCounting);
        if any_term || self.log.matches(index, self.hard_state.term) {
            self.commit_to(index, output);
        }
    }
}

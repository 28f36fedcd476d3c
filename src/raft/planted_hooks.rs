//! Hooks for planted (deliberate test) bugs, kept here so that each bug adds only about one line to the protocol.

use std::borrow::Cow;

use sunstar_base::{NodeId, Time};

use super::state::{Raft, VotePromise};
use super::types::{Bug, Configuration, Doubt, Message, MessageBody, RaftConfig};

impl Raft {
    /// Applies the planted bugs that affect a replica's initial state.
    pub(crate) fn plant_startup_bugs(&mut self, now: Time) {
        if self.config.has_bug(Bug::RestartedVoterVotesAtOnce) {
            self.vote_promise = VotePromise::after_restart(now, None, self.config.election_timeout);
        }
        if self.config.has_bug(Bug::BlankReplicaVotesAtOnce) && self.doubt() == Some(Doubt::Blank) {
            self.recovery = None;
        }
    }
}

impl RaftConfig {
    #[cfg(feature = "planted-bugs")]
    pub(crate) fn has_bug(&self, bug: Bug) -> bool {
        cfg!(debug_assertions) && self.planted == Some(bug)
    }

    /// Returns false, because this build does not include the deliberate bugs that tests can enable.
    #[cfg(not(feature = "planted-bugs"))]
    #[expect(clippy::unused_self, reason = "the same call with and without the feature")]
    pub(crate) const fn has_bug(&self, _: Bug) -> bool {
        false
    }

    /// Whether the receiver adopts this message's higher term. Deliberate bugs enabled by tests can change that.
    pub(crate) fn should_adopt_message_term(&self, body: &MessageBody) -> bool {
        match body {
            MessageBody::PreVote { .. } if self.has_bug(Bug::PreVoteRaisesTerms) => true,
            MessageBody::PreVoteResponse { .. }
                if self.has_bug(Bug::PreVoteRefusalTeachesNothing) =>
            {
                false
            }
            _ => body.advances_term(),
        }
    }

    /// Whether a planted bug accepts this message from an earlier term.
    pub(crate) fn accepts_stale_term(&self, message: &Message) -> bool {
        match message.body {
            MessageBody::VoteResponse { .. } => {
                self.has_bug(Bug::OwnVoteOfAnyTerm) && message.from == self.node
            }
            MessageBody::AppendResponse { .. } => self.has_bug(Bug::AckOfAnyTerm),
            _ => false,
        }
    }

    /// Whether a planted bug drops this message from an earlier term without a response.
    pub(crate) fn ignores_stale_term(&self, body: &MessageBody) -> bool {
        match body {
            MessageBody::PreVote { .. } => self.has_bug(Bug::LowerTermPreVoteUnanswered),
            _ => body.is_from_leader() && self.has_bug(Bug::LowerTermLeaderUnanswered),
        }
    }

    /// Returns the configuration that decides elections: `members`, unless a planted bug alters it.
    pub(crate) fn election_voters<'a>(&self, members: &'a Configuration) -> Cow<'a, Configuration> {
        if self.has_bug(Bug::JointVotesCountTogether) {
            return Cow::Owned(merge_joint_voters(members));
        }
        if self.has_bug(Bug::LearnersVotesCount) {
            return Cow::Owned(with_extra_voters(members, members.learners.iter().copied()));
        }
        Cow::Borrowed(members)
    }

    /// Returns the configuration that decides commitment: `members`, unless a planted bug alters it.
    pub(crate) fn commit_voters<'a>(&self, members: &'a Configuration) -> Cow<'a, Configuration> {
        if self.has_bug(Bug::JointEntriesCountTogether) {
            return Cow::Owned(merge_joint_voters(members));
        }
        if self.has_bug(Bug::LearnersCount) {
            return Cow::Owned(with_extra_voters(members, members.learners.iter().copied()));
        }
        if self.has_bug(Bug::RemovedLeaderCountsItself) {
            return Cow::Owned(with_extra_voters(members, [self.node]));
        }
        Cow::Borrowed(members)
    }

    /// Returns the configuration that confirms reads: `members`, unless a planted bug alters it.
    pub(crate) fn read_voters<'a>(&self, members: &'a Configuration) -> Cow<'a, Configuration> {
        if self.has_bug(Bug::ReadsConfirmedByOneHalf) {
            return Cow::Owned(Configuration::new(members.voters.iter().copied()));
        }
        Cow::Borrowed(members)
    }
}

fn merge_joint_voters(members: &Configuration) -> Configuration {
    Configuration::new(members.voters.iter().chain(&members.outgoing).copied())
}

fn with_extra_voters(
    members: &Configuration,
    more: impl IntoIterator<Item = NodeId>,
) -> Configuration {
    let voters = members.voters.iter().copied().chain(more);
    Configuration { outgoing: members.outgoing.clone(), ..Configuration::new(voters) }
}

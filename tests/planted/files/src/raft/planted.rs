//! The bugs that are planted in Raft: known errors of other implementations.
//!
//! The design rules out some known bugs, so they are not planted: counting a duplicate acknowledgement twice (`quorum`
//! takes one value per voter), a pre-candidate that keeps its leader, and delivering a message to the wrong group.

use std::borrow::Cow;
use std::cell::Cell;

use sunstar_base::{NodeId, Time};

use crate::state::{Raft, VotePromise};
use crate::types::{Configuration, Doubt, Message, MessageBody, RaftConfig};

thread_local! {
    /// The bug that all replicas of this thread have.
    pub static CHOSEN: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Whether the named bug is enabled in this thread.
#[macro_export]
macro_rules! planted {
    ($name:ident) => {
        $crate::planted::CHOSEN.get() == Some($crate::planted::Bug::$name)
    };
}

sunstar_base::planted_bugs! {
    // --- persistence ---
    /// A vote is sent before it is durable, so the voter can vote again after a crash (hashicorp/raft#661).
    VoteBeforeDurable,
    /// A vote request is sent before the candidate's own vote is durable, so it can reuse the term after a crash.
    RequestBeforeDurable,
    /// An acknowledgement is sent before the entries are durable, so a crash can lose committed entries.
    AckBeforeDurable,
    /// An append rejection is sent before its term is durable.
    RejectBeforeDurable,
    /// A vote is never persisted.
    VoteNotStored,
    /// A new term is never persisted.
    TermNotStored,
    /// The leader counts itself when it appends, not when its disk has the entry (etcd#14370).
    LeaderCountsUnwritten,
    /// A write completion from an earlier term marks current entries as durable (etcd, "append ABA race").
    CompletionOfAnyTerm,
    /// A late write completion lowers the leader's durable index (openraft#1960: a single-voter group hung).
    LateCompletionTakesBack,
    /// A candidate counts its own vote from an earlier term in the current election.
    OwnVoteOfAnyTerm,

    // --- commit and append ---
    /// Entries of earlier terms commit by counting replicas (Raft, section 5.4.2, figure 8).
    OldTermsCommitByCounting,
    /// A new leader appends no no-op, so entries of earlier terms stay uncommitted.
    NoEntryOnTakingOffice,
    /// A follower commits up to the end of its log, beyond the prefix known to match the leader's (scylla#9965).
    FollowerCommitsItsTail,
    /// A heartbeat's commit index is not capped at the follower's match index (scylla#10578).
    HeartbeatCommitsUnproven,
    /// A follower acknowledges its whole log, instead of only the prefix that the append verified.
    AckOfWholeLog,
    /// A follower rejects appends below its commit index, so the leader retries for ever (scylla#9552).
    RefusesBelowCommit,
    /// An append truncates the follower's log although no term conflicts.
    TruncatesWithoutConflict,
    /// The leader counts an acknowledgement from an earlier term.
    AckOfAnyTerm,
    /// Bug: an outdated append rejection moves a follower's next index back to entries that it has acknowledged.
    RefusalBelowMatch,
    /// Appends that were lost are never sent again (etcd#14633).
    LostAppendsStayLost,
    /// The leader and one follower commit entries and confirm reads, which is right for three voters only.
    TwoAreAQuorum,
    /// A follower counts as having the entries of a waiting append, once another entry joins it.
    JoinedAppendCountsAsStored,
    /// An entry replaces those of the waiting append that it should join.
    JoinedAppendLosesItsStart,
    /// A follower whose next entries are compacted is sent no snapshot (openraft#1828, raft PR#31).
    ForgottenEntriesNeedNoSnapshot,

    // --- elections ---
    /// A voter does not compare logs (Raft, section 5.4.1).
    VotesForShorterLogs,
    /// A follower votes for several candidates in one term.
    VotesTwice,
    /// A pre-vote request raises the receiver's term.
    PreVoteRaisesTerms,
    /// A pre-vote request with a lower term gets no response (etcd#8501).
    LowerTermPreVoteUnanswered,
    /// The higher term in a pre-vote rejection is not adopted (openraft#1796).
    PreVoteRefusalTeachesNothing,
    /// Pre-vote grants count as real votes (scylla bd168d5).
    PreVotesCountAsVotes,
    /// A pre-candidate ignores other candidates' requests (etcd#8334).
    PreCandidateAnswersNobody,
    /// A voter's second answer counts as another vote.
    DuplicateVotesCount,
    /// During joint consensus, the votes of the old and the new voters are counted as one set.
    JointVotesCountTogether,
    /// Learners' votes count.
    LearnersVotesCount,
    /// A leader with a lower term gets no response, so a node with a higher term never rejoins.
    LowerTermLeaderUnanswered,
    /// A leader that fails check-quorum does not step down.
    SilenceKeepsTheLeader,

    // --- transfer ---
    /// `TimeoutNow` is sent before the transfer's target has the whole log.
    TransferToLaggingVoter,
    /// `TimeoutNow` is never resent, and the transfer never times out (openraft#1747).
    LostTransferHangs,

    // --- reads ---
    /// Reads are answered before the leader has committed in its term (etcd#7331, raft PR#105).
    ReadsBeforeCommitInTerm,
    /// A heartbeat response from any round confirms all pending reads (etcd#20418).
    AnyAnswerConfirmsReads,
    /// During joint consensus, a majority of only one of the two voter sets confirms reads.
    ReadsConfirmedByOneHalf,
    /// A forwarded read never times out if its request or response is lost.
    LostForwardedReadHangs,

    // --- configuration ---
    /// Commitment needs one majority of all voters in a joint configuration, instead of two separate majorities.
    JointEntriesCountTogether,
    /// Learners count for commitment.
    LearnersCount,
    /// A leader outside the configuration counts itself towards the quorum.
    RemovedLeaderCountsItself,
    /// A leader does not step down after its removal commits.
    RemovedLeaderStays,
    /// A configuration stays in effect after its entry is truncated.
    ConfigurationNotRolledBack,
    /// A membership change starts before the leader has committed in its term.
    ChangeBeforeCommitInTerm,
    /// A membership change starts while another is in progress.
    TwoChangesAtOnce,
    /// A voter whose removal is uncommitted does not campaign (scylla 7533c84).
    RemovedVoterMayNotStand,

    // --- snapshots ---
    /// A snapshot at or below the commit index is installed.
    OldSnapshotInstalled,
    /// The configuration in a snapshot is ignored.
    SnapshotWithoutConfiguration,
    /// Entries after an installed snapshot are kept although the log conflicts with the snapshot.
    SnapshotKeepsTheLog,
    /// A snapshot that was lost is not sent again.
    LostSnapshotStaysLost,
    /// A follower in doubt counts for the reads that it forwards.
    VouchesInDoubt,
    /// A forwarded read needs no round, even if its follower and the leader are no quorum.
    VouchesWithoutQuorum,

    // --- leases ---
    /// A lease runs from the arrival of a heartbeat response, instead of from the sending of the heartbeat.
    LeaseFromReceipt,
    /// A lease stays valid during a leadership transfer (etcd#12704, openraft#1749).
    LeaseKeptOnTransfer,
    /// A lease lasts a full election timeout, with no margin for clock drift.
    LeaseAsLongAsPromise,
    /// The leader trusts the configured drift bound without measuring voters' clocks.
    ClocksNotCompared,
    /// A voter helps elect a new leader while the old leader's lease is valid.
    LeaseNeedsNoPromise,
    /// A restarted voter does not wait for a possible lease to expire before it votes.
    RestartedVoterVotesAtOnce,
    /// A restarted voter waits only for its new length of leases, although it may have promised a longer one.
    RestartWaitsOneShortLease,
    /// A voter with short leases states a promise, but does not keep it.
    ShortLeaseNotPromised,

    // --- recovery from data loss ---
    /// A replica votes although it may have lost the record of an earlier vote in the same term.
    VotesInDoubt,
    /// The leader counts acknowledgements from a replica that may have lost data.
    ProvisionalAcksCount,
    /// Recovery from data loss ends without asking the other voters for their terms.
    DoubtNeedsNoSurvey,
    /// A response to a recovery query (`Survey`) from before the restart is accepted.
    AnySurveyCounts,
    /// A replica with a blank disk assumes that the group is new, and votes immediately.
    BlankReplicaVotesAtOnce,
    /// A voter that lost its data skips asking peers for their terms if the configuration lists its disk ID. That
    /// shortcut is safe only for a learner.
    NamedReplicaIsCertain,
    /// A replica that replays the log onto an empty disk mistakes a later configuration for the group's initial one.
    PastConfigurationIsAFirstStart,
    /// A follower that lacks entries it has acknowledged does not start recovery, and is never repaired.
    LossGoesUnnoticed,
    /// A leader immediately repeats a probe that a follower with a lost log has rejected.
    RefusedProbeIsRepeated,

    // --- request IDs across restarts ---
    /// A restarted follower sends requests without persisting the restart, so the next restart reuses their IDs.
    LifeNotRecorded,
    /// A restarted follower sends a request before the write that makes its ID unique is durable.
    RequestBeforeLifeIsRecorded,
    /// After data loss, a replica queries the leader with an old request ID, so it may accept a stale response.
    SurveyKeepsItsNumber,
    /// A forwarded command is reported as done without checking the committed entry's checksum.
    AnyEntryIsTheSubmittedOne,

    // --- liveness ---
    /// Followers of an idle group do not notice that their leader is down (tikv#16429).
    QuietLeaderStays,
    /// Followers still treat a node as leader after its process has restarted.
    AnotherLifeLeads,

    // --- proposal outcomes ---
    /// A duplicate of a forwarded proposal is appended again.
    CopiesAreProposedAgain,
    /// A proposal whose outcome is never learned does not time out (openraft#1747).
    WaiterHangs,
    /// A follower that waits for a commit is sent the commit index only with the next heartbeat.
    CommitWaitsForHeartbeat,
}

impl Raft {
    /// Applies the planted bugs that affect a replica's initial state.
    pub(crate) fn plant_startup_bugs(&mut self, now: Time) {
        if planted!(RestartedVoterVotesAtOnce) {
            self.vote_promise = VotePromise::after_restart(now, None, self.config.election_timeout);
        }
        if planted!(BlankReplicaVotesAtOnce) && self.doubt() == Some(Doubt::Blank) {
            self.recovery = None;
        }
    }
}

impl RaftConfig {
    /// Whether the receiver adopts this message's higher term. Deliberate bugs enabled by tests can change that.
    pub(crate) fn should_adopt_message_term(&self, body: &MessageBody) -> bool {
        match body {
            MessageBody::PreVote { .. } if planted!(PreVoteRaisesTerms) => true,
            MessageBody::PreVoteResponse { .. } if planted!(PreVoteRefusalTeachesNothing) => false,
            _ => body.advances_term(),
        }
    }

    /// Whether a planted bug accepts this message from an earlier term.
    pub(crate) fn accepts_stale_term(&self, message: &Message) -> bool {
        match message.body {
            MessageBody::VoteResponse { .. } => {
                planted!(OwnVoteOfAnyTerm) && message.from == self.node
            }
            MessageBody::AppendResponse { .. } => planted!(AckOfAnyTerm),
            _ => false,
        }
    }

    /// Whether a planted bug drops this message from an earlier term without a response.
    pub(crate) fn ignores_stale_term(&self, body: &MessageBody) -> bool {
        match body {
            MessageBody::PreVote { .. } => planted!(LowerTermPreVoteUnanswered),
            _ => body.is_from_leader() && planted!(LowerTermLeaderUnanswered),
        }
    }

    /// Returns the configuration that decides elections: `members`, unless a planted bug alters it.
    pub(crate) fn election_voters<'a>(&self, members: &'a Configuration) -> Cow<'a, Configuration> {
        if planted!(JointVotesCountTogether) {
            return Cow::Owned(merge_joint_voters(members));
        }
        if planted!(LearnersVotesCount) {
            return Cow::Owned(with_extra_voters(members, members.learners.iter().copied()));
        }
        Cow::Borrowed(members)
    }

    /// Returns the configuration that decides commitment: `members`, unless a planted bug alters it.
    pub(crate) fn commit_voters<'a>(&self, members: &'a Configuration) -> Cow<'a, Configuration> {
        if planted!(JointEntriesCountTogether) {
            return Cow::Owned(merge_joint_voters(members));
        }
        if planted!(LearnersCount) {
            return Cow::Owned(with_extra_voters(members, members.learners.iter().copied()));
        }
        if planted!(RemovedLeaderCountsItself) {
            return Cow::Owned(with_extra_voters(members, [self.node]));
        }
        Cow::Borrowed(members)
    }

    /// Returns the configuration that confirms reads: `members`, unless a planted bug alters it.
    pub(crate) fn read_voters<'a>(&self, members: &'a Configuration) -> Cow<'a, Configuration> {
        if planted!(ReadsConfirmedByOneHalf) {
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

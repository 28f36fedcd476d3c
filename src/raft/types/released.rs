//! Names that earlier releases offered with the feature `planted-bugs`. They have no effect.

macro_rules! released_bugs {
    ($($name:ident)+) => {
        /// The name of a bug that tests of earlier releases could enable.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug {
            $(#[doc(hidden)] $name,)+
        }

        impl Bug {
            /// All names.
            pub const ALL: &[Self] = &[$(Self::$name),+];
        }
    };
}

released_bugs! {
    VoteBeforeDurable RequestBeforeDurable AckBeforeDurable RejectBeforeDurable VoteNotStored
    TermNotStored LeaderCountsUnwritten CompletionOfAnyTerm LateCompletionTakesBack OwnVoteOfAnyTerm
    OldTermsCommitByCounting NoEntryOnTakingOffice FollowerCommitsItsTail HeartbeatCommitsUnproven
    AckOfWholeLog RefusesBelowCommit TruncatesWithoutConflict AckOfAnyTerm RefusalBelowMatch
    LostAppendsStayLost ForgottenEntriesNeedNoSnapshot VotesForShorterLogs VotesTwice
    PreVoteRaisesTerms LowerTermPreVoteUnanswered PreVoteRefusalTeachesNothing PreVotesCountAsVotes
    PreCandidateAnswersNobody DuplicateVotesCount JointVotesCountTogether LearnersVotesCount
    LowerTermLeaderUnanswered SilenceKeepsTheLeader TransferToLaggingVoter LostTransferHangs
    ReadsBeforeCommitInTerm AnyAnswerConfirmsReads ReadsConfirmedByOneHalf LostForwardedReadHangs
    JointEntriesCountTogether LearnersCount RemovedLeaderCountsItself RemovedLeaderStays
    ConfigurationNotRolledBack ChangeBeforeCommitInTerm TwoChangesAtOnce RemovedVoterMayNotStand
    OldSnapshotInstalled SnapshotWithoutConfiguration SnapshotKeepsTheLog LostSnapshotStaysLost
    LeaseFromReceipt LeaseKeptOnTransfer LeaseAsLongAsPromise ClocksNotCompared LeaseNeedsNoPromise
    RestartedVoterVotesAtOnce VotesInDoubt ProvisionalAcksCount DoubtNeedsNoSurvey AnySurveyCounts
    BlankReplicaVotesAtOnce NamedReplicaIsCertain PastConfigurationIsAFirstStart LossGoesUnnoticed
    RefusedProbeIsRepeated LifeNotRecorded RequestBeforeLifeIsRecorded SurveyKeepsItsNumber
    AnyEntryIsTheSubmittedOne QuietLeaderStays AnotherLifeLeads CopiesAreProposedAgain WaiterHangs
    CommitWaitsForHeartbeat
}

//! Checks that the search finds each planted bug that breaks one of its laws, and prints the law and the script's length.

use std::env;
use std::process::{Command, ExitCode};

use sunstar_base::planted::is_wanted;
use sunstar_raft::planted::{BUGS, CHOSEN};

/// Each bug with a scope that finds it.
const FOUND_BY: &[(&str, &str)] = &[
    ("VoteBeforeDurable", "election-voter-crashes"),
    ("RequestBeforeDurable", "election-candidate-crashes"),
    ("AckBeforeDurable", "log-two-commands"),
    ("RejectBeforeDurable", "election-voter-crashes"),
    ("VoteNotStored", "election-voter-crashes"),
    ("TermNotStored", "election-voter-crashes"),
    ("LeaderCountsUnwritten", "log-two-commands"),
    ("CompletionOfAnyTerm", "log-late-writes"),
    ("OwnVoteOfAnyTerm", "election-of-one"),
    ("OldTermsCommitByCounting", "log-diverging"),
    ("FollowerCommitsItsTail", "joint-removes-old-leader"),
    ("HeartbeatCommitsUnproven", "read-at-new-leader"),
    ("AckOfWholeLog", "joint-removes-old-leader"),
    ("TruncatesWithoutConflict", "log-two-commands"),
    ("AckOfAnyTerm", "log-leader-crashes"),
    ("RefusalBelowMatch", "log-two-commands"),
    ("VotesForShorterLogs", "log-new-leader"),
    ("VotesTwice", "election-voter-crashes"),
    ("PreVotesCountAsVotes", "election-pre-vote"),
    ("DuplicateVotesCount", "election-of-five"),
    ("JointVotesCountTogether", "joint-rolled-back"),
    ("ReadsBeforeCommitInTerm", "read-at-new-leader"),
    ("AnyAnswerConfirmsReads", "read-at-leader"),
    ("ReadsConfirmedByOneHalf", "read-joint-to-one"),
    ("JointEntriesCountTogether", "joint-shrinking"),
    ("LearnersCount", "learner-promoted"),
    ("RemovedLeaderCountsItself", "joint-growing"),
    ("ConfigurationNotRolledBack", "joint-rolled-back"),
    ("TwoChangesAtOnce", "joint-two-changes"),
    ("OldSnapshotInstalled", "snapshot-against-appends"),
    ("SnapshotWithoutConfiguration", "snapshot-over-old-entries"),
    ("SnapshotKeepsTheLog", "snapshot-over-old-entries"),
    ("VouchesInDoubt", "loss-of-a-term"),
    ("VouchesWithoutQuorum", "read-joint-to-other"),
    ("LeaseFromReceipt", "lease-expiring"),
    ("LeaseKeptOnTransfer", "lease-with-transfer"),
    ("LeaseAsLongAsPromise", "lease-expiring"),
    ("ClocksNotCompared", "lease-beyond-the-drift"),
    ("LeaseNeedsNoPromise", "lease-expiring"),
    ("RestartedVoterVotesAtOnce", "lease-with-restart"),
    ("RestartWaitsOneShortLease", "lease-shortened"),
    ("ShortLeaseNotPromised", "lease-shortened"),
    ("VotesInDoubt", "loss-of-a-vote"),
    ("ProvisionalAcksCount", "loss-of-a-term"),
    ("DoubtNeedsNoSurvey", "loss-of-a-term"),
    ("AnySurveyCounts", "loss-twice"),
    ("BlankReplicaVotesAtOnce", "loss-of-a-vote"),
    ("NamedReplicaIsCertain", "loss-of-a-term"),
    ("PastConfigurationIsAFirstStart", "loss-after-changes"),
    ("LifeNotRecorded", "forward-across-restarts"),
    ("RequestBeforeLifeIsRecorded", "forward-across-restarts"),
    ("CopiesAreProposedAgain", "forward-a-command"),
    ("TwoAreAQuorum", "five-commit"),
    ("VouchesWithoutQuorum", "five-read"),
    ("JoinedAppendCountsAsStored", "batch-against-election"),
    ("JoinedAppendLosesItsStart", "batch-of-commands"),
    ("MatchingLogIsReset", "reset-of-a-matching-log"),
    ("SnapshotKeepsTheLog", "reset-of-a-diverging-log"),
    ("ResentAfterSnapshot", "server-in-a-snapshot"),
    ("InstallDropsLaterEntries", "lanes-installed-early"),
    ("InstallKeepsRemovedLane", "lanes-installed-with-others"),
    ("AbandonedAfterCommit", "commit-answers-lost"),
    ("AnsweredWhenCommitted", "lanes-clocks-apart"),
    ("CutOfSeveralMoments", "lanes-same-stamps"),
    ("DecisionForgottenEarly", "commit-answers-lost"),
    ("DoubtDropsHolds", "commit-answers-lost"),
    ("DropsBeforeTaken", "move-under-writes"),
    ("FenceIgnored", "commit-coordinator-dies"),
    ("FinalBeforeFrozen", "move-under-writes"),
    ("FrontierFromPromise", "lanes-clocks-apart"),
    ("FrontierFromUncommitted", "lanes-clocks-apart"),
    ("LaneNotAwaited", "lanes-added"),
    ("OncePerLane", "lanes-clocks-apart"),
    ("PassedOnIsRefused", "move-passed-on-unheard"),
    ("ReadOfOneLane", "lanes-merged-late"),
    ("RefusedIsTaken", "move-taken-back-and-given"),
    ("TieBrokenByArrival", "lanes-same-stamps"),
];

/// The bugs of Raft that sound unsafe, with the reason why no scope finds them.
const HIDDEN: &[(&str, &str)] = &[
    ("LearnersVotesCount", "a candidate asks no learner, so no such vote arrives"),
    (
        "ChangeBeforeCommitInTerm",
        "joint consensus is safe without that rule, as far as the scopes go",
    ),
    (
        "SurveyKeepsItsNumber",
        "it needs a wiped node with the same seed and clock, to which Raft promises nothing",
    ),
    (
        "AnyEntryIsTheSubmittedOne",
        "it needs a wiped node with the same seed and clock, to which Raft promises nothing",
    ),
];

/// The bugs of Raft that only delay or stop a group, which no law forbids.
const ONLY_SLOW: &[&str] = &[
    "LateCompletionTakesBack",
    "NoEntryOnTakingOffice",
    "RefusesBelowCommit",
    "LostAppendsStayLost",
    "ForgottenEntriesNeedNoSnapshot",
    "PreVoteRaisesTerms",
    "LowerTermPreVoteUnanswered",
    "PreVoteRefusalTeachesNothing",
    "PreCandidateAnswersNobody",
    "LowerTermLeaderUnanswered",
    "SilenceKeepsTheLeader",
    "TransferToLaggingVoter",
    "LostTransferHangs",
    "LostForwardedReadHangs",
    "RemovedLeaderStays",
    "RemovedVoterMayNotStand",
    "LostSnapshotStaysLost",
    "LossGoesUnnoticed",
    "RefusedProbeIsRepeated",
    "QuietLeaderStays",
    "AnotherLifeLeads",
    "WaiterHangs",
    "CommitWaitsForHeartbeat",
];

/// Enables the bug of Raft that `SUNSTAR_RAFT_MISTAKE` names, in this thread.
pub(crate) fn choose_raft_bug() {
    let Ok(name) = env::var("SUNSTAR_RAFT_MISTAKE") else { return };
    CHOSEN.set(Some(BUGS.iter().find(|it| it.0 == name).expect("Raft has such a bug").1));
}

pub(crate) fn hunt() -> ExitCode {
    let is_listed = |bug: &&str| {
        ONLY_SLOW.contains(bug) || FOUND_BY.iter().chain(HIDDEN).any(|it| it.0 == *bug)
    };
    let mut missed: Vec<_> = BUGS.iter().map(|it| it.0).filter(|bug| !is_listed(bug)).collect();
    for &(bug, scope) in FOUND_BY.iter().filter(|it| is_wanted(it.0)) {
        let is_of_raft = BUGS.iter().any(|it| it.0 == bug);
        let mut search = Command::new(env::current_exe().expect("the program has a path"));
        search
            .arg(scope)
            .env(if is_of_raft { "SUNSTAR_RAFT_MISTAKE" } else { "SUNSTAR_MISTAKE" }, bug);
        let text =
            String::from_utf8(search.output().expect("it runs").stdout).expect("it prints text");
        match text.split_once("FAULT\n# ") {
            Some((_, script)) => {
                let steps = script.lines().skip_while(|it| !it.starts_with("scope")).skip(1);
                let (steps, law) = (
                    steps.filter(|it| !it.is_empty()).count(),
                    script.lines().next().unwrap_or_default(),
                );
                println!("{bug:<31} {scope:<27} {steps:>2} steps  {law:.70}");
            }
            None => missed.push(bug),
        }
    }
    if missed.is_empty() {
        return ExitCode::SUCCESS;
    }
    println!("not found, or not in the table: {missed:?}");
    ExitCode::FAILURE
}

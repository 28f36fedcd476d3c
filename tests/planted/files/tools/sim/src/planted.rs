//! Checks that the simulator finds each planted bug, by running seeds until one fails.
//!
//! Each worker process enables one planted bug (`base::planted`). A seed that also fails without the bug
//! proves nothing, and is skipped.

use std::io;
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use serde::Serialize;
use sunstar_base::planted;
use sunstar_simulation::{LastingFaultKind, Report, RunOptions, has_cross_group_txns, has_feeds};

use crate::arguments::{Arguments, Output};
use crate::crew::Worker;
use crate::now;
use crate::worker::Order;

/// The time limit for finding a planted bug.
const PATIENCE: Duration = Duration::from_mins(1);

/// The minimum number of seeds to try regardless of time, because the machine may be slow or busy.
const SEEDS: u64 = 250;

/// The environment variable that selects a planted bug.
const VARIABLE: &str = "SUNSTAR_MISTAKE";

/// The result of the search for one planted bug.
#[derive(Clone, Debug, Serialize)]
struct Hunt {
    mistake: String,
    seconds: f64,
    /// The number of seeds run, including the one that found the bug.
    seeds: u64,
    /// The failure that revealed the bug.
    found: Option<String>,
    /// The reason why the simulator is not expected to find the bug.
    elsewhere: Option<&'static str>,
}

/// Searches for all selected planted bugs.
pub(crate) fn hunt(arguments: &Arguments) -> io::Result<ExitCode> {
    let names = planted::names().into_iter();
    let wanted = names.filter(|name| planted::is_wanted(name));
    // Bugs that only the test suites can find are tried here only with `--all-bugs`.
    let wanted = wanted.filter(|name| arguments.all_bugs || elsewhere(name).is_none());
    let wanted: Vec<&str> = wanted.collect();
    println!("{:<24} {:>5} {:>6}  found by", "mistake", "s", "seeds");
    let next = AtomicUsize::new(0);
    let work = |hunts: mpsc::Sender<io::Result<Hunt>>| {
        while let Some(name) = wanted.get(next.fetch_add(1, Relaxed)) {
            if hunts.send(hunt_one(name)).is_err() {
                break;
            }
        }
    };
    let hunts = std::thread::scope(|scope| {
        let (sender, hunts) = mpsc::channel();
        for _ in 0..arguments.jobs() {
            let (sender, work) = (sender.clone(), &work);
            scope.spawn(move || work(sender));
        }
        drop(sender);
        let told = |hunt: &io::Result<Hunt>| hunt.iter().for_each(|hunt| println!("{hunt}"));
        hunts.iter().inspect(told).collect::<io::Result<Vec<Hunt>>>()
    })?;
    Ok(sum_up(&hunts, arguments.output))
}

fn hunt_one(name: &str) -> io::Result<Hunt> {
    let begun = now();
    let mut worker = Worker::with_mistake(VARIABLE, name.to_owned());
    let mut faultless = Worker::new();
    let mut seeds = 0;
    let mut found = None;
    let mut fitting = (0..)
        .filter(|&seed| !ACROSS_GROUPS.contains(&name) || has_cross_group_txns(seed))
        .filter(|&seed| !name.starts_with("Feed") || has_feeds(seed));
    while found.is_none() && (elapsed(begun) < PATIENCE || seeds < SEEDS) {
        let limits = RunOptions {
            siege: siege(name),
            lives: IN_LIVES.contains(&name),
            calm: IN_CALM_RUNS.contains(&name),
            ..RunOptions::default()
        };
        let order =
            Order { seed: fitting.next().expect("there is no last one"), limits, twice: false };
        if let Report { failure: Some(failure), .. } = worker.run(&order)?
            && faultless.run(&order)?.failure.is_none()
        {
            found = Some(failure.what);
        }
        seeds += 1;
    }
    let seconds = elapsed(begun).as_secs_f64();
    Ok(Hunt { mistake: name.to_owned(), seconds, seeds, found, elsewhere: elsewhere(name) })
}

fn elapsed(begun: Instant) -> Duration {
    now() - begun
}

fn sum_up(hunts: &[Hunt], output: Output) -> ExitCode {
    if output == Output::Json {
        println!("{}", serde_json::to_string(hunts).expect("plain data"));
    }
    let missed: Vec<&str> = hunts
        .iter()
        .filter(|hunt| hunt.found.is_none())
        .map(|hunt| hunt.mistake.as_str())
        .collect();
    let known = planted::names().into_iter().filter_map(elsewhere);
    println!(
        "{} of {} found; {} more are the suites' to find",
        hunts.len() - missed.len(),
        hunts.len(),
        known.count()
    );
    if missed.is_empty() {
        return ExitCode::SUCCESS;
    }
    println!("NOT FOUND: {}", missed.join(", "));
    ExitCode::FAILURE
}

impl std::fmt::Display for Hunt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { mistake, seconds, seeds, found, elsewhere } = self;
        let found = found.as_deref().unwrap_or("-");
        write!(f, "{mistake:<24} {seconds:>5.1} {seeds:>6}  {found}")?;
        elsewhere.map_or(Ok(()), |why| write!(f, " ({why})"))
    }
}

/// The planted bugs that only a cluster lifecycle run (`--lives`) can reveal.
const IN_LIVES: &[&str] = &[
    "RetiredFounderBegins",
    "StrangerStopsCluster",
    "RollbackUnnoticed",
    "TailLossUnnoticed",
    "MissingSnapshotIgnored",
    "IdleGroupBlocksReadiness",
];

/// The planted bugs that only cause delays, which a calm run (`--calm`) reveals.
const IN_CALM_RUNS: &[&str] = &["ReadAwaitsMergedIndex", "RegularAwaitedForEver"];

/// The planted bugs that only a seed with cross-group transactions can reveal.
const ACROSS_GROUPS: &[&str] = &[
    "FenceIgnored",
    "HeldRunsLater",
    "DoubtDropsHolds",
    "DecisionForgottenEarly",
    "ReadsNotCompared",
    "ClaimsIgnored",
    "LapsedClaimEntered",
    "AgesIgnored",
    "RunNeedsRoom",
    "RunDrawsAnew",
    "HeldKeysExpire",
    "HeldSlotRead",
    "HeldSlotWritten",
    "HeldNeighbourUsed",
    "PipelinePassesHold",
    "AskingRenewsHold",
    "StampMissesRemovals",
    "KeyspaceIgnoresHolds",
    "RunOverHeldSlots",
    "HeldRunFrozen",
    "BackupIgnoresDecisions",
    "MergedRepliesSwapped",
    "PrimaryOfStranger",
    "AbandonedAfterCommit",
    "HeldPopWaits",
    "CommitMeetsLimit",
    "AbsentKeyUnlocked",
    "RehearsedReadIgnored",
    "RehearsalNotValidated",
    "FeedHasPrepares",
    "FeedSlotUnlocked",
];

/// Returns the lasting fault that reveals a planted bug, if random transient faults do not.
fn siege(name: &str) -> Option<LastingFaultKind> {
    Some(match name {
        "NothingPassedOn" | "LanesStayApart" | "NeverThaws" | "MarkOutlivesKey" => {
            LastingFaultKind::Link
        }
        "FrozenAwaitsMemory" | "DueKeysPileUp" => LastingFaultKind::Memory,
        "FreezesForFullDisk" | "FullOwnerHidesSlots" => LastingFaultKind::Disk,
        "EpochsOneByOne" | "NothingOffered" => LastingFaultKind::Laggard,
        "StampsWallClock" | "OutageSetsClock" | "SlotSetsClock" | "ReadsWhatIsDue" => {
            LastingFaultKind::Clocks
        }
        _ => return None,
    })
}

/// Returns the reason, if any, why the simulator is not expected to find a planted bug within a minute. The
/// suites of `cargo xtask planted` find all of them.
fn elsewhere(name: &str) -> Option<&'static str> {
    Some(match name {
        "SaltReused" | "RunReused" | "SaltUnchecked" | "ChainUnchecked" | "HeaderUnchecked" => {
            "takes remains of an earlier life at the very place: the log's own tests put them there"
        }
        "RecycledTooSoon"
        | "GivenUpTooSoon"
        | "AcksOutOfOrder"
        | "NoClosingBatch"
        | "PreambleWithoutVotes"
        | "PreambleWithoutResets"
        | "PreambleWithoutDoubts" => {
            "takes a power loss in one of few moments: the log's own tests go through all of them"
        }
        "HolesIgnored" | "FooterUnchecked" | "LostSnapshotIgnored" => {
            "takes damage at one of few places: the tests of every byte do it"
        }
        "LockPassesQueue" | "MoveStarves" | "ReservationLeftBehind" => {
            "only delays: the tests of the lock table see it"
        }
        "GuestSkipsEarlierKeys" => "clients push one element at a time: the reactor's tests",
        "BeatForgetsReads" => "only delays: the reactor's tests see it",
        "DirectWritePassesLock" => {
            "takes a `SET` under another's lock: the state machine's own tests"
        }
        "OwnDates" => "no client compares deadlines: the reactor's tests do",
        "WritesWhenFull" | "ReserveUsedUp" => {
            "disks are not full for long enough to use up what is set aside"
        }
        "StatesNotCompared" | "QuarantinedServes" | "QuarantinedWithholdsLog" => {
            "no memory goes bad here"
        }
        "AnyIncarnationCounts" | "BlankDiskVotes" | "LeavesWithoutDoubt" => {
            "takes a chain of events that few seeds have: scenarios of the reactor's tests"
        }
        "FrontierFromPromise" | "AnsweredWhenCommitted" => {
            "nobody promises, or answers before all is merged: the merge's own tests have it done"
        }
        "ReadOfOneLane" => "takes a read through one lane just behind a write through another",
        "LaneForgetsTooSoon" => "takes a power loss everywhere just behind a lane's snapshot",
        "MatchingLogIsReset" => {
            "takes a power loss just behind a late snapshot: the reactor's tests"
        }
        "InstallKeepsRemovedLane" | "InstallDropsLaterEntries" => {
            "takes a snapshot just beside a lane's entries or its removal: the merge's own tests"
        }
        "ResentAfterSnapshot" => "no Raft server runs here: the search",
        "ExpiryEndsDoubt" => "no run lasts as long as an idle session",
        "SkipsLastRound" | "FrozenRead" | "RestartKeepsContent" => {
            "takes a write, a read or another leader in the moment in which a slot is handed over"
        }
        "UsersAnsweredEarly" | "UsersTrustedAlone" => "nobody changes users: the reactor's tests",
        "WaiterServedTwice" => "clients push one element at a time: the state machine's own tests",
        "RoundMissesElements" => {
            "takes a removal from a large collection between two rounds: the state machine's own tests"
        }
        "NewestWaiterFirst" => "clients cannot tell who came first: the state machine's own tests",
        "EditKeepsVersion" => "no client watches a collection: the state machine's own tests",
        "VersionsOfOneLog" => "takes two logs at the same index: the state machine's own tests",
        "RefusedIsTaken" | "PassedOnIsRefused" => {
            "takes a message that is epochs late: the model of handovers"
        }
        "AbandonedReadCounts" => {
            "takes a pipeline of reads that fills several frames: the client's own tests"
        }
        "ContinuationOvertakes" => "takes a pipeline of many megabytes: the client's own tests",
        "VoucherCoversLaterReads" => {
            "takes an election while a voucher passes between cores: the client's own tests"
        }
        "ExecutedSentAgain" => {
            "only servers of earlier releases answer a write so: the client's own tests"
        }
        "ReadPassesAsPiece" | "MissingPieceTrusted" => {
            "clients ask for each piece alone, and seldom at a lagging replica: the reactor's tests"
        }
        "LongCallHoldsCore" => "all simulated turns take the same time: the reactor's tests",
        "RecoveryKeepsOwners" => "the survivor has every committed entry here: the reactor's tests",
        "FullMemoryRefusesFrames" => {
            "takes a deletion at a node that holds more than its memory: the reactor's tests"
        }
        "ImagesOutgrowRoom" => "nobody makes backups: the reactor's tests",
        "BackupIgnoresDecisions" | "BackupFinishesKeepersOnly" => {
            "nobody makes backups: the state machine's own tests"
        }
        "GroupedSlotLeaves" | "KeepersShareGroup" => {
            "takes a move between two steps of a transaction: the state machine's own tests"
        }
        "CachedCopyTrusted" => {
            "takes scripts that keep reading one large collection: the reactor's tests"
        }
        "ScriptWritesNotPrepared" => {
            "no client pipelines scripts for several groups: the reactor's tests"
        }
        "ValidatedByDeposedLeader" => {
            "takes a leader that is deposed between two reads: the reactor's tests"
        }
        "RunNeedsRoom" => {
            "takes memory that fills between a hold and its run: the state machine's own tests"
        }
        "KeyspaceIgnoresHolds" => {
            "takes a hold in a group that has all slots: the state machine's own tests"
        }
        "AskingRenewsHold" => {
            "takes a gateway that dies while it holds its home: the state machine's own tests"
        }
        "ClaimsIgnored" => {
            "the group then refuses the command, which is in order: the reactor's tests"
        }
        "LapsedClaimEntered" => {
            "takes a command that comes two seconds after its claim: the reactor's tests"
        }
        "HeldPopWaits" | "CommitMeetsLimit" => "takes one command in one state: the generated test",
        "HeldRunFrozen" => "takes a move in the moment in which a run is held: the reactor's tests",
        _ => return None,
    })
}

//! An ordinary test must find each planted bug within a minute.
//!
//! A process enables one bug throughout (`base::planted`), so each suite runs as a child process: the unit tests of
//! log, merge, state machine and client, and the tests of whole reactors. The first test that fails has found the bug,
//! provided that it passes without it. Raft's bugs have their own hunt (`tests/raft/scripts/planted.rs`).

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use sunstar_base::planted;

/// So long a mistake may stay unfound.
const PATIENCE: Duration = Duration::from_mins(1);

/// What needs clients of a whole cluster: `cargo xtask planted-sim` finds these.
const FOR_THE_SIMULATOR: &[&str] = &[
    "SettledByIndex",
    "StepDownSettles",
    "EpochBeginsTooSoon",
    "NothingPassedOn",
    "LanesStayApart",
    "ReadAwaitsMergedIndex",
    "NeverThaws",
    "FrozenAwaitsMemory",
    "FullOwnerHidesSlots",
    "DueKeysPileUp",
    "FreezesForFullDisk",
    "EpochsOneByOne",
    "NothingOffered",
    "StampsWallClock",
    "OutageSetsClock",
    "SlotSetsClock",
    "ReadsWhatIsDue",
    "ScriptSeededLocally",
    "UncertainInvitesRetry",
    "ReadOvertakesWrite",
    "ChangesStayOnCore",
    "PipelinePassesHold",
    "RetiredFounderBegins",
    "StrangerStopsCluster",
    "RollbackUnnoticed",
    "FeedHasPrepares",
    "FeedHashIgnored",
    "FeedSlotUnlocked",
    "FeedHasArrivals",
];

/// What is in the Raft server, whose tests this hunt does not build: `cargo xtask planted-search` finds these.
const FOR_THE_SEARCH: &[&str] = &["ResentAfterSnapshot"];

/// Mistakes that take whole reactors, and which of their tests run first.
const FIRST_LOOKS: &[(&str, &[&str])] = &[
    ("ReleasedWhenIssued", &["first_start::"]),
    ("SnapshotDoneTooSoon", &["agreement::"]),
    ("MatchingLogIsReset", &["transfers::crashes::"]),
    ("StatesNotCompared", &["agreement::"]),
    ("QuarantinedServes", &["agreement::"]),
    ("QuarantinedWithholdsLog", &["agreement::"]),
    ("OwnTime", &["agreement::"]),
    ("WritesWhenFull", &["disk_full::"]),
    ("ReserveUsedUp", &["disk_full::"]),
    ("BlankDiskVotes", &["expiry::"]),
    ("ReadsUnasked", &["expiry::"]),
    ("MapUnkept", &["birth::"]),
    ("DropsBeforeTaken", &["birth::"]),
    ("ExpiresByOwnClock", &["clocks::"]),
    ("ReadBeforeApplied", &["storm::"]),
    ("MissingSnapshotIgnored", &["lost_files::"]),
    ("LostSnapshotIgnored", &["rot::", "--skip", "every_"]),
    ("AnyIncarnationCounts", &["replacement::"]),
    ("UsersTrustedAlone", &["users::"]),
    ("UsersAnsweredEarly", &["users::"]),
    ("IdleGroupBlocksReadiness", &["spares::"]),
    ("RecoveryKeepsOwners", &["lost_quorum::"]),
    ("LongCallHoldsCore", &["long_calls::"]),
    ("SkipsLastRound", &["movement::"]),
    ("LaneForgetsTooSoon", &["merged::"]),
    ("PoppedForNobody", &["redis::leaving::"]),
    ("HalfCloseDropsCommands", &["redis::leaving::all_that"]),
    ("DoubtDropsHolds", &["redis::across::a_gateway_that_hears"]),
    ("DecisionForgottenEarly", &["redis::across::a_decision"]),
    ("ReadsNotCompared", &["redis::across::a_read"]),
    ("ClaimsIgnored", &["redis::across_pipelines::a_command_waits"]),
    ("LapsedClaimEntered", &["redis::across_pipelines::a_command_whose"]),
    ("ChainGoesOn", &["redis::one_group::"]),
    ("AgesIgnored", &["redis::across_pipelines::reads_behind"]),
    ("HeldRunFrozen", &["redis::across_keyspace::a_held_run"]),
    ("MergedRepliesSwapped", &["redis::across::transactions_on_the_same"]),
    ("PrimaryOfStranger", &["redis::across_crowds::a_silent_group"]),
    ("AbandonedAfterCommit", &["redis::across_crowds::a_late_batch"]),
    ("RegularAwaitedForEver", &["redis::across_crowds::a_regular_that"]),
    ("GuestSkipsEarlierKeys", &["redis::across_guests::a_guest_takes_nothing"]),
    ("OwnDates", &["redis::across_time::"]),
    ("CachedCopyTrusted", &["redis::across_cache::"]),
    ("RehearsedReadIgnored", &["redis::across_scripts::a_key_that_was_only_read"]),
    ("RehearsalNotValidated", &["redis::across_scripts::reads_see"]),
    ("ValidatedByDeposedLeader", &["redis::across_grouped::a_leader_answers"]),
    ("RoomPromisedTwice", &["memory::groups_"]),
    ("ImagesOutgrowRoom", &["memory::images::"]),
    ("FullMemoryRefusesFrames", &["refusals::"]),
    ("BeatForgetsReads", &["beat::"]),
];

/// What the test that is generated from the table of commands must find by itself.
const FOR_GENERATED_COMMANDS: &[&str] = &["HeldPopWaits", "CommitMeetsLimit"];

/// Set once a test has failed without any mistake. The hunt goes on, and fails at its end.
static HAS_BROKEN_SUITE: AtomicBool = AtomicBool::new(false);

/// A test binary and what of it runs.
struct Suite<'a> {
    binary: PathBuf,
    arguments: &'a [&'a str],
}

/// How a suite failed.
enum Failure {
    Test(String),
    /// A process that aborts says no test's name.
    Abort(ExitStatus),
}

#[test]
#[expect(clippy::disallowed_methods, reason = "how long it takes is what is measured")]
fn planted_mistakes_are_all_found() {
    let all = planted::names();
    let listed = FIRST_LOOKS.iter().map(|(name, _)| name);
    for name in listed.chain(FOR_THE_SIMULATOR).chain(FOR_THE_SEARCH).chain(FOR_GENERATED_COMMANDS)
    {
        assert!(all.contains(name), "{name} is listed here, but planted nowhere");
    }
    let (mut inner, outer, generated) = suites();
    let mistakes = all.iter().filter(|it| planted::is_wanted(it));
    let mistakes = mistakes.filter(|it| !FOR_THE_SIMULATOR.contains(it));
    let mistakes = mistakes.filter(|it| !FOR_THE_SEARCH.contains(it));
    println!("{:<24} {:>5}  found by", "mistake", "s");
    let mut missed = Vec::new();
    for &mistake in mistakes {
        let begun = Instant::now();
        let found = if FOR_GENERATED_COMMANDS.contains(&mistake) {
            generated.finds(mistake)
        } else {
            hunt(mistake, &mut inner, &outer)
        };
        let seconds = begun.elapsed().as_secs_f64();
        println!("{mistake:<24} {seconds:>5.1}  {}", found.as_deref().unwrap_or("-"));
        missed.extend(found.is_none().then_some(mistake));
    }
    assert!(missed.is_empty(), "not found: {missed:?}");
    assert!(!HAS_BROKEN_SUITE.load(Relaxed), "a test fails without any mistake");
}

/// Mistakes are listed by module, so the inner suite that finds one is moved to the front for the next.
fn hunt(mistake: &str, inner: &mut [Suite], outer: &Suite) -> Option<String> {
    let first = FIRST_LOOKS.iter().find(|(it, _)| *it == mistake);
    let first = first.map(|&(_, arguments)| Suite { binary: outer.binary.clone(), arguments });
    if let Some(found) = first.and_then(|suite| suite.finds(mistake)) {
        return Some(found);
    }
    for position in 0..inner.len() {
        if let Some(found) = inner[position].finds(mistake) {
            inner[..=position].rotate_right(1);
            return Some(found);
        }
    }
    outer.finds(mistake)
}

impl Suite<'_> {
    /// What fails with the mistake. It must pass without.
    fn finds(&self, mistake: &str) -> Option<String> {
        let (found, fails_anyway) = match self.first_failure(Some(mistake))? {
            Failure::Test(test) => {
                let alone = Suite { binary: self.binary.clone(), arguments: &["--exact", &test] };
                let fails_anyway = alone.first_failure(None).is_some();
                (test, fails_anyway)
            }
            Failure::Abort(status) => (status.to_string(), self.first_failure(None).is_some()),
        };
        if fails_anyway {
            println!("{}: fails without any mistake: {found}", self.binary.display());
            HAS_BROKEN_SUITE.store(true, Relaxed);
        }
        (!fails_anyway).then_some(found)
    }

    /// The first test that fails in a process that makes `mistake`.
    #[expect(clippy::disallowed_methods, reason = "what is found late does not count")]
    fn first_failure(&self, mistake: Option<&str>) -> Option<Failure> {
        let mut command = Command::new(&self.binary);
        command.args(self.arguments).stdout(Stdio::piped()).stderr(Stdio::null());
        if let Some(mistake) = mistake {
            command.env("SUNSTAR_MISTAKE", mistake);
        }
        let mut process = command.spawn().expect("a test binary runs");
        let said = BufReader::new(process.stdout.take().expect("piped"));
        let (sender, receiver) = mpsc::channel();
        std::thread::spawn(move || {
            _ = sender.send(said.lines().map_while(Result::ok).find_map(|line| {
                let test = line.strip_prefix("test ")?.strip_suffix(" ... FAILED")?;
                Some(Failure::Test(test.trim_end_matches(" - should panic").to_owned()))
            }));
        });
        let patience = if mistake.is_some() { PATIENCE } else { Duration::MAX };
        let failed = receiver.recv_timeout(patience);
        if !matches!(failed, Ok(None)) {
            _ = process.kill();
        }
        let status = process.wait().expect("it ran");
        failed.ok()?.or_else(|| (!status.success()).then_some(Failure::Abort(status)))
    }
}

/// The suites of single modules, that of whole reactors and the generated test.
fn suites() -> ([Suite<'static>; 7], Suite<'static>, Suite<'static>) {
    let inner: [(_, &[_]); 7] = [
        ("sunstar_merge", &[]),
        ("sunstar_client", &[]),
        ("sunstar_txn", &[]),
        ("sunstar_store", &[]),
        ("sunstar_kv", &["--skip", "tests::states::"]),
        ("sunstar_wal", &[]),
        ("sunstar_reactor", &["movement::"]),
    ];
    let programs = std::env::var_os("SUNSTAR_SUITES").expect("`cargo xtask planted` sets it");
    let binary = |name: &str| -> PathBuf {
        std::env::split_paths(&programs)
            .find(|path| path.file_name().is_some_and(|it| it.to_string_lossy().starts_with(&format!("{name}-"))))
            .unwrap_or_else(|| panic!("{name} was not built"))
    };
    // Backups, and those that try every byte, take long and find nothing that others do not.
    let outer: (_, &[_]) = ("reactor", &["--skip", "every_", "--skip", "backup::"]);
    let suite = |(name, arguments)| Suite { binary: binary(name), arguments };
    (inner.map(suite), suite(outer), suite(("sunstar_kv", &["tests::states::"])))
}

//! An ordinary test must find each planted bug within a minute.
//!
//! A process enables one bug throughout (`base::planted`), so each suite runs as a child process: the unit tests of
//! log, merge, state machine and client, and the tests of whole reactors. The first test that fails has found the bug,
//! provided that it passes without it. Raft's bugs have their own hunt (`tests/raft/planted.rs`).

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// So long a mistake may stay unfound.
const PATIENCE: Duration = Duration::from_mins(1);

/// What needs clients of a whole cluster: `sunstar-sim --planted-bugs` finds these.
const FOR_THE_SIMULATOR: &[&str] = &[
    "SettledByIndex",
    "StepDownSettles",
    "EpochBeginsTooSoon",
    "NothingPassedOn",
    "LanesStayApart",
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
];

/// Mistakes that take whole reactors, and which of their tests run first.
const FIRST_LOOKS: &[(&str, &[&str])] = &[
    ("ReleasedWhenIssued", &["first_start::"]),
    ("SnapshotDoneTooSoon", &["agreement::"]),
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
    ("RunOverHeldSlots", &["redis::across_keyspace::a_held_run"]),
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
    let all = sunstar::planted::names();
    let listed = FIRST_LOOKS.iter().map(|(name, _)| name);
    for name in listed.chain(FOR_THE_SIMULATOR).chain(FOR_GENERATED_COMMANDS) {
        assert!(all.contains(name), "{name} is listed here, but planted nowhere");
    }
    let (mut inner, outer, generated) = suites();
    let wanted = std::env::var("SUNSTAR_BUG").unwrap_or_default();
    let mistakes = all.iter().filter(|it| it.contains(&wanted));
    let mistakes = mistakes.filter(|it| !FOR_THE_SIMULATOR.contains(it));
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
        assert!(!fails_anyway, "{}: fails without any mistake: {found}", self.binary.display());
        Some(found)
    }

    /// The first test that fails in a process that makes `mistake`.
    #[expect(clippy::disallowed_methods, reason = "what is found late does not count")]
    fn first_failure(&self, mistake: Option<&str>) -> Option<Failure> {
        let mut command = Command::new(&self.binary);
        command.args(self.arguments).stdout(Stdio::piped()).stderr(Stdio::null());
        if let Some(mistake) = mistake {
            command.env("SUNSTAR_MISTAKE", mistake);
        }
        let begun = Instant::now();
        let mut process = command.spawn().expect("a test binary runs");
        let said = BufReader::new(process.stdout.take().expect("piped"));
        let mut lines = said.lines().map_while(Result::ok);
        let failed = lines.find_map(|line| {
            let test = line.strip_prefix("test ")?.strip_suffix(" ... FAILED")?;
            Some(Failure::Test(test.trim_end_matches(" - should panic").to_owned()))
        });
        if failed.is_some() {
            _ = process.kill();
        }
        let status = process.wait().expect("it ran");
        let failed = failed.or_else(|| (!status.success()).then_some(Failure::Abort(status)));
        failed.filter(|_| mistake.is_none() || begun.elapsed() < PATIENCE)
    }
}

/// The suites of single modules, that of whole reactors and the generated test, as `cargo test` builds them.
fn suites() -> ([Suite<'static>; 7], Suite<'static>, Suite<'static>) {
    let inner: [(_, &[_]); 7] = [
        ("sunstar_merge", &[]),
        ("client_units", &[]),
        ("sunstar_txn", &[]),
        ("sunstar_store", &[]),
        ("sunstar_kv", &["--skip", "tests::states::"]),
        ("sunstar_wal", &[]),
        ("reactor_units", &["movement::"]),
    ];
    let mut cargo = Command::new(env!("CARGO"));
    // Cargo sets these for this test. `ring` watches them, and would be built again with all that uses it.
    let is_ours =
        |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_ours)) {
        cargo.env_remove(name);
    }
    let output = cargo
        .args([
            "test",
            "--no-run",
            "--lib",
            "--test=reactor",
            "--test=*_units",
            "--message-format",
            "json",
        ])
        .stderr(Stdio::inherit())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "the suites cannot be built");
    let said = String::from_utf8(output.stdout).expect("text");
    let binary = |name: &str| -> PathBuf {
        let executables = said.lines().filter_map(|line| {
            let (_, rest) = line.split_once("\"executable\":\"")?;
            rest.split_once('"').map(|(path, _)| path)
        });
        let mut ours = executables.filter(|path| path.contains(&format!("/deps/{name}-")));
        ours.next().unwrap_or_else(|| panic!("cargo says nothing of {name}")).into()
    };
    // Backups, and those that try every byte, take long and find nothing that others do not.
    let outer: (_, &[_]) = ("reactor", &["--skip", "every_", "--skip", "backup::"]);
    let suite = |(name, arguments)| Suite { binary: binary(name), arguments };
    (inner.map(suite), suite(outer), suite(("sunstar_kv", &["tests::states::"])))
}

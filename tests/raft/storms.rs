//! Runs many seeds of random faults (`storm`), and checks that every kind of event occurred.

use std::panic::{self, AssertUnwindSafe};

use crate::storm::Storm;
use crate::tally::Tally;

/// The events that must occur at least once for the runs to be meaningful.
const MUST_HAPPEN: &[&str] = &[
    "messages lost",
    "messages doubled",
    "messages late",
    "completions",
    "completions out of order",
    "proposals",
    "proposals together",
    "detectors right",
    "detectors wrong",
    "proposals refused",
    "submissions done",
    "submissions rejected",
    "submissions unknown",
    "reads",
    "reads refused",
    "reads confirmed",
    "reads under a lease",
    "reads failed",
    "snapshots moved",
    "snapshots lost",
    "snapshots installed",
    "evictions",
    "old entries read",
    "old entries gone",
    "links reset",
    "links cut",
    "links cut one way",
    "leaders cut off",
    "crashes with all written",
    "crashes before a write",
    "crashes between writes",
    "crashes after a write",
    "restarts",
    "disks that forgot entries",
    "disks that forgot votes",
    "disks that forgot everything",
    "doubts that ended",
    "transfers",
    "transfers refused",
    "successors that stood",
    "changes",
    "changes by stages",
    "changes refused",
    "changes committed",
    "elections",
    "entries committed",
    "entries replaced",
    "calms",
    "calms with one away",
    "groups that fell silent",
    "quiet leaders lost",
    "quiet leaders restarted",
];

/// The events that must occur in runs whose hosts always restart with the same seed and clock value.
const MUST_HAPPEN_TO_PLAIN_HOSTS: &[&str] = &[
    "first starts",
    "restarts",
    "requests held for the disk",
    "messages doubled",
    "messages late",
    "submissions done",
    "submissions rejected",
    "reads confirmed",
    "disks that forgot entries",
    "disks that forgot everything",
    "doubts that ended",
];

/// What each once found:
/// - 8323: a leader whose transfer failed went on with a joint configuration before it had committed an entry.
/// - 17982990391864: the first candidate lost its disk before anybody heard of it, and its own vote counted against it.
const ONCE_BROKEN: &[u64] = &[8323, 17_982_990_391_864];

#[test]
fn what_once_broke_a_law_does_so_no_more() {
    for &seed in ONCE_BROKEN {
        run_or_report(seed, &mut Storm::new(seed));
    }
}

#[test]
fn storms_break_no_law_and_pass() {
    run_all(Storm::new, MUST_HAPPEN);
}

#[test]
fn storms_of_hosts_without_randomness_break_no_law_and_pass() {
    run_all(Storm::of_plain_hosts, MUST_HAPPEN_TO_PLAIN_HOSTS);
}

#[test]
fn storms_with_the_default_settings_break_no_law_and_pass() {
    run_all(Storm::with_defaults, MUST_HAPPEN_TO_PLAIN_HOSTS);
}

fn run_all(storm: fn(u64) -> Storm, must_happen: &[&str]) {
    let (mut tally, seeds) = (Tally::default(), seeds());
    let count = seeds.end - seeds.start;
    for seed in seeds {
        let mut storm = storm(seed);
        storm.world.trace = (count == 1).then(Vec::new);
        run_or_report(seed, &mut storm);
        tally.add(&storm.world.laws.tally);
    }
    println!("{count} storms\n{tally}");
    if count >= 100 {
        let missing: Vec<_> = must_happen.iter().filter(|what| tally.get(what) == 0).collect();
        assert!(missing.is_empty(), "never happened: {missing:?}");
    }
}

#[test]
fn a_seed_replays_exactly() {
    let replay = |seed| {
        let mut storm = Storm::new(seed);
        storm.world.trace = Some(Vec::new());
        storm.run();
        storm.world.trace.expect("traced")
    };
    let mut lines = 0;
    for seed in 0..5 {
        let first = replay(seed);
        lines += first.len();
        assert!(first == replay(seed), "seed {seed} went another way");
    }
    assert!(lines > 5_000, "traces of {lines} lines");
}

/// Which seeds to run: `SUNSTAR_RAFT_SEEDS=from..to`, or the usual ones.
fn seeds() -> std::ops::Range<u64> {
    let Ok(range) = std::env::var("SUNSTAR_RAFT_SEEDS") else { return 0..300 };
    let (from, to) = range.split_once("..").expect("SUNSTAR_RAFT_SEEDS=from..to");
    from.parse().expect("a seed")..to.parse().expect("a seed")
}

/// Runs a seed. If it fails, prints the seed, and also the trace if one was recorded.
fn run_or_report(seed: u64, storm: &mut Storm) {
    let Err(error) = panic::catch_unwind(AssertUnwindSafe(|| storm.run())) else { return };
    let trace = storm.world.trace.iter().flatten();
    trace.for_each(|line| eprintln!("{line}"));
    let next = seed + 1;
    eprintln!(
        "again, with a trace: SUNSTAR_RAFT_SEEDS={seed}..{next} cargo test --test raft storm"
    );
    panic::resume_unwind(error)
}

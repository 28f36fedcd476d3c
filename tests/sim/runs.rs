//! Tests complete simulator runs, as `sunstar-sim` performs them.

use std::collections::BTreeMap;

use sunstar::sim::{Report, RunMonitor, RunOptions, has_gateways, run};
use sunstar_testbed::extent;

/// Runs a seed and asserts that the simulator found no failure.
pub(super) fn run_passing(seed: u64, options: &RunOptions) -> Report {
    let report = run(seed, options, &mut RunMonitor { trace: false, on_update: &mut |_| {} });
    assert_eq!(report.failure, None, "seed {seed}, {options:?}");
    report
}

#[test]
fn redis_clients_meet_all_that_is_checked() {
    let mut missing = vec![
        "aborted",
        "committed",
        "expiry in a feed",
        "function",
        "gap in a feed",
        "invalidation",
        "listing of a feed",
        "moved",
        "repeated",
        "reply limit",
        "script",
        "trial ran",
        "long string written",
        "woken",
        "write in a feed",
    ];
    let found = (0..30).filter(|&seed| has_gateways(seed)).any(|seed| {
        let report = run_passing(seed, &RunOptions::default());
        missing.retain(|&event| !report.redis.contains_key(event));
        missing.is_empty()
    });
    assert!(found, "{missing:?}");
}

#[test]
fn service_goes_on_while_a_fault_lasts() {
    use sunstar::sim::LastingFaultKind::{
        Clocks, Disk, Laggard, Link, Loss, Memory, Quorum, Sessions,
    };
    let kinds = [
        (Link, "bridge"),
        (Memory, "crash"),
        (Disk, "disk-full"),
        (Laggard, "partition"),
        (Clocks, "clock-set"),
        (Sessions, "sessions-full"),
        (Quorum, "quorum-lost"),
        (Loss, "group-lost"),
    ];
    for (kind, fault) in kinds.into_iter().step_by(extent(6, 1)) {
        let limits = RunOptions { siege: Some(kind), ..RunOptions::default() };
        let report = run_passing(1, &limits);
        assert!(report.faults.contains_key(fault) && report.slots_moved > 10, "{report:?}");
        assert!(kind != Laggard || report.map_changes > 200, "{report:?}");
    }
}

#[test]
fn the_shard_map_changes_under_faults_and_every_slot_gets_where_it_belongs() {
    let limits = RunOptions { map_changes: Some(40), ..RunOptions::default() };
    let mut happened = BTreeMap::new();
    let times = extent(1, 3);
    let wanted = ["move", "join", "leave", "add-node", "drain", "crash", "partition", "transfer"];
    // Which faults a seed meets changes with the timing of every message.
    let found = (0..times + 2).any(|seed| {
        let report = run_passing(seed, &limits);
        assert!(report.map_changes >= 40 && report.slots_moved > 1_000, "{report:?}");
        for (fault, count) in report.faults {
            *happened.entry(fault).or_insert(0) += count;
        }
        let has_happened = |&fault: &&str| happened.get(fault).is_some_and(|&count| count >= times);
        seed + 1 >= times && wanted.iter().all(has_happened)
    });
    assert!(found, "{happened:?}");
}

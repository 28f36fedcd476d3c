//! Two clusters on one pool of addresses go through what operators do over the years.

use sunstar::sim::{RunMonitor, RunOptions, run};

#[test]
fn no_history_of_a_cluster_loses_a_write_or_stops_it() {
    let limits = RunOptions { lives: true, ..RunOptions::default() };
    let mut missing =
        vec!["revive", "revive-wiped", "wipe", "roll-back", "lose-tail", "lose-spares", "rebuild"];
    let found = (0..12).any(|seed| {
        let report = run(seed, &limits, &mut RunMonitor { trace: false, on_update: &mut |_| {} });
        assert_eq!(report.failure, None, "seed {seed}");
        missing.retain(|&event| !report.faults.contains_key(event));
        missing.is_empty()
    });
    assert!(found, "{missing:?}");
}

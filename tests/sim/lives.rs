//! Simulates years of operator actions on two clusters that share a pool of addresses.

use sunstar::sim::RunOptions;

use crate::runs::run_passing;

#[test]
fn no_history_of_a_cluster_loses_a_write_or_stops_it() {
    let limits = RunOptions { lives: true, ..RunOptions::default() };
    let mut missing = vec![
        "revive",
        "revive-wiped",
        "wipe",
        "roll-back",
        "lose-tail",
        "lose-file",
        "lose-spares",
        "rebuild",
        "roll-out",
        "cut-link",
        "absence",
        "readdress",
    ];
    let found = (0..12).any(|seed| {
        let report = run_passing(seed, &limits);
        assert!(report.redis["write in a feed"] >= 50, "{report:?}");
        missing.retain(|&event| !report.faults.contains_key(event));
        missing.is_empty()
    });
    assert!(found, "{missing:?}");
}

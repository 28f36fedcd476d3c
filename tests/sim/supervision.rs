//! A cluster spreads over zones, replaces nodes and evens out bytes by itself, while faults go on and histories are checked.

use sunstar::base::Micros;
use sunstar::sim::{RunMonitor, RunOptions, run};

#[test]
fn the_steps_that_a_cluster_takes_in_a_storm_lose_nothing() {
    let by_hand = ["join", "leave", "move", "add-node", "drain", "reconfigure", "transfer"];
    let without = by_hand.into_iter().chain(["disk-lost"]).map(str::to_owned).collect();
    // Bytes are evened out only in a calm.
    let faults_until = Some(Micros::from_secs(35));
    let limits = RunOptions { supervised: true, without, faults_until, ..RunOptions::default() };
    let report = run(0, &limits, &mut RunMonitor { trace: false, on_update: &mut |_| {} });
    assert_eq!(report.failure, None);
    let has = |event| report.redis.contains_key(event);
    assert!(has("report while spread over zones"), "{report:?}");
    assert!(has("report while a node holds nothing"), "{report:?}");
    assert!(report.slots_moved > 0, "{report:?}");
}

#[test]
fn every_group_gets_its_voters_back_when_disks_are_lost_or_return() {
    let by_hand = ["join", "leave", "move", "add-node", "drain", "reconfigure"];
    let limits = RunOptions {
        supervised: true,
        without: by_hand.map(str::to_owned).into(),
        ..RunOptions::default()
    };
    let mut missing = vec!["node let in", "volume returned after a group put it out"];
    let found = (0..20).any(|seed| {
        let report = run(seed, &limits, &mut RunMonitor { trace: false, on_update: &mut |_| {} });
        assert_eq!(report.failure, None, "seed {seed}");
        missing.retain(|&event| !report.redis.contains_key(event));
        missing.is_empty()
    });
    assert!(found, "{missing:?}");
}

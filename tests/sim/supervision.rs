//! A cluster spreads over zones, replaces nodes and evens out bytes by itself, while faults go on and histories are checked.

use sunstar::base::Micros;
use sunstar::sim::RunOptions;

use crate::runs::run_passing;

#[test]
fn the_steps_that_a_cluster_takes_in_a_storm_lose_nothing() {
    let by_hand = ["join", "leave", "move", "add-node", "drain", "reconfigure", "transfer"];
    let without = by_hand.into_iter().chain(["disk-lost"]).map(str::to_owned).collect();
    // The cluster balances bytes only after the faults have ended.
    let faults_until = Some(Micros::from_secs(35));
    let limits = RunOptions { supervised: true, without, faults_until, ..RunOptions::default() };
    let report = run_passing(0, &limits);
    let has = |event| report.redis.contains_key(event);
    assert!(has("report while spread over zones"), "{report:?}");
    assert!(has("report while a node holds nothing"), "{report:?}");
    assert!(report.slots_moved > 0, "{report:?}");
}

#[test]
fn every_group_gets_its_voters_back_when_disks_are_lost_or_return() {
    let by_hand = ["join", "leave", "move", "add-node", "drain", "reconfigure"];
    let without = by_hand.map(str::to_owned).into();
    let limits = RunOptions { supervised: true, without, ..RunOptions::default() };
    let mut missing = vec!["node let in", "volume returned after a group put it out"];
    let found = (0..20).any(|seed| {
        let report = run_passing(seed, &limits);
        missing.retain(|&event| !report.redis.contains_key(event));
        missing.is_empty()
    });
    assert!(found, "{missing:?}");
}

//! Without faults, no timeout fires, nothing is sent again, and no client gets a transient error.

use sunstar::base::Micros;
use sunstar::sim::RunOptions;
use sunstar::wire::retries::RetryCounts;

use crate::runs::run_passing;

fn run_calmly(seeds: std::ops::Range<u64>) {
    for seed in seeds {
        let report = run_passing(seed, &RunOptions { calm: true, ..RunOptions::default() });
        assert!(report.faults.keys().all(|kind| kind == "move"), "{report:?}");
        assert!(report.redis["request of the tour"] >= 20, "{report:?}");
        assert!(report.redis["write in a feed"] >= 10, "{report:?}");
    }
}

// The eight seeds of these two tests have every pair of settings.

#[test]
fn nothing_waits_without_a_cause_among_near_nodes() {
    run_calmly(0..4);
}

#[test]
fn nothing_waits_without_a_cause_between_regions() {
    run_calmly(4..8);
}

#[test]
fn the_first_shared_commit_between_regions_is_not_overdue() {
    run_passing(1_798_950_470_244, &RunOptions { calm: true, ..RunOptions::default() });
}

#[test]
fn a_group_that_adopts_a_map_late_offers_no_slot_that_was_requested() {
    run_passing(1_798_951_062_257, &RunOptions { calm: true, ..RunOptions::default() });
}

#[test]
fn faults_cause_timeouts_and_repeats_that_are_counted() {
    let until = Some(Micros::from_secs(10));
    let options =
        RunOptions { faults_until: until, commands_until: until, ..RunOptions::default() };
    RetryCounts::take();
    assert!((0..5).any(|seed| {
        run_passing(seed, &options);
        let RetryCounts { timeouts, repeats, .. } = RetryCounts::of_thread();
        timeouts.iter().sum::<u64>() > 0 && repeats.iter().sum::<u64>() > 0
    }));
}

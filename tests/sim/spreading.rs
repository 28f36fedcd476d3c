//! A new cluster gathers its slots and spreads them under load, while pipelines are checked for their order.

use sunstar::base::Micros;
use sunstar::sim::RunOptions;

use crate::runs::run_passing;

#[test]
fn pipelines_keep_their_order_and_meet_no_error_through_the_first_spreading() {
    let limits =
        RunOptions { spreading: true, faults_until: Some(Micros(0)), ..RunOptions::default() };
    let report = run_passing(0, &limits);
    let count = |event| report.redis.get(event).copied().unwrap_or(0);
    assert!(count("pipeline while gathering") > 20, "{report:?}");
    assert!(count("pipeline while spreading") > 20, "{report:?}");
    assert_eq!(count("error while spreading"), 0, "{report:?}");
}

//! Tests that different calls get different random numbers.

use std::collections::BTreeSet;

use super::*;

const MATH_RANDOM_SCRIPT_CALL: [&str; 6] = ["RUN", "", "", "", "return math.random(1e9)", "0"];

#[test]
fn scripts_draw_different_numbers_although_time_and_index_advance_together() {
    let distinct = |version| {
        let mut host = TestHost::at_version(version);
        let draw = |_| {
            host.now_ms = 1_024 + host.machine.applied().0.next().0;
            host.call(&MATH_RANDOM_SCRIPT_CALL)
        };
        (0..100).map(draw).collect::<BTreeSet<_>>().len()
    };
    assert_eq!(distinct(ClusterVersion::NEWEST), 100);
    assert_eq!(distinct(ClusterVersion::SIXTH), 1, "released entries replay as they ran");
}

#[test]
fn two_groups_draw_different_numbers_at_one_time_and_index() {
    let draw = |slot| TestHost::new().call_slot(slot, &call_of(MATH_RANDOM_SCRIPT_CALL));
    assert_ne!(draw(slot()), draw(cross::other_slot()));
}

//! Tests that leaders on every core stay in the leader zone while that zone has a member.

use std::collections::BTreeSet;

use sunstar_testbed::{Cluster, wait_until};

use crate::support::{THREE_SMP2, set_each, testbed};

#[test]
fn the_groups_of_a_node_that_crashes_are_led_by_the_other_one_in_its_zone() {
    let mut cluster = testbed().prepare(THREE_SMP2);
    cluster.pass(&["--leader-zone=a", "--groups=16"]);
    set_each(&mut cluster, "zone", ["a", "b", "a"]);
    cluster.start_all();
    let await_leaders = |cluster: &Cluster, nodes: &[u64]| {
        let leaders = || cluster.leaders().map(|it| it.into_values().collect::<BTreeSet<_>>());
        wait_until("the zone has all leaders", || leaders().is_some_and(|it| it.iter().eq(nodes)));
    };
    await_leaders(&cluster, &[1, 3]);
    cluster.remove(0).kill();
    await_leaders(&cluster, &[3]);
}

//! Leaders stay in their zone while it has a member, on every core.

use std::collections::BTreeSet;

use sunstar_testbed::{Cluster, Shape, wait_until};

use crate::support::testbed;

#[test]
fn the_groups_of_a_node_that_crashes_are_led_by_the_other_one_in_its_zone() {
    let mut cluster = testbed().prepare(Shape { nodes: 3, smp: 2 });
    cluster.pass(&["--leader-zone=a", "--groups=16"]);
    for (position, zone) in ["a", "b", "a"].into_iter().enumerate() {
        cluster.node(position).config_mut().set("zone", zone);
    }
    cluster.start_all();
    let await_leaders = |cluster: &Cluster, nodes: &[u64]| {
        wait_until("all groups are led in the zone", || {
            cluster
                .leaders()
                .is_some_and(|it| it.values().collect::<BTreeSet<_>>().into_iter().eq(nodes))
        });
    };
    await_leaders(&cluster, &[1, 3]);
    cluster.remove(0).kill();
    await_leaders(&cluster, &[3]);
}

//! Tests clusters that start with several leaders per group (`--lanes`).

use sunstar::base::GroupId;
use sunstar_testbed::{Node, wait_until};

use crate::support::lanes::await_merging;
use crate::support::{THREE_SMP2, connect, restart_wiped, testbed};

/// Starts a node with another number of lanes than its cluster, and then takes the flag away.
fn assert_refuses(node: &mut Node, lanes: u16, cause: &str) {
    node.config_mut().set("lanes", lanes);
    node.start();
    assert!(!node.await_exit().success());
    assert!(node.log_since_start().contains(cause), "{}", node.log_since_start());
    node.config_mut().unset("lanes");
}

#[test]
fn the_founders_lanes_hold_for_all_nodes_and_all_starts() {
    let mut cluster = testbed().prepare(THREE_SMP2);
    cluster.set("groups", 1);
    cluster.node(0).config_mut().set("lanes", 3);
    cluster.node(0).start();
    assert_refuses(cluster.node(1), 2, "n1 runs with --lanes 3");
    cluster.nodes().iter_mut().skip(1).for_each(Node::start);
    cluster.await_leaders();
    await_merging(&cluster, GroupId(1), 3);
    assert_eq!(connect(&cluster).append(b"k", b"a").unwrap().value, 1);

    cluster.kill_all();
    assert_refuses(cluster.node(0), 1, "began with --lanes 3");
    cluster.start_all();
    await_merging(&cluster, GroupId(1), 3);
    assert_eq!(connect(&cluster).append(b"k", b"b").unwrap().value, 2);

    // A founder that has lost its disk and its flag still knows its cluster.
    let founder = cluster.node(0);
    founder.config_mut().set("initial-cluster-state", "existing");
    restart_wiped(founder);
    founder.await_log("by another data directory");
}

#[test]
fn a_lane_is_preferred_where_it_was_moved() {
    let cluster = testbed().start_with(THREE_SMP2, &["--groups=1", "--lanes=2"]);
    let ctl = cluster.ctl();
    ctl.await_health();
    let preferred = || ctl.done(&["groups"])["groups"][0]["other_leaders"][0].clone();
    assert_eq!(preferred(), 2);
    // The note to the shard master is lost if that has no leader at the moment, or the cluster is not at its version yet.
    wait_until("the map prefers n3", || {
        ctl.json(&["move-leader", "g1.1", "n3"]);
        preferred() == 3
    });
    wait_until("n3 leads", || cluster.await_leader_of_each()[&GroupId(1).with_lane(1).0] == 3);
}

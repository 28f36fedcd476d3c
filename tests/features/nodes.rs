//! Tests adding and removing nodes and groups, and moving slots, with `sunstar ctl` and real processes.

use sunstar_test_appends::{append_during, assert_all_found};
use sunstar_testbed::{Node, NodeConfig, free_address};

use crate::support::{THREE, node_ids, sunstar, testbed};

const CLIENTS: usize = 6;

#[test]
fn a_fourth_node_joins_starts_again_and_another_of_its_name_is_refused() {
    let mut cluster = testbed().start(THREE);
    cluster.join(4, 2);
    cluster.ctl().await_health();
    assert_eq!(node_ids(&cluster.ctl().done(&["nodes"])), [1, 2, 3, 4]);

    let config = cluster.node(3).config().clone();
    assert!(cluster.node(3).terminate().success());
    cluster.node(3).start();
    cluster.ctl().await_health();
    let map = sunstar(["inspect", "map", config.data_dir.to_str().unwrap()]);
    assert!(map.status.success() && String::from_utf8_lossy(&map.stdout).contains("n4"), "{map:?}");

    // While n4 is up, other nodes try to join with its ID, its addresses, or both.
    let elsewhere = cluster.config_to_join(5);
    let mut in_its_place = elsewhere.clone();
    in_its_place.set("join-as", format!("{}/{}", config.peer, config.client));
    let mut mistyped = elsewhere.clone();
    mistyped.set("join-as", format!("{}/{}", elsewhere.peer, free_address()));
    for (config, [cause, hint]) in [
        (mistyped, ["nothing answers at the client address", "--join-as"]),
        (NodeConfig { id: 4, ..elsewhere }, ["n4 is in the cluster already", "--node-id"]),
        (NodeConfig { id: 4, ..in_its_place.clone() }, ["n4 is in the cluster already", "up"]),
        (in_its_place, ["n4 has one of the addresses", "--node-id"]),
    ] {
        let mut node = Node::new(config);
        node.assert_start_fails(cause);
        assert!(node.log_since_start().contains(hint), "{hint}");
    }
}

#[test]
fn groups_slots_and_nodes_come_and_go_under_load() {
    let mut cluster = testbed().start(THREE);
    let targets = cluster.targets();
    let ledgers = append_during(&targets, CLIENTS, |progress| {
        progress.await_more("at first", 10);
        cluster.ctl().done(&["join", "--groups", "2", "--wait"]);
        progress.await_more("with two groups more", 10);
        cluster.join(4, 1);
        cluster.ctl().await_health();
        progress.await_more("with a fourth node", 10);
        cluster.ctl().done(&["move", "--half-of", "g1", "--to", "g2", "--wait"]);
        cluster.ctl().done(&["leave", "g5", "--wait"]);
        cluster.ctl().done(&["forget", "g5"]);
        progress.await_more("with other owners", 10);
        cluster.ctl().done(&["drain", "n1", "--wait"]);
        progress.await_more("with one node drained", 10);
        let view = cluster.ctl().done(&["decommission", "n1"]);
        assert_eq!(node_ids(&view), [2, 3, 4]);
        assert!(cluster.remove(0).terminate().success());
        progress.await_more("without it", 10);
        cluster.ctl().await_health();
    });
    assert_all_found(&targets[1..], &ledgers);
    cluster.assert_replicas_agree();
    let (_, view) = cluster.ctl().json(&["epochs"]);
    assert!(view["history"].as_array().expect("a list").len() >= 7, "{view}");
}

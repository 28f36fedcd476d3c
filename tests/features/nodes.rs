//! Tests adding and removing nodes and groups, and moving slots, with `sunstar ctl` and real processes.

use std::fs;

use serde_json::{Value, json};
use sunstar_test_appends::{append_during, assert_all_found};
use sunstar_testbed::{Ctl, Node, NodeConfig, free_address, http, wait_until};

use crate::support::{ONE, THREE, items, node_ids, sunstar, testbed};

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

    // One address shows all nodes, and the exit code is still that node's alone.
    let ctl = cluster.node(0).ctl();
    let of_n4 = |field: &str| ctl.json(&["status"]).1["overview"]["nodes"][3][field].clone();
    wait_until("n1 shows n4 as ready", || of_n4("ready") == true);
    cluster.node(3).pause();
    wait_until("n1 shows n4 as down", || of_n4("up") == false);
    wait_until("n1 is ready without it", || ctl.json(&["status"]).0 == 0);
    wait_until("the shard master misses it too", || {
        ctl.json(&["join", "--members=n1,n2,n4", "--dry-run"]).1["reason"] == "node-down"
    });
}

#[test]
fn a_single_node_keeps_an_address_that_was_set_by_hand_until_it_moves() {
    let public = free_address().to_string();
    let listed = |node: &Node| node.ctl().done(&["nodes"])["nodes"][0]["client_address"].clone();
    let set_by_hand = |node: &Node| {
        let (admin, peer) = (node.config().admin, node.config().peer);
        let body = json!({"operation": "add-node", "node": 1, "client_address": public, "peer_address": peer});
        assert_eq!(http::post(admin, "/placement", &body.to_string()).expect("an answer").0, 200);
    };
    let assert_kept_at_restart = |node: &mut Node| {
        assert!(node.terminate().success());
        node.start();
        node.await_ready();
        node.ctl().await_health();
        assert_eq!(listed(node), public);
        // A correction could still be on its way, but a node that makes one does not log this.
        node.await_log("where it does not listen");
    };
    let mut cluster = testbed().prepare(ONE);
    let node = cluster.node(0);
    node.config_mut().unset("initial-nodes");
    node.start();
    node.await_ready();
    let record = node.config().data_dir.join("addresses");
    let first = node.config().client;
    for moved in [free_address(), first] {
        set_by_hand(node);
        assert_kept_at_restart(node);

        node.kill();
        node.config_mut().client = moved;
        node.start();
        node.await_ready();
        wait_until("the map has the new address", || listed(node) == moved.to_string());
        let is_recorded = |text: String| text.trim().ends_with(&moved.to_string());
        wait_until("the node knows that", || fs::read_to_string(&record).is_ok_and(is_recorded));
    }
    set_by_hand(node);
    wait_until("the node has stored that map", || {
        let map = fs::read(node.config().data_dir.join("map")).expect("a map");
        String::from_utf8_lossy(&map).contains(&public)
    });
    // The directory of an earlier release has no record.
    fs::remove_file(&record).expect("it was recorded");
    assert_kept_at_restart(node);
}

fn assert_refused(ctl: &Ctl, line: &str, cause: &str) {
    let (code, refusal) = ctl.json(&line.split(' ').collect::<Vec<_>>());
    assert!(code == 1 && refusal["message"].to_string().contains(cause), "{line}: {refusal}");
}

/// Adds g6 on named nodes, and has it leave and return on others. Needs four nodes, and g5 to be forgotten.
fn join_leave_and_return(ctl: &Ctl) {
    let g6 = |words: &[&str]| items(&ctl.done(words)["groups"]).last().cloned().expect("a group");
    let join = ["join", "g6", "--members=n4,n2,n3", "--lanes=2", "--wait"];
    for _ in 0..2 {
        let joined = g6(&join);
        assert_eq!([&joined["group"], &joined["members"]], [&json!(6), &json!([2, 3, 4])]);
    }
    for (line, cause) in [
        ("join g5", "forgotten"),
        ("join g8", "there is no g8"),
        ("join g0", "not a group that can own slots"),
        ("join g6 --members=n1,n2,n3", "with other members"),
        ("join g6 --lanes=3", "--lanes 2"),
        ("join --members=n1,n2,n9", "n9 is not in the cluster"),
        ("join --members=n1,n2,n2", "n2 is named twice"),
        ("join --members=n1", "must be 3"),
        ("query 999", "does not exist"),
    ] {
        assert_refused(ctl, line, cause);
    }
    assert_eq!(g6(&["leave", "g6", "--wait"])["left"], true);
    let back = g6(&["join", "g6", "--members=n1,n3,n4", "--wait"]);
    assert_eq!([&back["left"], &back["slot_count"]], [&json!(false), &json!(3276)]);
    assert_eq!(ctl.done(&["group", "members", "g6.1"])["voters"], json!([1, 3, 4]));
}

/// Checks epoch 1 of a cluster that began with three groups and has changed since.
fn assert_first_map_is_as_it_was(node: &Node) {
    let query = r#"{"operation":"query","epoch":1}"#;
    let (ctl, mut body) = (node.ctl(), String::new());
    wait_until("the shard master answers", || {
        body = http::post(node.config().admin, "/placement", query).expect("an answer").1;
        body.contains("slot_count")
    });
    assert!(!body.contains("arriving"), "{body}");
    assert_eq!(ctl.done(&["query", "1"]), serde_json::from_str::<Value>(&body).expect("JSON"));
    assert!(ctl.done(&["nodes", "--epoch=1"])["nodes"][0]["up"].is_null());
    for key in [&["--find=foo"][..], &["--find=a{foo}b"], &["--find=00ff7b666f6f7d", "--hex-key"]] {
        let found = ctl.done(&[&["query", "1"], key].concat());
        assert_eq!([&found["slot"], &found["group"]], [12_182, 3], "{key:?}");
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
        join_leave_and_return(&cluster.ctl());
        assert_first_map_is_as_it_was(cluster.node(0));
        progress.await_more("with other owners", 10);
        cluster.ctl().done(&["drain", "n1", "--wait"]);
        assert_refused(&cluster.ctl(), "join --members=n1,n2,n3", "n1 is drained");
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

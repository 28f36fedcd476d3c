//! Tests the changes of nodes, groups and slots that a cluster refuses, or that a node misses.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};

use serde_json::{Value, json};
use sunstar_testbed::{Cluster, Ctl, Shape, free_address, http, wait_until};

use crate::support::{ONE, THREE, items, node_ids, testbed, version_max};

#[test]
fn a_node_whose_program_is_older_than_the_cluster_is_not_added() {
    let as_an_older_node = ["Connection: close", "Content-Type: application/json"];
    let by_hand = [as_an_older_node[0], as_an_older_node[1], "Accept: */*"];
    for (version, route, headers, is_added) in [
        (9, "POST /placement", &as_an_older_node[..], false),
        (9, "POST /placement?supports=8", &by_hand, false),
        (10, "POST /placement?supports=9", &by_hand, false),
        (9, "POST /placement?supports=9", &by_hand, true),
        (10, "POST /placement", &by_hand, true),
    ] {
        let cluster = testbed().start_with(ONE, &[&version_max(version)]);
        let node = &cluster.all()[0];
        wait_until("all groups have the version", || {
            let status: Value = serde_json::from_str(&node.get("/status").1).unwrap_or_default();
            let groups: Vec<_> = items(&status["cores"][0]["groups"]).collect();
            !groups.is_empty() && groups.iter().all(|it| it["version"] == version)
        });
        let [client, peer] = [free_address(), free_address()].map(|it| it.to_string());
        let body = json!({"operation": "add-node", "node": 2, "client_address": client, "peer_address": peer});
        let timeout = std::time::Duration::from_mins(1);
        let answer = http::request(node.config().admin, route, headers, &body.to_string(), timeout);
        let (code, text) = answer.expect("it runs");
        assert_eq!(code, if is_added { 200 } else { 409 }, "{text}");
        assert_eq!(text.contains("too old to join") && text.contains("or a later one"), !is_added);
    }
}

#[test]
fn a_node_does_not_join_a_cluster_whose_version_it_does_not_serve() {
    let mut cluster = testbed().start(ONE);
    let (admin, seed) =
        (cluster.all()[0].config().admin, TcpListener::bind("127.0.0.1:0").unwrap());
    let mut config = cluster.config_to_join(2);
    config.join_through(seed.local_addr().unwrap());
    // The seed passes every request on to the node, but shows an older version in its status.
    let pass_on = move || {
        for mut caller in seed.incoming().flatten() {
            let mut request = [0; 4_096];
            let length = caller.read(&mut request).unwrap();
            if request.starts_with(b"GET /status") {
                let body = r#"{"cores":[{"groups":[{"group":0,"version":8}]}]}"#;
                let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
                _ = caller.write_all((head + body).as_bytes());
            } else if let Ok(mut node) = TcpStream::connect(admin) {
                node.write_all(&request[..length]).unwrap();
                _ = std::io::copy(&mut node, &mut caller);
            }
        }
    };
    std::thread::Builder::new().spawn(pass_on).unwrap();
    let joiner = cluster.add(config);
    joiner.start();
    joiner.await_log("the cluster is at version 8");
    let (_, map) = cluster.all()[0].get("/placement");
    assert!(map.contains("\"node\":1") && !map.contains("\"node\":2"), "{map}");
}

#[test]
fn what_cannot_be_is_refused_with_the_reason() {
    let mut cluster = testbed().start(THREE);
    for (words, reason) in [
        (&["leave", "g99"][..], "unknown-group"),
        (&["leave", "g1,g2,g3"], "refused"),
        (&["move", "5", "--to", "g99"], "unknown-group"),
        (&["move", "--half-of", "g99", "--to", "g1"], "invalid"),
        (&["drain", "n9"], "unknown-node"),
        (&["forget", "g1"], "refused"),
        (&["drain", "n1"], "refused"),
        (&["decommission", "n1"], "refused"),
        (&["move-leader", "g1", "n9"], "unknown-node"),
        (&["move-leader", "g99", "n1"], "unknown-group"),
        (&["groups", "--epoch", "99"], "refused"),
    ] {
        assert_refused(&cluster, words, reason);
    }
    assert_eq!(cluster.ctl().json(&["move", "7-3", "--to", "g1"]).0, 2);
    cluster.ctl().done(&["group", "remove", "g1", "n3"]);
    cluster.ctl().done(&["group", "remove", "g1", "n2"]);
    assert_refused(&cluster, &["group", "remove", "g1", "n1"], "last-voter");
    cluster.ctl().done(&["group", "set", "g1", "n1,n2,n3"]);
    cluster.ctl().await_health();

    assert!(cluster.node(2).terminate().success());
    wait_until("health is lost", || cluster.ctl().json(&["health"]).0 == 1);
    cluster.ctl().done(&["group", "set", "g1", "n1,n3", "--no-wait"]);
    assert_refused(&cluster, &["group", "remove", "g1", "n2"], "under-way");
    cluster.ctl().done(&["group", "set", "g1", "n1,n2,n3"]);

    cluster.node(1).kill();
    wait_until("nobody decides any more", || {
        let (code, refusal) = cluster.ctl().json(&["move", "5", "--to", "g2"]);
        (code, &refusal["reason"]) == (1, &Value::from("no-leader"))
    });
    let (code, health) = cluster.ctl().json(&["health"]);
    let reasons = health["reasons"].to_string();
    let named = ["shard master", "n3 is down", "g1 has no leader"];
    assert!(code == 1 && named.iter().all(|it| reasons.contains(it)), "{reasons}");
    let nobody = Ctl::new(testbed().program(), [free_address()]).command(&["health"]).output();
    let nobody = nobody.expect("the program runs");
    assert_eq!(nobody.status.code(), Some(3), "{nobody:?}");
}

/// Asserts that a `ctl` command is rejected with `reason`, a message and a remedy.
fn assert_refused(cluster: &Cluster, words: &[&str], reason: &str) {
    let (code, refusal) = cluster.ctl().json(words);
    assert_eq!((code, &refusal["reason"]), (1, &Value::from(reason)), "{words:?}: {refusal}");
    for part in ["message", "remedy"] {
        assert!(refusal[part].as_str().is_some_and(|text| !text.is_empty()), "{refusal}");
    }
}

/// The node learns of its removal from the peers that refuse it. Other nodes answer `ctl` in its place.
#[test]
fn a_node_that_was_removed_while_it_stood_still_learns_of_it() {
    let mut cluster = testbed().start(Shape { nodes: 4, smp: 2 });
    cluster.ctl().await_health();
    cluster.node(0).pause();
    // A silent node that is named first delays each request by seconds, and a decommission makes dozens.
    cluster.ctl().done(&["nodes"]);
    let silent_last = cluster.all().iter().rev().map(|node| node.config().admin);
    Ctl::new(testbed().program(), silent_last).done(&["decommission", "n1"]);
    cluster.node(0).resume();
    let status = || serde_json::from_str::<Value>(&cluster.all()[0].get("/status").1);
    wait_until("it knows", || status().is_ok_and(|it| it["removed"] == true));
    let (code, reasons) = cluster.node(0).get("/readyz");
    assert!(code == 503 && reasons.contains("n1 was removed"), "{reasons}");
    cluster.node(0).await_log("was removed from the cluster");
    // n1 is named first, and answers.
    assert_eq!(node_ids(&cluster.ctl().done(&["nodes"])), [2, 3, 4]);
    cluster.ctl().done(&["join", "--groups", "1", "--wait"]);
    // The node remembers its removal, and refuses to start again.
    cluster.node(0).kill();
    cluster.node(0).assert_start_fails("n1 was removed from the cluster, says the shard map");
}

//! Tests the Redis listeners for plain clients and for cluster clients.

use std::net::SocketAddr;

use serde_json::json;
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, free_address, wait_until};

use crate::support::manual::{between, read};
use crate::support::resp::start;
use crate::support::{ONE, STEADY, THREE, set_each, sunstar, testbed};

/// Gives each node a plain listener.
fn serve_plain(cluster: &mut Cluster) -> Vec<SocketAddr> {
    let addresses: Vec<_> = cluster.configs().map(|_| free_address()).collect();
    set_each(cluster, "resp-plain-addr", &addresses);
    addresses
}

#[test]
fn one_cluster_serves_plain_and_cluster_clients() {
    let mut cluster = testbed().prepare(THREE);
    let (for_cluster, for_plain) = (cluster.serve_resp(), serve_plain(&mut cluster));
    cluster.pass(&[STEADY, "--groups=3"]);
    cluster.start_all();
    let mut plain = Connection::connect(for_plain[0]);
    let mut masters: Vec<_> = for_cluster.iter().map(|&it| Connection::connect(it)).collect();
    // A key of each group, in their order.
    let keys = ["b", "c", "a"];
    assert_eq!(plain.ask("MSET b b c c a a"), "+OK");
    wait_until("each node leads its group", || {
        masters.iter_mut().zip(keys).all(|(master, key)| master.ask("KEYS *") == key)
    });

    let is_counted = |redis: &mut Connection, line| redis.ask("INFO keyspace").contains(line);
    assert_eq!(plain.ask_all(&["SELECT 5", "SET a 1 EX 9999", "SELECT 0"]).unwrap(), ["+OK"; 3]);
    wait_until("plain listeners count all keys, and cluster listeners their own", || {
        let mut all = for_plain.iter().map(|&it| Connection::connect(it));
        let lines = ["db0:keys=3,expires=0", "db5:keys=1,expires=1"];
        all.all(|mut it| lines.into_iter().all(|line| is_counted(&mut it, line)))
            && masters.iter_mut().all(|it| is_counted(it, "db0:keys=1,"))
    });

    let moved = format!("-MOVED 15495 {}", for_cluster[2]);
    for (command, to_plain, to_cluster) in [
        ("GET a", "a", &moved[..]),
        ("DBSIZE", ":3", ":1"),
        ("EXISTS a b", ":2", "-CROSSSLOT"),
        ("EVAL return(redis.call('GET','a')) 1 b", "a", "-ERR"),
        ("WATCH a b", "+OK", "-CROSSSLOT"),
        ("CLUSTER COUNTKEYSINSLOT 3300", ":1", ":1"),
    ] {
        assert_eq!(plain.ask(command), to_plain, "{command}");
        let reply = masters[0].ask(command);
        assert!(reply.starts_with(to_cluster), "{command}: {reply}");
    }
    let nodes = masters[0].ask("CLUSTER NODES");
    assert!(for_cluster.iter().all(|it| nodes.contains(&format!("{it}@"))), "{nodes}");

    assert_eq!(masters[1].ask("CONFIG SET notify-keyspace-events EA"), "+OK");
    let mut subscribers = [for_plain[0], for_cluster[0]].map(Connection::connect);
    for subscriber in &mut subscribers {
        subscriber.ask("SUBSCRIBE __keyevent@0__:set");
    }
    let event = |key| format!("message __keyevent@0__:set {key}");
    for key in ["a", "b"] {
        assert_eq!(plain.ask(&format!("SET {key} 1")), "+OK");
        assert_eq!(subscribers[0].receive().unwrap().to_string(), event(key));
    }
    assert_eq!(subscribers[1].receive().unwrap().to_string(), event("b"), "n3 has the other key");

    assert_eq!(masters[0].ask("FLUSHALL"), "+OK");
    assert_eq!(plain.ask_all(&["DBSIZE", "FLUSHALL", "DBSIZE"]).unwrap(), [":2", "+OK", ":0"]);
}

#[test]
fn bench_names_a_wrong_port_of_a_node_with_only_a_plain_listener() {
    let mut cluster = testbed().prepare(ONE);
    let plain = serve_plain(&mut cluster)[0];
    cluster.start_all();
    assert_eq!(Connection::connect(plain).ask("MSET a 1 b 2"), "+OK");
    let config = cluster.all()[0].config();
    for (protocol, address, cause) in [
        ("native", plain, "is a Redis port"),
        ("native", config.admin, "is an admin"),
        ("resp", config.client, "is a port for native clients"),
        ("resp-cluster", plain, "cluster support disabled"),
    ] {
        let output = sunstar(["bench", "--protocol", protocol, "--target", &address.to_string()]);
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains("within 1 s") && said.contains(cause), "{said}");
        assert_eq!(output.status.code(), Some(2));
    }
}

#[test]
fn every_forwarding_node_lists_any_slot_in_the_order_of_a_pipeline() {
    let (_cluster, addresses) = start(THREE, true);
    let steps = [
        ("CLUSTER KEYSLOT a", ":15495"),
        ("MSET a 1 b 2", "+OK"),
        ("CLUSTER GETKEYSINSLOT 15495 10", "a"),
        ("SET c 1", "+OK"),
        ("SET {b}2 1", "+OK"),
        ("CLUSTER COUNTKEYSINSLOT 3300", ":2"),
        ("DEL {b}2", ":1"),
        ("CLUSTER COUNTKEYSINSLOT 3300", ":1"),
        ("SELECT 1", "+OK"),
        ("CLUSTER COUNTKEYSINSLOT 3300", ":0"),
        ("CLUSTER SLOTS", "-ERR This instance has cluster support disabled"),
    ];
    for address in addresses {
        let replies = Connection::connect(address).ask_all(&steps.map(|it| it.0)).unwrap();
        assert_eq!(replies, steps.map(|it| it.1));
    }
}

#[test]
fn a_mixed_cluster_is_reported_and_stays_healthy() {
    let mut cluster = testbed().prepare(THREE);
    let addresses = cluster.serve_resp();
    cluster.set("auto-placement", false);
    cluster.node(2).config_mut().set("resp-forward", true);
    cluster.start_all();
    wait_until("health passes and names the difference", || {
        let (code, health) = cluster.all()[0].ctl().json(&["health"]);
        let warnings = health["warnings"].to_string();
        code == 0 && warnings.contains("forwarded by n3 but answered with MOVED by n1,n2")
    });
    let overview = cluster.node(2).json("/overview");
    let listeners = json!([{"address": addresses[2], "forward": true}]);
    assert_eq!(overview["nodes"][2]["load"]["redis_listeners"], listeners);
}

#[test]
fn recipes_and_packages_serve_plain_clients() {
    for page in ["README.md", "docs/install.md", "docs/scaling.md"] {
        let text = read(page);
        let command = between(&text, "$ sunstar start", "```").next().expect(page);
        assert!(command.contains("--resp-plain-addr"), "{page}");
    }
    for file in [
        "docs/install.md",
        "tools/packaging/debian/sunstar.toml",
        "tools/packaging/container/sunstar.toml",
    ] {
        let text = read(file);
        let section = between(&text, "\n[resp]", "\n[").next().expect(file);
        let usual_port = section.lines().find(|line| line.ends_with(":6379\"")).expect(file);
        let forwards = section.contains("\nforward = true");
        assert!(usual_port.starts_with("plain_addr") || forwards, "{file}");
    }
}

//! Tests that a founding node which loses its disk never ends up serving a second cluster.
//!
//! `src/peering/bootstrap/tests/world.rs` and the simulator cover the timing of peer connections. Only the
//! first test here needs a peer to connect while the founder listens for former peers.

use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Ctl, Node, Shape, free_address, wait_for, wait_until};

use crate::support::{ONE, client_of, restart_wiped, testbed};

const EXISTING: (&str, &str) = ("initial-cluster-state", "existing");

/// A cluster that began with `founders` nodes and has grown to `nodes`. It has one key.
fn grown(founders: usize, nodes: u64, flags: &[&str]) -> Cluster {
    let mut cluster = testbed().start_with(Shape { nodes: founders, smp: 1 }, flags);
    for id in founders as u64 + 1..=nodes {
        cluster.join(id, 1);
    }
    await_replicas(&cluster);
    client_of(&cluster.all()[0]).put(b"balance", b"100").expect("a write");
    cluster
}

/// Waits until the cluster is healthy, and each of three nodes has all groups, so that it can lose one.
fn await_replicas(cluster: &Cluster) {
    let replicas = |node: &Node| node.status().map(|it| it.cores[0].groups.len());
    wait_until("every node has every group", || {
        let first = replicas(&cluster.all()[0]);
        cluster.all().len() < 3
            || first.is_some() && cluster.all().iter().all(|it| replicas(it) == first)
    });
    cluster.ctl().await_health();
}

fn assert_has_the_key(node: &Node) {
    assert_eq!(client_of(node).get(b"balance").expect("a read").value, Some(b"100".to_vec()));
}

fn identity(node: &Node) -> String {
    let parse = |text: &str| serde_json::from_str::<serde_json::Value>(text).ok();
    let status = wait_for("it runs", || node.status().and_then(|_| parse(&node.get("/status").1)));
    status["cluster"].as_str().expect("a text").to_owned()
}

/// Lets n1 in with its new directory, and checks that it is a full member again.
fn replace_first(cluster: &Cluster) {
    cluster.all()[1].await_log("was known as incarnation");
    cluster.all()[1].ctl().done(&["member", "replace", "n1"]);
    cluster.ctl().await_health();
    assert_has_the_key(&cluster.all()[0]);
}

#[test]
fn a_wiped_founder_returns_to_the_nodes_that_joined_it() {
    let mut cluster = grown(1, 3, &[]);
    cluster.node(0).config_mut().listen_at_first_start();
    restart_wiped(cluster.node(0));
    assert_eq!(identity(&cluster.all()[0]), identity(&cluster.all()[1]));
    assert!(!cluster.all()[0].is_ready() && cluster.ctl().json(&["health"]).0 != 0);
    assert_has_the_key(&cluster.all()[1]);
    replace_first(&cluster);

    // The node still starts with its usual settings, even without its map file.
    cluster.node(0).kill();
    std::fs::remove_file(cluster.node(0).config().data_dir.join("map")).expect("it was kept");
    cluster.node(0).start();
    cluster.ctl().await_health();
}

#[test]
fn a_cluster_that_was_founded_during_a_partition_stops_when_that_ends() {
    let mut cluster = grown(1, 3, &[]);
    let first = identity(&cluster.all()[0]);
    cluster.all()[1..].iter().for_each(Node::pause);
    restart_wiped(cluster.node(0));
    cluster.node(0).await_ready();
    assert_ne!(identity(&cluster.all()[0]), first);
    cluster.all()[1..].iter().for_each(Node::resume);
    assert_has_the_key(&cluster.all()[1]);
    for _ in 0..2 {
        assert_eq!(cluster.node(0).await_exit().code(), Some(1));
        let log = cluster.all()[0].log_since_start();
        assert!(log.contains("serves nothing") && log.contains(&first), "{log}");
        cluster.node(0).start();
    }
    cluster.node(0).config_mut().set(EXISTING.0, EXISTING.1);
    restart_wiped(cluster.node(0));
    replace_first(&cluster);
}

#[test]
fn a_setting_forbids_founding() {
    let mut cluster = testbed().prepare(ONE);
    cluster.set(EXISTING.0, EXISTING.1);
    let node = cluster.node(0);
    node.start();
    node.await_log("--initial-cluster-state is `existing`");
    let (code, why) = node.get("/readyz");
    assert!(code == 503 && why.contains("Mount the data volume"), "{why}");
    assert_eq!(node.get("/livez").0, 200);
    assert!(node.terminate().success());
    assert!(!node.config().data_dir.join("superblock").exists());
}

#[test]
fn a_wiped_founder_that_starts_before_its_peers_starts_over() {
    let mut cluster = grown(3, 3, &[]);
    let first = identity(&cluster.all()[0]);
    cluster.kill_all();
    restart_wiped(cluster.node(0));
    assert_ne!(identity(&cluster.all()[0]), first);
    cluster.nodes()[1..].iter_mut().for_each(Node::start);
    cluster.all()[0].await_log("the cluster knows n1 by another data directory");
    replace_first(&cluster);
}

#[test]
fn founders_that_are_all_wiped_form_no_group_again() {
    let mut cluster = grown(2, 3, &[]);
    for node in &mut cluster.nodes()[..2] {
        node.wipe();
        node.config_mut().set(EXISTING.0, EXISTING.1);
    }
    cluster.nodes()[..2].iter_mut().for_each(Node::start);
    for node in &cluster.all()[..2] {
        assert_eq!(identity(node), identity(&cluster.all()[2]));
        let status = node.status().expect("it runs");
        assert!(status.groups().is_empty() && !node.is_ready(), "{status:?}");
    }
}

#[test]
fn a_founder_whose_core_was_emptied_fetches_its_replicas() {
    let mut cluster = grown(1, 3, &[]);
    cluster.kill_all();
    let core = cluster.node(0).config().data_dir.join("core-0");
    std::fs::remove_dir_all(&core).and_then(|()| std::fs::create_dir(&core)).expect("it was there");
    cluster.node(0).start();
    let status = wait_for("it runs", || cluster.all()[0].status());
    assert!(status.groups().is_empty(), "it begins its groups again: {status:?}");
    cluster.nodes()[1..].iter_mut().for_each(Node::start);
    cluster.ctl().await_health();
    assert_has_the_key(&cluster.all()[0]);
}

#[test]
fn ctl_tells_clusters_with_the_same_settings_apart() {
    let [one, other] = [(); 2].map(|()| testbed().start(ONE));
    let admins = [&one, &other].map(|cluster| cluster.all()[0].config().admin);
    let ctl = Ctl::new(&one.all()[0].config().program, admins);
    for command in ["health", "status"] {
        let said = ctl.command(&[command]).output().expect("it runs");
        assert_eq!(said.status.code(), Some(1), "{said:?}");
        assert!(format!("{said:?}").contains("different clusters"), "{said:?}");
    }
}

#[test]
fn a_node_without_its_map_deletes_no_group_that_was_added() {
    let mut cluster = grown(1, 1, &[]);
    cluster.ctl().done(&["join", "--wait"]);
    cluster.ctl().done(&["leave", "g1", "--wait"]);
    let node = cluster.node(0);
    node.kill();
    let path = node.config().data_dir.join("map");
    let map = std::fs::read(&path).expect("it was kept");
    std::fs::remove_file(&path).expect("it was kept");
    node.assert_start_fails("Nothing was deleted");
    std::fs::write(&path, map).expect("room");
    node.start();
    assert_has_the_key(node);
}

#[test]
fn a_wiped_founder_does_not_take_its_empty_table_of_users_for_the_clusters() {
    let (mut cluster, gateways) = testbed().start_resp(ONE, &["--resp-forward"]);
    let gateway = gateways[0];
    (2..=3).for_each(|id| cluster.join(id, 1));
    await_replicas(&cluster);
    assert_eq!(Connection::connect(gateway).ask("ACL SETUSER default -@read"), "+OK");
    cluster.node(0).config_mut().set(EXISTING.0, EXISTING.1);
    // A plain listener would send its client away, whatever it made of the users.
    cluster.node(0).config_mut().set("resp-forward", false);
    restart_wiped(cluster.node(0));
    identity(&cluster.all()[0]);
    let reply = Connection::connect(gateway).ask("GET balance");
    assert!(reply.starts_with("-CLUSTERDOWN") && reply.contains("users"), "{reply}");
    wait_until("the others have elected leaders", || {
        let Some(status) = cluster.all()[1].status() else { return false };
        status.cores[0].groups.iter().all(|group| group.leader.is_some_and(|it| it != 1))
    });
    // The gateway of n2 still takes n1 for the only member.
    let other = cluster.all()[1].config().resp.expect("like the first");
    assert_eq!(Connection::connect(other).ask("SET balance 1"), "+OK");
}

#[test]
fn a_node_that_has_moved_joins_no_other_cluster_than_its_own() {
    let (mut own, other) = (grown(1, 2, &[]), grown(1, 1, &[]));
    let node = own.node(1);
    node.kill();
    node.config_mut().join_through(other.all()[0].config().admin).peer = free_address();
    node.assert_start_fails("check --join and --data-dir");
    other.ctl().await_health();
}

#[test]
fn retired_founders_that_boot_again_serve_nothing_and_delay_no_gateway() {
    let flags = ["--groups=1", "--resp-forward"];
    let (mut cluster, gateways) = testbed().start_resp(Shape { nodes: 4, smp: 1 }, &flags);
    assert_eq!(Connection::connect(gateways[3]).ask("SET balance 100"), "+OK");
    (5..=6).for_each(|id| cluster.join(id, 1));
    for name in ["n1", "n2", "n3"] {
        cluster.all()[3].ctl().done(&["decommission", name]);
    }
    cluster.nodes()[..3].iter_mut().for_each(Node::wipe);
    for node in &mut cluster.nodes()[..3] {
        node.config_mut().set(EXISTING.0, EXISTING.1);
        node.start();
    }
    for node in &cluster.all()[..3] {
        node.await_log("was removed from cluster");
    }
    assert_eq!(Connection::connect(gateways[3]).ask("SET balance 101 XX"), "+OK");
}

//! Tests starts on empty disks: real first starts, and wiped nodes that only look new.

use std::net::SocketAddr;

use sunstar::base::ClusterVersion;
use sunstar_test_appends::{append_during, assert_all_found};
use sunstar_testbed::{Node, Shape, wait_until};

use crate::support::{THREE, THREE_SMP2, testbed};

const CLIENTS: usize = 6;

/// Waits until `node` has logged twice that it waits for `other` alone. Each core logs that after a second, and then
/// every ten seconds: many election timeouts.
fn await_waiting_for(node: &Node, other: &str) {
    let (name, line) = (node.config().name(), format!("waiting for {other} at"));
    wait_until(&format!("{name}: {line}"), || node.log_since_start().matches(&line).count() > 1);
}

#[test]
fn it_takes_all_nodes_once_and_then_any_majority() {
    let mut cluster = testbed().prepare(THREE_SMP2);
    cluster.node(0).start();
    cluster.node(1).start();
    await_waiting_for(&cluster.all()[0], "n3");
    let (code, why) = cluster.all()[0].get("/readyz");
    assert!(code == 503 && why.contains("group g1 waits for n3"), "{why}");
    let status = cluster.all()[0].status().expect("it runs");
    assert!(status.groups().iter().all(|group| group.leader.is_none() && group.awaits == [3]));
    cluster.node(1).restart();
    cluster.node(2).start();
    cluster.await_leaders();
    cluster.kill_all();
    cluster.node(2).start();
    cluster.node(1).start();
    wait_until("two of three serve", || cluster.all()[1..].iter().all(Node::is_ready));
}

#[test]
fn a_spare_that_never_starts_keeps_no_cluster_at_its_first_version() {
    let mut cluster = testbed().prepare(Shape { nodes: 4, smp: 1 });
    for position in 0..3 {
        cluster.node(position).config_mut().set("groups", "1");
        cluster.node(position).start();
    }
    wait_until("three of four are ready", || cluster.all()[..3].iter().all(Node::is_ready));
    let status = cluster.all()[0].json("/status");
    assert_eq!(status["cores"][0]["groups"][1]["version"], ClusterVersion::NEWEST.0);
}

/// Here `localhost` is usually `::1` and `127.0.0.1`, and they listen at one of these.
#[test]
fn nodes_called_by_a_name_with_several_addresses_meet() {
    let mut cluster = testbed().prepare(Shape { nodes: 2, smp: 1 });
    let by_name = |address: SocketAddr| format!("localhost:{}", address.port());
    cluster.introduce_as(|config| (by_name(config.peer), by_name(config.client)));
    let named = cluster.all()[0].config().get("initial-nodes").expect("just set");
    assert!(named.contains("localhost"), "{named}");
    cluster.start_all();
    let targets: Vec<String> = cluster.configs().map(|config| by_name(config.client)).collect();
    let ledgers = append_during(&targets, CLIENTS, |progress| progress.await_more("by name", 20));
    assert_all_found(&targets, &ledgers);
}

/// n3 lacks the writes that n1 and n2 acknowledged, and has lost its list of known peers. The wiped n2 and n3
/// are two of three nodes, and neither rejects the other.
#[test]
fn a_wiped_node_and_one_that_never_met_it_make_no_majority() {
    let mut cluster = testbed().start(THREE);
    let targets = cluster.targets();
    cluster.node(2).kill();
    let ledgers = append_during(&targets, CLIENTS, |progress| progress.await_more("by two", 20));
    cluster.node(1).wipe();
    cluster.node(0).kill();
    std::fs::remove_file(cluster.node(2).config().data_dir.join("peers")).expect("it was there");
    cluster.node(1).start();
    cluster.node(2).start();
    await_waiting_for(&cluster.all()[1], "n1");
    let status = cluster.all()[1].status().expect("it runs");
    let is_blank = status.groups().iter().all(|it| it.doubt.as_deref() == Some("everything"));
    assert!(is_blank && !status.groups().is_empty(), "{status:?}");
    assert!(!cluster.all()[2].is_ready(), "nobody votes for it");
    cluster.node(0).start();
    assert_all_found(&targets, &ledgers);
}

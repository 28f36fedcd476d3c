//! Tests starting, stopping and restarting nodes, and configurations that must not start.

use std::net::TcpListener;

use sunstar_test_appends::{append_during, assert_all_found, assert_appends_survive};
use sunstar_testbed::{Cluster, Node, NodeConfig, free_address, wait_until};

use crate::support::{ONE, THREE, THREE_SMP2, assert_serves, testbed};

#[test]
fn nodes_that_are_asked_to_stop_do_and_find_everything_again() {
    let mut cluster = testbed().start(THREE_SMP2);
    let targets = cluster.targets();
    let ledgers = append_during(&targets, 8, |progress| progress.await_more("at first", 20));
    for node in cluster.nodes() {
        assert_eq!(node.terminate().code(), Some(0), "node {}", node.config().id);
    }
    cluster.start_all();
    assert_all_found(&targets, &ledgers);
    cluster.assert_replicas_agree();
}

#[test]
fn a_node_that_is_asked_to_stop_under_load_does() {
    let mut cluster = testbed().start(THREE);
    assert_appends_survive(&mut cluster, 8, |cluster, progress| {
        progress.await_more("at first", 20);
        let leader = cluster.busiest_leader();
        assert_eq!(cluster.node(leader).terminate().code(), Some(0));
        progress.await_more("with one node less", 20);
        cluster.bring_back(leader);
    });
}

/// The first nodes to restart lead all groups, and hand over when the preferred leaders return.
#[test]
fn leaders_are_spread_over_nodes_and_cores_again_after_all_nodes_were_down() {
    let mut cluster = testbed().start(THREE_SMP2);
    await_spread(&cluster);
    cluster.kill_all();
    cluster.node(2).start();
    cluster.node(1).start();
    wait_until("two nodes lead all groups", || {
        let leads = |node: &Node| node.status().map_or(0, |status| status.led().len());
        cluster.all().iter().map(leads).sum::<usize>() == 6
    });
    cluster.bring_back(0);
    await_spread(&cluster);
}

/// Waits until each core of each node leads one of the six groups.
fn await_spread(cluster: &Cluster) {
    wait_until("each core leads one group", || {
        let mut statuses = cluster.all().iter().map(Node::status);
        statuses.all(|it| it.is_some_and(|it| it.cores.iter().all(|core| core.led().len() == 1)))
    });
}

#[test]
fn a_node_whose_terminal_is_gone_goes_on() {
    let mut cluster = testbed().start(ONE);
    cluster.node(0).hang_up();
    wait_until("it has read its log level anew", || cluster.all()[0].log().contains("SIGHUP"));
    assert!(cluster.node(0).is_running());
    assert_serves(&cluster);
}

#[test]
fn a_node_alone_serves_and_survives_its_death() {
    let mut cluster = testbed().start(ONE);
    let targets = cluster.targets();
    let ledgers = append_during(&targets, 4, |progress| {
        for _ in 0..3 {
            progress.await_more("before a kill", 20);
            cluster.node(0).restart();
            cluster.await_leaders();
        }
        progress.await_more("after the last", 20);
    });
    assert_all_found(&targets, &ledgers);
}

#[test]
fn what_does_not_belong_together_does_not_start() {
    let mut cluster = testbed().start(ONE);
    let running = cluster.node(0).config().clone();
    let elsewhere = NodeConfig {
        client: free_address(),
        peer: free_address(),
        admin: free_address(),
        log: cluster.directory().join("refused.log"),
        ..running.clone()
    };
    let directory = running.data_dir.display().to_string();
    assert_refused(&elsewhere, "a directory in use", &[&directory]);

    let other = cluster.directory().join("other");
    for (taken, config) in [
        (running.client, NodeConfig { client: running.client, ..elsewhere.clone() }),
        (running.peer, NodeConfig { peer: running.peer, ..elsewhere.clone() }),
        (running.admin, NodeConfig { admin: running.admin, ..elsewhere.clone() }),
    ] {
        let config = NodeConfig { data_dir: other.clone(), ..config };
        assert_refused(&config, "an address in use", &[&taken.to_string()]);
    }
    assert_serves(&cluster);
}

#[test]
fn a_directory_is_for_one_node_of_one_cluster_only() {
    let mut cluster = testbed().start(ONE);
    assert!(cluster.node(0).terminate().success());
    let config = cluster.node(0).config().clone();
    let directory = config.data_dir.display().to_string();
    let mut other_cluster = config.clone();
    other_cluster.set("cluster-name", "another");
    assert_refused(&other_cluster, "another cluster's directory", &[&directory, "cluster"]);
    let other_node = NodeConfig { id: 2, ..config };
    assert_refused(&other_node, "another node's directory", &[&directory]);
    cluster.bring_back(0);
    assert_serves(&cluster);
}

#[test]
fn the_addresses_are_free_again_after_a_stop() {
    let mut cluster = testbed().start(ONE);
    let config = cluster.node(0).config().clone();
    assert!(TcpListener::bind(config.client).is_err());
    assert!(cluster.node(0).terminate().success());
    for address in [config.client, config.peer, config.admin] {
        TcpListener::bind(address).expect("free again");
    }
}

/// Asserts that a process with these settings ends by itself, not with success, naming the cause.
fn assert_refused(config: &NodeConfig, why: &str, named: &[&str]) {
    let mut node = Node::new(config.clone());
    node.start();
    let (status, said) = (node.await_exit(), node.log_since_start());
    assert!(!status.success(), "{why}: {status}\n{said}");
    assert!(status.code().is_some(), "{why}: died of a signal: {status}\n{said}");
    for part in named {
        assert!(said.contains(part), "{why}: `{part}` is not named in:\n{said}");
    }
}

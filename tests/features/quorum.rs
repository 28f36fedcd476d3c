//! Tests `recover-quorum` on a survivor after the permanent loss of a majority.

use sunstar_test_appends::{append_during, assert_all_found};
use sunstar_testbed::{Cluster, Node, wait_for, wait_until};

use crate::support::{ONE, THREE_SMP2, client_of, testbed};

const FORCE: &str = "--i-understand-that-data-may-be-lost";

#[test]
fn a_survivor_serves_what_it_had_after_the_others_are_lost() {
    let mut cluster = testbed().start(THREE_SMP2);
    let targets = cluster.targets();
    let ledgers = append_during(&targets, 8, |progress| progress.await_more("at first", 20));
    // Once the replicas agree, the survivor has every acknowledged write.
    cluster.assert_replicas_agree();
    let config = cluster.node(0).config().clone();
    let arguments = ["--group=all", "--voters=n1", FORCE];

    let (status, said) = config.run("recover-quorum", &arguments);
    assert!(!status.success() && said.contains("in use"), "while it runs: {said}");
    assert!(cluster.node(0).terminate().success());
    cluster.nodes()[1..].iter_mut().for_each(Node::wipe);

    let (status, said) = config.run("recover-quorum", &arguments[..2]);
    assert_eq!(status.code(), Some(2), "without consent: {said}");
    assert!(said.contains("voters n1, n2, n3") && said.contains("nothing was changed"), "{said}");
    let (status, said) = config.run("recover-quorum", &["--group=9", "--voters=n1", FORCE]);
    assert_eq!(status.code(), Some(2), "no such group: {said}");
    let (status, said) = config.run("recover-quorum", &["--group=all", "--voters=n2", FORCE]);
    assert!(!status.success() && said.contains("not among the voters"), "{said}");
    let abandoning = ["--group=all", "--voters=n1", "--abandon=g1", FORCE];
    let (status, said) = config.run("recover-quorum", &abandoning);
    assert!(status.code() == Some(2) && said.contains("has a replica of it"), "{said}");
    let (status, said) = config.run("recover-quorum", &arguments);
    assert!(status.success(), "{said}");
    assert!(said.contains("rewritten by force"), "loud: {said}");
    assert!(said.contains("g1: slots that may have lost data: 0-"), "{said}");

    cluster.node(0).start();
    assert_all_found(&targets[..1], &ledgers);
    client_of(cluster.node(0)).put(b"key", b"value").expect("a write");
    // The forced membership survives a restart.
    cluster.node(0).restart();
    let mut client = client_of(cluster.node(0));
    assert_eq!(client.get(b"key").expect("a read").value.as_deref(), Some(&b"value"[..]));
    two_blank_nodes_come_back(&mut cluster);
    assert_all_found(&targets, &ledgers);
    assert_eq!(client.get(b"key").expect("a read").value.as_deref(), Some(&b"value"[..]));
}

/// Restarts the two wiped nodes. Although they are a majority of the initial map, they must create no group,
/// and become members only when the survivor admits them.
fn two_blank_nodes_come_back(cluster: &mut Cluster) {
    cluster.nodes().iter_mut().skip(1).for_each(Node::start);
    for node in &cluster.all()[1..] {
        node.await_log("was known as incarnation");
        let status = wait_for("it runs", || node.status());
        assert!(status.groups().is_empty(), "{status:?}");
    }
    let survivor = cluster.all()[0].ctl();
    survivor.done(&["member", "replace", "n2"]);
    survivor.done(&["member", "replace", "n3"]);
    for name in ["n2", "n3"] {
        cluster.all()[0].await_log(&format!("node up node={name}"));
    }
    survivor.done(&["group", "set", "g1", "n1,n2,n3"]);
    for node in &cluster.all()[1..] {
        wait_until("its replica is certain", || {
            let status = node.status().expect("it runs");
            let group = status.groups().into_iter().find(|group| group.group == 1).cloned();
            group.is_some_and(|group| group.doubt.is_none() && group.leader.is_some())
        });
    }
}

#[test]
fn a_blank_directory_has_nothing_to_recover() {
    let mut cluster = testbed().start(ONE);
    let mut config = cluster.node(0).config().clone();
    config.data_dir = cluster.directory().join("elsewhere");
    let (status, said) = config.run("recover-quorum", &["--group=1", "--voters=n1", FORCE]);
    assert!(!status.success() && said.contains("holds no node's data"), "{said}");
    assert!(!config.data_dir.exists(), "nothing is made by looking");
}

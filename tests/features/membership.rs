//! Tests that groups move to other nodes under load without failed, uncertain or lost writes.

use serde_json::{Value, json};
use sunstar_test_appends::{append_during, assert_all_found, assert_appends_survive};
use sunstar_testbed::{Cluster, Node, Shape, wait_until};

use crate::support::{STEADY, THREE, THREE_SMP2, testbed};

const CLIENTS: usize = 6;

#[test]
fn all_three_nodes_of_a_group_are_replaced_by_three_others_in_one_change() {
    let mut cluster = testbed().start(Shape { nodes: 6, smp: 1 });
    let targets = cluster.targets();
    assert_eq!(holders(&cluster, 1), [1, 2, 3], "as the first start lays it out");
    let ledgers = append_during(&targets, CLIENTS, |progress| {
        progress.await_more("at first", 10);
        // Any node can be asked: this one has no part in the group.
        group(&cluster, 6, &["set", "g1", "n4,n5,n6"]).expect("done");
        progress.await_more("after the change", 10);
        wait_until("the old nodes hold nothing of the group", || holders(&cluster, 1) == [4, 5, 6]);
        progress.await_more("with the new nodes alone", 10);
    });
    assert_all_found(&targets, &ledgers);
    cluster.assert_replicas_agree();

    for position in [0, 3] {
        assert_eq!(cluster.node(position).terminate().code(), Some(0));
        cluster.node(position).start();
    }
    cluster.await_leaders();
    assert_eq!(holders(&cluster, 1), [4, 5, 6], "as the disks say");
    assert_all_found(&targets, &ledgers);
}

#[test]
fn leadership_is_transferred_again_and_again() {
    let mut cluster = testbed().start(THREE);
    assert_appends_survive(&mut cluster, CLIENTS, |cluster, progress| {
        for turn in 0..9 {
            progress.await_more("between transfers", 3);
            let (asked, to) = (1 + turn % 2, format!("n{}", 1 + turn % 3));
            group(cluster, asked, &["transfer", "g1", &to]).expect("done");
        }
        progress.await_more("after the last", 3);
    });
}

#[test]
fn one_node_comes_as_a_learner_is_promoted_and_goes() {
    let cluster = testbed().start(Shape { nodes: 4, smp: 1 });
    assert_eq!(holders(&cluster, 1), [1, 2, 3]);
    let step = |words: &[&str]| group(&cluster, 4, words);
    let added = step(&["add", "g1", "n4", "--learner"]).expect("done");
    assert_eq!((&added["learners"], holders(&cluster, 1).len()), (&json!([4]), 4));
    assert_eq!(step(&["promote", "g1", "n4"]).expect("done")["voters"], json!([1, 2, 3, 4]));
    step(&["add", "g1", "n4"]).expect("is so already");
    step(&["remove", "g1", "n2"]).expect("done");
    assert_eq!(step(&["members", "g1"]).expect("answered")["voters"], json!([1, 3, 4]));
    for (words, reason) in [
        (&["remove", "g1", "n2"][..], "not-a-member"),
        (&["add", "g1", "n9"], "unknown-node"),
        (&["members", "g99"], "unknown-group"),
        (&["transfer", "g1", "n2"], "not-a-voter"),
    ] {
        let refusal = step(words).expect_err(reason);
        assert_eq!(refusal["reason"], reason, "{refusal}");
    }
}

/// Which nodes have a replica of `group`.
fn holders(cluster: &Cluster, group: u32) -> Vec<u64> {
    let holds = |node: &&Node| {
        node.status().is_some_and(|status| status.groups().iter().any(|it| it.group == group))
    };
    cluster.all().iter().filter(holds).map(|node| node.config().id).collect()
}

/// Runs `sunstar ctl group` against a node. Returns its JSON output, as an error if the command failed.
fn group(cluster: &Cluster, node: usize, words: &[&str]) -> Result<Value, Value> {
    let (code, json) = cluster.all()[node - 1].ctl().json(&[&["group"], words].concat());
    if code == 0 { Ok(json) } else { Err(json) }
}

/// A rolling restart: no client sees an error, and nothing is done twice.
#[test]
fn a_node_that_is_asked_to_stop_hands_its_groups_over_first() {
    // A node gives up handing over after two election timeouts.
    let mut cluster = testbed().start_with(THREE_SMP2, &[STEADY]);
    assert_appends_survive(&mut cluster, 8, |cluster, progress| {
        for leaving in 0..3 {
            progress.await_more("before a stop", 20);
            let before = cluster.node(leaving).status().expect("it runs");
            let id = cluster.node(leaving).config().id;
            assert!(cluster.node(leaving).terminate().success());
            // The successors already led, in a later term, before the node exited.
            for node in cluster.nodes().iter().filter(|node| node.config().id != id) {
                let status = node.status().expect("it runs");
                for led in before.groups().into_iter().filter(|group| group.is_leader()) {
                    for group in status.replicas().filter(|group| group.group == led.group) {
                        assert!(group.leader != Some(id) && group.term > led.term, "{group:?}");
                    }
                }
            }
            progress.await_more("with one node less", 20);
            cluster.bring_back(leaving);
        }
    });
}

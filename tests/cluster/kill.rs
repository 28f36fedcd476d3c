//! Tests restarts of one node after another, and after a long absence.

use sunstar_test_appends::assert_appends_survive;
use sunstar_testbed::Node;
use sunstar_testbed::status::GroupStatus;

use crate::support::{THREE, THREE_SMP2, connect, testbed};

const CLIENTS: usize = 12;

#[test]
fn each_node_is_killed_in_turn() {
    let mut cluster = testbed().start(THREE_SMP2);
    assert_appends_survive(&mut cluster, CLIENTS, |cluster, progress| {
        for victim in 0..3 {
            progress.await_more("before a kill", 10);
            cluster.node(victim).kill();
            progress.await_more("with one node less", 10);
            cluster.bring_back(victim);
        }
        progress.await_more("with all back", 10);
    });
}

/// The leader reads evicted entries back from its disk. It sends no snapshot if the group's state is at least
/// as large as the missing entries.
#[test]
fn a_node_that_was_away_for_long_is_sent_entries_from_the_disk() {
    const VALUES: usize = 60;
    let mut cluster = testbed().start(THREE);
    cluster.node(0).kill();
    let mut client = connect(&cluster);
    let value = vec![b'v'; 900 << 10];
    for i in 0..VALUES {
        client.put(format!("{{one group}}{i}").as_bytes(), &value).expect("a write");
    }
    cluster.bring_back(0);
    cluster.assert_replicas_agree();
    let nodes: Vec<_> = cluster.all().iter().filter_map(Node::status).collect();
    let cores = || nodes.iter().flat_map(|node| &node.cores);
    let all = |group: &&GroupStatus| group.applied_index >= VALUES as u64;
    let groups: Vec<_> = cores().flat_map(|core| &core.groups).filter(all).collect();
    assert_eq!(groups.len(), 3, "{nodes:?}");
    assert!(groups.iter().all(|group| group.snapshot_index == 0), "{nodes:?}");
    assert!(cores().any(|core| core.log_reads > 0), "{nodes:?}");
    assert!(cores().all(|core| core.entries_in_memory_bytes < 34 << 20), "{nodes:?}");
}

#[test]
fn the_node_that_leads_most_is_killed_and_comes_back() {
    let mut cluster = testbed().start(THREE);
    assert_appends_survive(&mut cluster, CLIENTS, |cluster, progress| {
        progress.await_more("at first", 20);
        let victim = cluster.busiest_leader();
        cluster.node(victim).kill();
        progress.await_more("after a leader was killed", 50);
        cluster.bring_back(victim);
        progress.await_more("after it came back", 20);
    });
}

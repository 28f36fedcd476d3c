//! Tests blank disks: only the first start needs all members, and a wiped disk is never mistaken for a new one.

use sunstar::base::{ClusterVersion, NodeId};
use sunstar::reactor::{GroupStatus, PlacementOperation};
use sunstar::wire::client::OperationKind;

use super::client::Client;
use super::cluster::{Cluster, G1, N1, N2, N3};
use super::governance::add_node;

const N4: NodeId = NodeId(4);
const SEGMENT_BYTES: usize = 128 << 10;

/// Creates three stopped nodes that have never run.
fn three_blank_nodes(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(3, 1, SEGMENT_BYTES, seed);
    cluster.before_the_first_start();
    cluster
}

/// Starts three nodes, stops n3, and commits writes that only n1 and n2 have.
fn three_nodes_of_which_one_is_behind(seed: u64) -> (Cluster, Client, String) {
    let (mut cluster, mut client, key) =
        Cluster::new(3, 1, SEGMENT_BYTES, seed).once_led(1).with_client();
    cluster.crash(N3);
    client.append_times(&mut cluster, &key, 20, b"kept");
    (cluster, client, key)
}

/// Asserts that no leader is elected for 2,000 rounds, and that the nodes `in_doubt` suspect total data loss.
fn nobody_leads(cluster: &mut Cluster, in_doubt: &[NodeId]) {
    cluster.assert_leaderless(2_000, G1, "there is no majority that could know");
    for &id in in_doubt {
        assert_eq!(cluster.brief(id)[0].doubt, Some("everything"), "{id}");
    }
}

fn forms(cluster: &mut Cluster, rounds: usize) {
    cluster.run_until(rounds, |it| {
        it.is_certain() && it.leader(G1).is_some() && it.is_settled_and_up()
    });
}

#[test]
fn a_first_start_takes_no_election_timeout() {
    for seed in 0..20 {
        let mut cluster = three_blank_nodes(seed);
        cluster.start_each([N1, N2, N3]);
        // An election timeout would take 100 rounds.
        cluster.run_until(50, |it| {
            let serves = |(_, it): &(_, GroupStatus)| ClusterVersion(it.version).is_served();
            it.groups().iter().all(serves)
        });
        forms(&mut cluster, 1);
        assert_eq!(cluster.leader(G1), Some(N1), "as preferred");
    }
}

#[test]
fn a_first_start_waits_for_the_last_member_and_says_for_whom() {
    let mut cluster = three_blank_nodes(1);
    cluster.start_each([N1, N2]);
    nobody_leads(&mut cluster, &[N1, N2]);
    assert_eq!(cluster.brief(N1)[0].awaits, [N3]);
    // The nodes still wait after a restart.
    cluster.restart(N2);
    nobody_leads(&mut cluster, &[N1, N2]);
    cluster.start(N3);
    forms(&mut cluster, 200);
}

#[test]
fn after_the_first_start_any_majority_will_do() {
    for seed in 0..10 {
        let mut cluster = three_blank_nodes(seed);
        cluster.start_each([N1, N2, N3]);
        // The nodes crash soon after they have ruled out data loss, before any client has written.
        cluster.run_until(100, |cluster| cluster.is_certain());
        cluster.run_rounds(3);
        cluster.crash_each([N1, N2, N3]);
        cluster.start_each([N2, N3]);
        cluster.await_leader(2_000, G1);
    }
}

/// n3 has never met the old n2, or has forgotten it: nobody refuses the new one.
#[test]
fn a_wiped_node_does_not_vote_with_one_that_has_not_met_its_old_life() {
    let (mut cluster, mut client, key) = three_nodes_of_which_one_is_behind(2);
    cluster.crash(N2);
    cluster.forget(N2);
    cluster.crash(N1);
    cluster.start_each([N2, N3]);
    nobody_leads(&mut cluster, &[N2]);
    cluster.start(N1);
    assert_eq!(client.get(&mut cluster, &key), Some(b"kept".repeat(20)));
    // n2 is repaired once all other members have responded.
    forms(&mut cluster, 2_000);
    cluster.assert_replicas_agree();
}

/// A group of n1 and n2 whose map has given n4 the place of n3, which is dead. n4 has never run.
fn a_member_that_is_to_come(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(3, 1, SEGMENT_BYTES, seed);
    forms(&mut cluster, 1_000);
    cluster.crash(N3);
    cluster.governed(N1, &add_node(4));
    cluster.governed(N1, &PlacementOperation::Drain { node: N3 });
    cluster.run_until(1_000, |cluster| {
        cluster.map_of(N1).group(G1).is_some_and(|it| it.members.contains(&N4))
    });
    cluster
}

fn joins(cluster: &mut Cluster) {
    cluster.join(N4, N1);
    cluster.run_until(5_000, |cluster| {
        let members = cluster.members(N1, G1);
        members.is_some_and(|it| it.voters == [N1, N2, N4] && it.outgoing.is_empty())
    });
    cluster.run_until(2_000, |cluster| cluster.is_settled());
}

#[test]
fn a_new_member_does_not_wait_for_the_dead_one_whose_place_it_takes() {
    joins(&mut a_member_that_is_to_come(5));
}

#[test]
fn a_wiped_member_that_was_no_founder_does_not_vote_either() {
    let mut cluster = a_member_that_is_to_come(6);
    joins(&mut cluster);
    let (mut client, key) = Client::with_key(&mut cluster, G1);
    cluster.crash(N2);
    client.write(&mut cluster, OperationKind::Append, &key, b"kept");
    cluster.crash(N4);
    // n4 loses only its core's files, and keeps its identity and the shard map.
    cluster.join(N4, N1);
    cluster.run_until(1_000, |cluster| !cluster.brief(N4).is_empty());
    cluster.crash(N1);
    cluster.start(N2);
    nobody_leads(&mut cluster, &[]);
    cluster.start(N1);
    assert_eq!(client.get(&mut cluster, &key), Some(b"kept".to_vec()));
    cluster.assert_agree_once(2_000, |cluster| {
        cluster.brief(N4).first().is_some_and(|it| it.doubt.is_none() && it.keys == 1)
    });
}

#[test]
fn two_wiped_nodes_do_not_elect_each_other() {
    let (mut cluster, _, _) = three_nodes_of_which_one_is_behind(3);
    cluster.crash_each([N1, N2]);
    for id in [N2, N3] {
        cluster.forget(id);
        cluster.start(id);
    }
    nobody_leads(&mut cluster, &[N2, N3]);
    // Only n1 has data, and only an operator can declare that data complete.
    cluster.start(N1);
    nobody_leads(&mut cluster, &[N2, N3]);
}

#[test]
fn doubt_is_on_the_disk_before_anything_else() {
    let (mut cluster, _, _) = three_nodes_of_which_one_is_behind(4);
    cluster.start(N3);
    cluster.crash(N2);
    cluster.forget(N2);
    // n2 receives entries and acknowledges them provisionally, but gets no message from n3.
    cluster.cuts.insert((N3, N2));
    cluster.start(N2);
    cluster.run_until(500, |cluster| {
        cluster.leader(G1).is_some() && cluster.brief(N2)[0].applied_index.0 > 20
    });
    for _ in 0..3 {
        cluster.restart(N2);
        for _ in 0..50 {
            cluster.round();
            assert_eq!(cluster.brief(N2)[0].doubt, Some("everything"));
        }
    }
    cluster.cuts.clear();
    forms(&mut cluster, 2_000);
}

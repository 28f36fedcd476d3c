//! Tests the replacement of a node that restarts with an empty disk.

use sunstar::base::{ClusterVersion, GroupId, Incarnation, NodeId};
use sunstar::reactor::{GroupError, GroupMembers, GroupOperation};
use sunstar::wire::client::OperationKind;

use super::client::{Client, key_of};
use super::cluster::{Cluster, G1, N1, N2, N3};

const G0: GroupId = GroupId(0);
/// A small segment size, so that logs are truncated and snapshots are sent.
const SEGMENT_BYTES: usize = 128 << 10;

fn three_nodes(seed: u64) -> Cluster {
    Cluster::new(3, 1, SEGMENT_BYTES, seed).once_led(1)
}

/// Retries the replacement of `node` until the group has committed the removal of its old incarnation.
pub(crate) fn replace_in(cluster: &mut Cluster, group: GroupId, asked: NodeId, node: NodeId) {
    let incarnation = cluster.incarnation(node);
    cluster.run_until(5_000, |cluster| {
        _ = cluster.administer(asked, group, GroupOperation::Replace { node, incarnation });
        cluster.members(asked, group).is_some_and(|it| is_replaced(&it, node, incarnation))
    });
}

/// Returns whether the group has committed the change to this incarnation of `node`.
pub(crate) fn is_replaced(members: &GroupMembers, node: NodeId, incarnation: Incarnation) -> bool {
    let named = members.incarnations.get(&node) == Some(&incarnation);
    named && members.committed && members.outgoing.is_empty()
}

pub(crate) fn let_in(cluster: &mut Cluster, node: NodeId) {
    for by in cluster.ids() {
        cluster.let_in(by, node);
    }
}

/// Replaces the disk of node 2 in the first group, and waits until the node votes again.
fn replace_second_node(cluster: &mut Cluster) {
    replace_in(cluster, G1, N3, N2);
    let_in(cluster, N2);
    cluster.run_until(5_000, |it| {
        it.members(N1, G1).is_some_and(|members| members.voters == [N1, N2, N3]) && it.is_settled()
    });
}

#[test]
fn it_is_replaced_twice_and_each_time_becomes_a_voter_again() {
    for seed in 20..24 {
        let (mut cluster, mut client, key) = three_nodes(seed).with_client();
        client.append_times(&mut cluster, &key, 300, &[b'x'; 1_000]);
        for count in 1..=2 {
            cluster.restart_wiped(N2);
            client.append_times(&mut cluster, &key, 100, b"without");
            replace_second_node(&mut cluster);
            cluster.assert_replicas_agree();
            // Without node 1, the quorum depends on the replaced node.
            cluster.crash(N1);
            client.append_times(&mut cluster, &key, 100, b"needed!");
            cluster.start(N1);
            cluster.run_until(5_000, |cluster| cluster.is_settled());
            let length = 300_000 + count * 1_400;
            assert_eq!(client.get(&mut cluster, &key).map(|value| value.len()), Some(length));
        }
        cluster.assert_replicas_agree();
    }
}

#[test]
fn its_vote_is_reported_as_lacking_until_another_node_may_stop() {
    let lacks_vote = |it: &Cluster| it.reactor(N2).status(false).groups_lacking_vote.contains(&G1);
    for stopped in [N1, N3] {
        let (mut cluster, mut client, key) = three_nodes(25).with_client();
        client.append_times(&mut cluster, &key, 300, &[b'x'; 1_000]);
        cluster.restart_wiped(N2);
        replace_in(&mut cluster, G1, N3, N2);
        let_in(&mut cluster, N2);
        cluster.run_until(5_000, |it| !lacks_vote(it));
        cluster.crash(stopped);
        client.append_times(&mut cluster, &key, 1, b"!");
        assert_eq!(client.get(&mut cluster, &key).map(|value| value.len()), Some(300_001));
    }
}

/// n1 and the old n2 acknowledged what n3 never got. n1 is down; n3 and the new n2 are a majority by
/// count, and must not become one.
#[test]
fn it_makes_no_majority_with_who_never_had_what_it_lost() {
    let (mut cluster, mut client, key) = three_nodes(30).with_client();
    cluster.crash(N3);
    client.append_times(&mut cluster, &key, 20, b"kept");
    cluster.crash(N2);
    cluster.wipe(N2);
    cluster.crash(N1);
    cluster.start_each([N2, N3]);
    // No node should admit n2 here, but safety must not depend on that.
    let_in(&mut cluster, N2);
    cluster.assert_leaderless(2_000, G1, "there is no majority");
    cluster.start(N1);
    assert_eq!(client.get(&mut cluster, &key), Some(b"kept".repeat(20)));
}

/// The disk that was lost turns up again after its node was replaced, and the others let it in.
#[test]
fn what_was_replaced_makes_no_majority_any_more() {
    let (mut cluster, mut client, key) = three_nodes(50).with_client();
    client.append_times(&mut cluster, &key, 20, b"kept");
    cluster.crash(N2);
    let lost = (cluster.disk_mut(N2).clone(), cluster.incarnation(N2));
    cluster.wipe(N2);
    cluster.start(N2);
    replace_second_node(&mut cluster);
    cluster.crash_each([N1, N2]);
    let found = cluster.put_back(N2, lost);
    cluster.start(N2);
    cluster.assert_leaderless(5_000, G1, "one of the voters is up");
    cluster.crash(N2);
    cluster.put_back(N2, found);
    cluster.start(N2);
    client.append_times(&mut cluster, &key, 1, b"again");
}

#[test]
fn refusals_say_why() {
    let mut cluster = three_nodes(40);
    let operation = |node, incarnation| GroupOperation::Replace { node, incarnation };
    let mut reason = |asked, operation| {
        let answer = cluster.administer(asked, G1, operation).expect("answered");
        answer.map_err(|refusal| refusal.reason)
    };
    let other = Incarnation(77);
    assert_eq!(reason(N3, operation(NodeId(9), other)), Err(GroupError::UnknownNode));
    assert_eq!(reason(N3, operation(N2, other)), Err(GroupError::NodeUp), "it is not lost");
}

fn at_the_newest_version(mut cluster: Cluster) -> Cluster {
    cluster.run_until(5_000, |cluster| {
        let is_newest = |id| cluster.reactor(id).cluster_version() == Some(ClusterVersion::NEWEST);
        cluster.ids().into_iter().all(is_newest) && cluster.is_settled()
    });
    cluster
}

/// Waits until all three nodes vote in both groups, each as the disk that it has.
fn await_three_voters(cluster: &mut Cluster) {
    for group in [G0, G1] {
        cluster.run_until(5_000, |cluster| {
            cluster.members(N3, group).is_some_and(|it| {
                it.voters == [N1, N2, N3]
                    && it.outgoing.is_empty()
                    && it.incarnations.iter().all(|(&node, &it)| cluster.incarnation(node) == it)
                    && it.replicas.iter().all(|replica| replica.lag == 0)
            })
        });
    }
}

/// The replacement is abandoned, and the leaders may have changed by the time the old disk returns.
#[test]
fn a_disk_that_returns_at_any_step_of_its_replacement_votes_again() {
    let steps: [(&[GroupId], usize); 5] =
        [(&[], 1), (&[G1], 1), (&[G0], 1), (&[G0, G1], 1), (&[G0, G1], 2)];
    for (seed, (groups, blank_disks)) in (60..).zip(steps) {
        let (mut cluster, mut client, key) = at_the_newest_version(three_nodes(seed)).with_client();
        client.append_times(&mut cluster, &key, 20, b"a");
        cluster.crash(N2);
        let volume = (cluster.disk(N2).clone(), cluster.incarnation(N2));
        for _ in 0..blank_disks {
            cluster.wipe(N2);
            for &group in groups {
                replace_in(&mut cluster, group, N3, N2);
            }
        }
        client.append_times(&mut cluster, &key, 20, b"b");
        if groups.is_empty() {
            // The change is in the log, and not committed.
            let operation =
                GroupOperation::Replace { node: N2, incarnation: cluster.incarnation(N2) };
            let begun = cluster.administer(N3, G1, operation).expect("answered").expect("begun");
            assert!(!begun.committed, "{begun:?}");
        }
        cluster.remount(N2, volume);
        cluster.start(N2);
        if seed % 2 == 1 {
            cluster.restart_all();
        }
        await_three_voters(&mut cluster);
        cluster.crash(N1);
        client.append_times(&mut cluster, &key, 20, b"c");
        assert_eq!(client.get(&mut cluster, &key).map(|value| value.len()), Some(60), "{seed}");
    }
}

#[test]
fn a_group_that_a_replacement_has_missed_takes_the_new_disk_in() {
    let mut cluster = at_the_newest_version(three_nodes(70));
    cluster.restart_wiped(N2);
    replace_in(&mut cluster, G0, N3, N2);
    let_in(&mut cluster, N2);
    await_three_voters(&mut cluster);
}

/// The leader knows the second disk's match index. At that index, the first disk has entries that never committed.
#[test]
fn a_disk_that_returns_commits_nothing_by_what_its_successor_has_acknowledged() {
    let mut cluster = at_the_newest_version(three_nodes(80));
    let node = cluster.leader(G1).expect("started");
    let others = cluster.others(node);
    let [mut unheard, mut client] = [1, 2].map(|number| Client::open(&mut cluster, number, G1));
    let key = key_of(&cluster, G1, "k");
    cluster.cuts.extend(others.iter().map(|&other| (node, other)));
    for _ in 0..40 {
        unheard.send_write(&mut cluster, node, OperationKind::Append, &key, b"never");
        cluster.run_rounds(2);
    }
    let last_index = |cluster: &Cluster| cluster.replica(node, G1).expect("a member").last_index;
    let first_end = last_index(&cluster);
    cluster.crash(node);
    cluster.cuts.clear();
    let volume = (cluster.disk(node).clone(), cluster.incarnation(node));
    cluster.wipe(node);
    cluster.start(node);
    client.append_times(&mut cluster, &key, 3, b"kept");
    for group in [G0, G1] {
        replace_in(&mut cluster, group, others[0], node);
    }
    let_in(&mut cluster, node);
    await_three_voters(&mut cluster);
    assert!(last_index(&cluster) < first_end && cluster.leader(G1) != Some(node));

    cluster.crash(node);
    cluster.put_back(node, volume);
    cluster.start(node);
    await_three_voters(&mut cluster);
    assert_eq!(client.read(&mut cluster, node, &key).answers[0].1, b"kept".repeat(3));
}

#[test]
fn a_replacement_that_could_not_be_committed_is_not_begun() {
    let (mut cluster, mut client, key) = three_nodes(90).with_client();
    let leader = cluster.leader(G1).expect("started");
    let others = cluster.others(leader);
    cluster.crash_each(others.clone());
    let replace = GroupOperation::Replace { node: others[0], incarnation: Incarnation(77) };
    let answer = cluster.administer(leader, G1, replace);
    assert_eq!(answer.expect("answered").map_err(|it| it.reason), Err(GroupError::NodeDown));
    cluster.start(others[0]);
    client.append_times(&mut cluster, &key, 1, b"its old disk makes a majority");
}

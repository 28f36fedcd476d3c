//! Tests adding and removing replicas while clients write.

use sunstar::base::{GroupId, NodeId};
use sunstar::reactor::{GroupError, GroupOperation};
use sunstar::wire::client::OperationKind;
use sunstar_testbed::extent;

use super::client::{Client, key_of, read_frame};
use super::cluster::{Cluster, Faults, G1};

/// A small segment size, so that logs are truncated and snapshots are sent.
const SEGMENT_BYTES: usize = 128 << 10;

fn six_nodes(seed: u64) -> Cluster {
    Cluster::new(6, 1, SEGMENT_BYTES, seed).once_led(1)
}

fn set(voters: &[u64]) -> GroupOperation {
    GroupOperation::Set { voters: voters.iter().copied().map(NodeId).collect() }
}

/// Returns the IDs of the nodes that have a replica.
fn hosts(cluster: &Cluster) -> Vec<u64> {
    cluster.groups().into_iter().map(|(node, _)| node.0).collect()
}

/// Retries an operation until it is accepted: the leader may be changing, or an earlier change may await a snapshot.
fn administer(cluster: &mut Cluster, node: u64, operation: &GroupOperation) {
    let mut last = None;
    for _ in 0..1_000 {
        last = cluster.administer(NodeId(node), G1, operation.clone());
        match &last {
            Some(Ok(_)) => return,
            Some(Err(refusal)) if refusal.reason == GroupError::NoChange => return,
            _ => cluster.run_rounds(20),
        }
    }
    panic!("{operation:?} is never accepted: {last:?}; {:?}", cluster.groups());
}

#[test]
fn a_group_moves_to_three_other_nodes_and_the_old_ones_hold_nothing() {
    let mut cluster = six_nodes(11);
    assert_eq!(hosts(&cluster), [1, 2, 3]);
    let (mut client, key) = Client::with_key(&mut cluster, G1);
    client.append_times(&mut cluster, &key, 300, &[b'x'; 1_000]);
    // Any node can be asked, of the group or not.
    administer(&mut cluster, 6, &set(&[4, 5, 6]));
    client.append_times(&mut cluster, &key, 300, &[b'y'; 10]);
    cluster.assert_agree_once(5_000, |cluster| hosts(cluster) == [4, 5, 6] && cluster.is_settled());
    let expected = [vec![b'x'; 300_000], vec![b'y'; 3_000]].concat();
    assert_eq!(client.get(&mut cluster, &key).as_deref(), Some(&expected[..]));

    // Both an old and a new node start from what their disks hold.
    for (node, groups) in [(NodeId(1), vec![]), (NodeId(4), vec![G1])] {
        cluster.crash(node);
        assert_eq!(cluster.survivors(node), groups, "{node}");
        cluster.start(node);
    }
    cluster.await_led(5_000, 1);
    assert_eq!(hosts(&cluster), [4, 5, 6]);
    client.append_times(&mut cluster, &key, 3, b"z");

    // Removed nodes can rejoin the group.
    administer(&mut cluster, 2, &set(&[1, 2, 3]));
    cluster.settle_when(5_000, |cluster| hosts(cluster) == [1, 2, 3]);
    client.append_times(&mut cluster, &key, 3, b"z");
    let expected = [&expected[..], b"zzzzzz"].concat();
    assert_eq!(client.get(&mut cluster, &key).as_deref(), Some(&expected[..]));
}

#[test]
fn a_node_that_was_down_when_it_was_put_out_learns_of_it() {
    let mut cluster = six_nodes(12);
    let gone = NodeId(3);
    cluster.crash(gone);
    administer(&mut cluster, 1, &set(&[1, 2, 4]));
    cluster.settle_when(5_000, |cluster| hosts(cluster) == [1, 2, 4]);
    cluster.start(gone);
    cluster.round();
    assert_eq!(hosts(&cluster), [1, 2, 3, 4], "as its disk says");
    cluster.run_until(5_000, |cluster| hosts(cluster) == [1, 2, 4]);
    // The removal record was written in the last turn, and becomes durable in the next.
    cluster.round();
    cluster.restart(gone);
    assert_eq!(hosts(&cluster), [1, 2, 4], "it is on the disk");
}

/// Such a replica gets no more entries, so it would hold a read until it is deleted, four election timeouts later.
#[test]
fn a_replica_that_is_put_out_keeps_no_request_waiting() {
    for voters in [&[4][..], &[1], &[2], &[3, 4, 5]] {
        let mut cluster = six_nodes(14);
        let (mut client, key) = Client::with_key(&mut cluster, G1);
        let (mut other, mut sent) = (Client::open(&mut cluster, 9, G1), Vec::new());
        administer(&mut cluster, 1, &set(voters));
        for _ in 0..30 {
            for node in (1..=3).map(NodeId) {
                sent.push(other.send(&mut cluster, node, &read_frame(G1, &key)));
                sent.push(other.send_put(&mut cluster, node, &key, b"w"));
            }
            client.put(&mut cluster, &key, b"v");
        }
        cluster.run_rounds(150);
        sent.retain(|it| !cluster.replies.contains_key(it));
        assert_eq!(sent, [], "{voters:?}");
        cluster.settle_when(5_000, |cluster| hosts(cluster) == voters);
    }
}

#[test]
fn every_node_knows_where_the_group_went() {
    let mut cluster = six_nodes(13);
    administer(&mut cluster, 5, &set(&[3, 4, 5]));
    cluster.settle_when(5_000, |cluster| hosts(cluster) == [3, 4, 5]);
    for node in [1, 2, 6].map(NodeId) {
        // A restarted node learns the group's location from the leader.
        cluster.restart(node);
        cluster.run_rounds(10);
        let reply = Client::reader(node.0 + 10, G1).read(&mut cluster, node, "k");
        assert_eq!(Some(reply.leader), cluster.leader(G1), "{node}");
    }
}

/// A leader that is cut off from its followers adds a node. The entry never commits, and the next leader lacks it.
#[test]
fn a_node_added_by_an_entry_that_is_lost_learns_of_it() {
    let (mut cluster, added) = (six_nodes(15), NodeId(4));
    let old = cluster.leader(G1).expect("it is settled");
    cluster.cut_off(old, (1..=3).map(NodeId).filter(|&node| node != old));
    _ = cluster.administer(old, G1, GroupOperation::Add { node: added, learner: true });
    cluster.run_until(1_000, |cluster| {
        cluster.brief(added).iter().any(|group| group.last_index > group.commit_index)
    });
    cluster.crash(old);
    cluster.cuts.clear();
    cluster.run_until(10_000, |cluster| cluster.leader(G1).is_some_and(|leader| leader != old));
    cluster.start(old);
    cluster.settle_when(10_000, |cluster| hosts(cluster) == [1, 2, 3]);
}

/// A group's only voter is removed and later added again. The first entries that it receives still name it the only voter.
#[test]
fn a_voter_that_left_does_not_lead_by_a_configuration_of_before() {
    let (mut cluster, left) = (Cluster::new(3, 1, 16 << 20, 16), NodeId(1));
    cluster.await_led(1_000, 1);
    administer(&mut cluster, 1, &set(&[1]));
    cluster.settle_when(5_000, |cluster| hosts(cluster) == [1]);
    let mut client = Client::open(&mut cluster, 1, G1);
    // The log exceeds one message, and the state is no smaller than the log.
    let keys: Vec<_> = (0..40).map(|i| key_of(&cluster, G1, &format!("k{i}"))).collect();
    let value = vec![b'x'; 64 << 10];
    for key in &keys {
        client.append_times(&mut cluster, key, 1, &value);
    }
    administer(&mut cluster, 1, &set(&[2, 3]));
    cluster.settle_when(5_000, |cluster| hosts(cluster) == [2, 3]);
    administer(&mut cluster, 2, &GroupOperation::Add { node: left, learner: true });
    let has_some = |cluster: &mut Cluster| cluster.brief(left).iter().any(|g1| g1.last_index.0 > 0);
    cluster.run_until(5_000, has_some);
    cluster.cuts.extend([2, 3].map(|node| (NodeId(node), left)));
    for _ in 0..2_000 {
        cluster.round();
        let at_home = cluster.brief(left);
        assert!(at_home.iter().all(|g1| g1.role != "leader"), "{at_home:?}");
    }
    client.append_times(&mut cluster, &keys[0], 3, b"y");
    cluster.cuts.clear();
    cluster.settle_when(10_000, |cluster| hosts(cluster) == [1, 2, 3]);
    cluster.assert_replicas_agree();
}

#[test]
fn refusals_say_why() {
    let mut cluster = six_nodes(14);
    cluster.crash(NodeId(6));
    for (operation, reason) in [
        (GroupOperation::Add { node: NodeId(9), learner: false }, GroupError::UnknownNode),
        (GroupOperation::Add { node: NodeId(6), learner: true }, GroupError::NodeDown),
        (GroupOperation::Add { node: NodeId(1), learner: false }, GroupError::NoChange),
        (GroupOperation::Remove { node: NodeId(5) }, GroupError::NotAMember),
        (GroupOperation::Promote { node: NodeId(2) }, GroupError::NotALearner),
        (GroupOperation::Transfer { node: NodeId(4) }, GroupError::NotAVoter),
        (GroupOperation::Set { voters: Vec::new() }, GroupError::LastVoter),
        (set(&[1, 2, 3]), GroupError::NoChange),
    ] {
        let answer = cluster.administer(NodeId(2), G1, operation.clone()).expect("answered");
        assert_eq!(answer.map_err(|refusal| refusal.reason), Err(reason), "{operation:?}");
    }
    let answer = cluster.administer(NodeId(2), GroupId(7), GroupOperation::Members {});
    let reason = answer.expect("answered").expect_err("no such group").reason;
    assert_eq!(reason, GroupError::UnknownGroup);
}

#[test]
fn members_change_under_faults_and_nothing_is_lost() {
    for seed in 100..extent(103, 112) {
        let mut cluster = six_nodes(seed);
        cluster.live_segments_max = 3;
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut client, key) = Client::with_key(&mut cluster, G1);
        let mut expected = Vec::new();
        for _ in 0..12 {
            cluster.faults = Faults { lost_percent: 3, doubled_percent: 3, delay_max: 5 };
            let mut nodes: Vec<u64> = (1..=6).collect();
            random.shuffle(&mut nodes);
            let operation = set(&nodes[..random.usize(1..=4)]);
            // A rejection and a timeout are both acceptable here.
            _ = cluster.administer(NodeId(nodes[5]), G1, operation);
            for _ in 0..random.usize(0..40) {
                let value = vec![random.alphanumeric() as u8; random.usize(1..2_000)];
                client.write(&mut cluster, OperationKind::Append, &key, &value);
                expected.extend(value);
            }
            if random.bool() {
                cluster.restart(NodeId(random.u64(1..=6)));
            }
        }
        cluster.faults = Faults::default();
        assert_eq!(client.get(&mut cluster, &key).unwrap_or_default(), expected, "{seed}");
        administer(&mut cluster, 1, &set(&[1, 2, 3]));
        cluster.settle_when(20_000, |cluster| hosts(cluster) == [1, 2, 3]);
        cluster.assert_replicas_agree();
        assert_eq!(client.get(&mut cluster, &key).unwrap_or_default(), expected, "{seed}");
    }
}

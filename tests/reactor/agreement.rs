//! Tests that a replica with divergent state is detected, reported, quarantined and repaired.
//!
//! The divergence comes from a well-formed snapshot with wrong contents, as memory corruption or a bug would leave.

use sunstar::base::NodeId;
use sunstar::reactor::GroupStatus;
use sunstar::wire::client::{OperationKind, Outcome};

use super::client::{Client, key_of};
use super::cluster::{Cluster, G1};

const SEGMENT_BYTES: usize = 4 << 20;
const ROUNDS: usize = 5_000;

/// Starts three nodes that each have a snapshot of one group, and returns them with a client and its key.
fn started(seed: u64) -> (Cluster, Client, String) {
    let mut cluster = Cluster::new(3, 1, SEGMENT_BYTES, seed).led_within(ROUNDS, 1);
    let (mut client, key) = Client::with_key(&mut cluster, G1);
    client.append_times(&mut cluster, &key, 10, b"x");
    // This is too much data to copy forward in the log, so a node without spare segments takes a snapshot at once.
    let (bulk, value) = (key_of(&cluster, G1, "bulk"), vec![b'b'; 900 << 10]);
    client.put_times(&mut cluster, &bulk, 8, &value);
    cluster.live_segments_max = 0;
    for id in cluster.ids() {
        cluster.restart(id);
        cluster.settle_when(ROUNDS, |cluster| status(cluster, id).snapshot_index.0 > 10);
    }
    cluster.live_segments_max = 2;
    (cluster, client, key)
}

fn status(cluster: &Cluster, id: NodeId) -> GroupStatus {
    cluster.brief(id).remove(0)
}

fn is_quarantined(cluster: &Cluster, id: NodeId) -> bool {
    cluster.is_up(id) && status(cluster, id).quarantined
}

fn divergences(cluster: &Cluster) -> Vec<u64> {
    cluster.ids().into_iter().map(|id| cluster.status(id).divergences).collect()
}

fn follower(cluster: &Cluster) -> NodeId {
    let leader = cluster.leader(G1);
    cluster.ids().into_iter().find(|id| Some(*id) != leader).expect("three nodes")
}

/// Restarts a node from a forged snapshot.
fn damage(cluster: &mut Cluster, id: NodeId) {
    cluster.crash(id);
    cluster.forge_snapshot(id, G1);
    cluster.start(id);
}

/// Gets a follower quarantined while its disk is too full for a repair. Returns the follower.
fn quarantine_with_full_disk(cluster: &mut Cluster) -> NodeId {
    let victim = follower(cluster);
    cluster.full.insert(victim);
    cluster.crowded = true;
    damage(cluster, victim);
    cluster.run_until(ROUNDS, |cluster| is_quarantined(cluster, victim));
    victim
}

#[test]
fn equal_replicas_are_found_equal_and_then_left_alone() {
    let (mut cluster, mut client, key) = started(1);
    client.append_times(&mut cluster, &key, 20, b"y");
    cluster.run_until(ROUNDS, |cluster| {
        let leader = cluster.leader(G1).map(|leader| status(cluster, leader));
        leader.is_some_and(|leader| leader.agreed_index == leader.last_index)
    });
    cluster.run_until(ROUNDS, |cluster| cluster.sleeps());
    assert_eq!(divergences(&cluster), [0; 3]);
}

#[test]
fn a_follower_with_another_state_is_quarantined_and_healed() {
    let (mut cluster, mut client, key) = started(2);
    let victim = follower(&cluster);
    damage(&mut cluster, victim);
    cluster.run_until(ROUNDS, |cluster| is_quarantined(cluster, victim));
    let difference = status(&cluster, victim).difference.expect("it was told");
    assert_eq!(difference.hashes.len(), 2);
    // A quarantined replica serves no reads.
    let reply = client.read(&mut cluster, victim, &key);
    assert_eq!(reply.outcome, Outcome::NotLeader);
    cluster.run_until(ROUNDS, |cluster| !is_quarantined(cluster, victim));
    client.write(&mut cluster, OperationKind::Append, &key, b"z");
    cluster.assert_converges(ROUNDS);
    let reply = client.read(&mut cluster, victim, &key);
    assert_eq!((reply.outcome, reply.answers[0].1.len()), (Outcome::Ok, 11));

    // The repaired state must survive a restart.
    let found = divergences(&cluster);
    assert!(found.iter().sum::<u64>() >= 1, "{found:?}");
    cluster.restart(victim);
    let leader = cluster.leader(G1).expect("undisturbed");
    client.write(&mut cluster, OperationKind::Append, &key, b"z");
    cluster.run_until(ROUNDS, |cluster| {
        let leader = status(cluster, leader);
        cluster.is_settled() && leader.agreed_index == leader.last_index
    });
    assert_eq!(cluster.status(victim).divergences, 0);
}

#[test]
fn a_replica_is_healed_under_load() {
    let (mut cluster, mut client, key) = started(3);
    let victim = follower(&cluster);
    damage(&mut cluster, victim);
    let mut quarantined = false;
    for _ in 0..1_000 {
        client.write(&mut cluster, OperationKind::Append, &key, b"y");
        let now = is_quarantined(&cluster, victim);
        if quarantined && !now {
            break;
        }
        quarantined |= now;
    }
    assert!(quarantined && !is_quarantined(&cluster, victim));
    cluster.assert_converges(ROUNDS);
}

/// Each repair attempt costs the leader a full snapshot, so a replica that cannot store it must back off.
#[test]
fn a_replica_that_cannot_be_healed_asks_less_and_less_often() {
    let (mut cluster, mut client, key) = started(6);
    let victim = quarantine_with_full_disk(&mut cluster);
    cluster.run_rounds(30_000);
    let attempts = status(&cluster, victim).heal_attempts;
    assert!((5..12).contains(&attempts), "{attempts} in 300 election timeouts");
    cluster.full.clear();
    cluster.run_until(10_000, |cluster| !is_quarantined(cluster, victim));
    client.write(&mut cluster, OperationKind::Append, &key, b"z");
    cluster.assert_converges(ROUNDS);
}

#[test]
fn a_leader_with_another_state_stops_leading() {
    let (mut cluster, mut client, key) = started(4);
    let leader = cluster.leader(G1).expect("started");
    cluster.crash_each(cluster.ids());
    cluster.forge_snapshot(leader, G1);
    cluster.start_stopped();
    cluster.run_until(ROUNDS, |cluster| is_quarantined(cluster, leader));
    cluster.run_until(ROUNDS, |cluster| cluster.leader(G1).is_some_and(|now| now != leader));
    cluster.run_until(ROUNDS, |cluster| !is_quarantined(cluster, leader));
    let value = client.get(&mut cluster, &key).expect("there");
    assert_eq!(value, [b'x'; 10]);
    cluster.assert_converges(ROUNDS);
}

#[test]
fn two_that_differ_wait_for_the_third() {
    let (mut cluster, _, _) = started(5);
    let leader = cluster.leader(G1).expect("started");
    let [victim, absent] = cluster.others(leader)[..] else { panic!("three nodes") };
    cluster.crash(absent);
    damage(&mut cluster, victim);
    cluster.run_until(ROUNDS, |cluster| divergences(cluster).iter().all(|&found| found > 0));
    assert!(!is_quarantined(&cluster, victim) && !is_quarantined(&cluster, leader));
    cluster.start(absent);
    cluster.run_until(ROUNDS, |cluster| is_quarantined(cluster, victim));
    cluster.run_until(ROUNDS, |cluster| !is_quarantined(cluster, victim) && cluster.is_settled());
    cluster.assert_replicas_agree();
}

/// Quarantines a follower, stops the other one, and commits `writes` entries. Returns the leader and the two followers.
fn quarantined_and_ahead(
    (cluster, client, key): &mut (Cluster, Client, String),
    writes: usize,
) -> [NodeId; 3] {
    let victim = quarantine_with_full_disk(cluster);
    let leader = cluster.leader(G1).expect("undisturbed");
    let other = cluster.ids().into_iter().find(|id| ![leader, victim].contains(id));
    let other = other.expect("three nodes");
    cluster.crash(other);
    client.append_times(cluster, key, writes, b"y");
    [leader, victim, other]
}

#[test]
fn a_quarantined_replica_with_the_newest_log_passes_it_on() {
    for (seed, writes) in [(7, 1), (8, 100)] {
        let mut world = started(seed);
        let [leader, victim, other] = quarantined_and_ahead(&mut world, writes);
        let (mut cluster, mut client, key) = world;
        cluster.crash(leader);
        cluster.start(other);
        cluster.run_until(ROUNDS, |cluster| cluster.leader(G1) == Some(victim));
        assert_eq!(client.read(&mut cluster, victim, &key).outcome, Outcome::NotLeader);
        cluster.run_until(ROUNDS, |cluster| cluster.leader(G1) == Some(other));
        client.write(&mut cluster, OperationKind::Append, &key, b"z");
        assert_eq!(client.get(&mut cluster, &key).expect("there").len(), 10 + writes + 1);
        cluster.full.clear();
        cluster.run_until(ROUNDS, |cluster| !is_quarantined(cluster, victim));
        cluster.assert_converges(ROUNDS);
    }
}

#[test]
fn a_quarantined_replica_with_the_newest_log_ends_the_doubt_of_another() {
    let mut world = started(9);
    let [leader, victim, other] = quarantined_and_ahead(&mut world, 3);
    let (mut cluster, mut client, key) = world;
    cluster.crash(leader);
    cluster.forget(leader);
    cluster.start(leader);
    cluster.assert_leaderless(1_000, G1, "a replica in doubt makes no majority");
    cluster.start(other);
    // The blank replica needs a snapshot, and must not get it from the quarantined replica.
    cluster.run_until(ROUNDS, |cluster| cluster.leader(G1) == Some(other));
    assert!(is_quarantined(&cluster, victim));
    assert_eq!(cluster.status(leader).divergences, 0);
    cluster.run_until(ROUNDS, |cluster| status(cluster, leader).doubt.is_none());
    assert_eq!(client.get(&mut cluster, &key).expect("there").len(), 13);
    cluster.full.clear();
    cluster.run_until(ROUNDS, |cluster| !is_quarantined(cluster, victim) && cluster.is_settled());
    cluster.assert_replicas_agree();
}

//! Tests full disks: writes are rejected, reads and elections continue, leaders move, and recovery needs no restart.

use sunstar::base::NodeId;
use sunstar::wire::client::{OperationKind, Outcome};

use super::client::Client;
use super::cluster::{Cluster, G1};

/// A segment size so small that a few dozen writes fill a segment.
const SEGMENT_BYTES: usize = 256 << 10;
const VALUE: [u8; 4 << 10] = [7; 4 << 10];
/// The number of rounds within which a node retries allocating on a full disk.
const NOTICED: usize = 1_500;

fn started(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(3, 1, SEGMENT_BYTES, seed);
    // The high limit prevents snapshots from freeing segments.
    cluster.live_segments_max = 1_000;
    cluster.restart_each(cluster.ids());
    cluster.led_within(2_000, 1)
}

fn is_full(cluster: &Cluster, id: NodeId) -> bool {
    cluster.status(id).disk_full
}

/// Writes until every one of `nodes` has found its disk full.
fn fill(cluster: &mut Cluster, client: &mut Client, key: &str, nodes: &[NodeId]) {
    cluster.full.extend(nodes);
    for _ in 0..1_000 {
        if nodes.iter().all(|id| is_full(cluster, *id)) {
            return;
        }
        client.sequence += 1;
        put(cluster, client, key);
    }
    panic!("never full");
}

/// Sends one put to the leader, without retrying, and returns the outcome.
fn put(cluster: &mut Cluster, client: &mut Client, key: &str) -> Outcome {
    let leader = cluster.await_leader(2_000, G1);
    let frame = client.frame(OperationKind::Put, key, &VALUE);
    let connection = client.send(cluster, leader, &frame);
    Client::answer(cluster, connection, 2_000).expect("answered in the end").outcome
}

#[test]
fn a_leader_with_a_full_disk_hands_over_to_one_with_room() {
    let (mut cluster, mut client, key) = started(1).with_client();
    let old = cluster.leader(G1).expect("started");
    fill(&mut cluster, &mut client, &key, &[old]);
    cluster.run_until(100, |cluster| cluster.leader(G1).is_some_and(|leader| leader != old));
    client.put(&mut cluster, &key, &VALUE);
    assert_eq!(client.read(&mut cluster, old, &key).outcome, Outcome::Ok, "it reads");
    client.put_times(&mut cluster, &key, 200, &VALUE);
    let leader = cluster.leader(G1).expect("it wrote just now");
    assert_ne!(leader, old, "it would rather not lead");
    let read = client.read(&mut cluster, old, &key);
    assert_eq!((read.outcome, read.leader), (Outcome::NotLeader, leader), "it is behind");
    cluster.full.clear();
    cluster.run_until(NOTICED, |cluster| !is_full(cluster, old) && cluster.is_settled());
    let (hurried, awaited) = (cluster.hurried.get(&old), cluster.without_room.get(&old));
    assert!(hurried.is_some() && hurried == awaited, "clients wait for the one there is room for");
    cluster.assert_replicas_agree();
    cluster.run_until(5_000, |cluster| cluster.leader(G1) == Some(old));
}

#[test]
fn a_disk_without_room_for_a_second_spare_is_not_full_before_the_first_is_used() {
    let (mut cluster, mut client, key) = started(4).with_client();
    let leader = cluster.leader(G1).expect("started");
    cluster.full.insert(leader);
    while cluster.no_room == 0 {
        client.put(&mut cluster, &key, &VALUE);
    }
    assert!(!is_full(&cluster, leader), "there is a spare");
    let tried = cluster.no_room;
    fill(&mut cluster, &mut client, &key, &[leader]);
    assert!(cluster.no_room > tried, "it was tried again when the spare came into use");
    cluster.run_until(100, |cluster| cluster.leader(G1).is_some_and(|other| other != leader));
}

/// A log that grew long has many spare segments after its first snapshot. A later snapshot may use their space.
#[test]
fn a_snapshot_without_room_gets_that_of_spare_segments() {
    let (mut cluster, mut client, key) = started(6).with_client();

    client.put_times(&mut cluster, &key, 8 * SEGMENT_BYTES / VALUE.len(), &VALUE);
    cluster.live_segments_max = 2;
    cluster.restart_each(cluster.ids());
    let snapshots = |cluster: &Cluster| {
        cluster.groups().iter().map(|(_, group)| group.snapshot_index).min().expect("a group")
    };
    cluster.run_until(5_000, |cluster| cluster.leader(G1).is_some() && snapshots(cluster).0 > 0);
    let before = snapshots(&cluster);
    cluster.full.extend(cluster.ids());
    client.put_times(&mut cluster, &key, 3 * SEGMENT_BYTES / VALUE.len(), &VALUE);
    cluster.run_until(5_000, |cluster| snapshots(cluster) > before);
    assert!(cluster.no_room > 0 && cluster.removed_segments > 0, "there was none");
    cluster.run_until(NOTICED, |cluster| cluster.ids().iter().all(|id| !is_full(cluster, *id)));
}

#[test]
fn a_follower_with_a_full_disk_keeps_room_for_votes_and_catches_up() {
    let (mut cluster, mut client, key) = started(2).with_client();
    let (leader, follower) = cluster.leader_and_follower(G1);
    fill(&mut cluster, &mut client, &key, &[follower]);
    client.put_times(&mut cluster, &key, 300, &VALUE);
    let other = cluster.others(leader)[1];
    assert!(!cluster.is_settled(), "the follower has no room for all this");
    // Each election needs the full follower's vote. After a restart, its log must continue where it ended.
    for round in 0..10 {
        cluster.crash(leader);
        if round == 5 {
            cluster.restart(follower);
        }
        cluster.run_until(5_000, |cluster| cluster.leader(G1) == Some(other));
        cluster.start(leader);
        cluster.run_until(5_000, |cluster| cluster.leader(G1) == Some(leader));
    }
    cluster.full.clear();
    cluster.assert_all_converge(10_000);
}

#[test]
fn when_all_disks_are_full_writes_are_refused_and_reads_go_on() {
    let (mut cluster, mut client, key) = started(3).with_client();
    let all = cluster.ids();
    fill(&mut cluster, &mut client, &key, &all);
    client.sequence += 1;
    cluster.run_until(2_000, |cluster| put(cluster, &mut client, &key) == Outcome::DiskFull);
    for id in cluster.ids() {
        assert_eq!(client.read(&mut cluster, id, &key).outcome, Outcome::Ok, "{id}");
    }
    // Writes stay rejected through elections and restarts.
    for id in cluster.ids() {
        cluster.crash(id);
        cluster.run_until(5_000, |cluster| cluster.leader(G1).is_some_and(|by| by != id));
        cluster.start(id);
        cluster.run_until(2_000, |cluster| put(cluster, &mut client, &key) == Outcome::DiskFull);
        assert!(client.get(&mut cluster, &key).is_some());
    }
    cluster.full.clear();
    cluster.run_until(NOTICED, |cluster| cluster.ids().iter().all(|id| !is_full(cluster, *id)));
    client.put(&mut cluster, &key, b"room again");
    assert_eq!(client.get(&mut cluster, &key), Some(b"room again".to_vec()));
    cluster.assert_converges(2_000);
}

#[test]
fn a_snapshot_without_room_is_made_later() {
    let mut cluster = started(4);
    cluster.live_segments_max = 2;
    cluster.restart_each(cluster.ids());
    let (mut client, key) = Client::with_key(&mut cluster, G1);
    let one = cluster.ids()[0];
    fill(&mut cluster, &mut client, &key, &[one]);
    let before = cluster.status(one).snapshots;
    client.put_times(&mut cluster, &key, 100, &VALUE);
    assert_eq!(cluster.status(one).snapshots, before, "there is no room for it");
    cluster.full.clear();
    cluster.settle_when(10_000, |cluster| cluster.status(one).snapshots > before);
    cluster.assert_replicas_agree();
}

#[test]
fn a_leader_with_room_refuses_what_its_followers_have_no_room_for() {
    let (mut cluster, mut client, key) = started(7).with_client();
    let leader = cluster.leader(G1).expect("started");
    let followers = cluster.others(leader);
    fill(&mut cluster, &mut client, &key, &followers);
    cluster.run_rounds(2 * NOTICED);
    client.sequence += 1;
    assert_eq!(put(&mut cluster, &mut client, &key), Outcome::DiskFull);
    cluster.full.clear();
    cluster.run_until(NOTICED, |cluster| !is_full(cluster, followers[0]));
    cluster.run_rounds(20);
    assert_eq!(put(&mut cluster, &mut client, &key), Outcome::Ok);
}

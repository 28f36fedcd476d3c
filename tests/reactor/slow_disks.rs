//! Disks whose log writes hang, or take longer than the election timeout.

use sunstar::base::{ConnectionId, Micros, NodeId};
use sunstar::placement::META;
use sunstar::wire::client::Outcome;

use super::client::Client;
use super::cluster::{Cluster, G1};

const LEADER: NodeId = NodeId(1);
const FOLLOWER: NodeId = NodeId(3);

fn started(lanes: u16) -> (Cluster, Client) {
    let mut cluster = Cluster::with_lanes(lanes, 4 << 20);
    cluster.run_rounds(300);
    cluster.run_until(2_000, |it| it.leader(G1) == Some(LEADER) && it.is_settled());
    let mut client = Client::open(&mut cluster, 1, G1);
    client.put(&mut cluster, "key", b"value");
    (cluster, client)
}

/// Sends the first leader one write per round, and returns the connection of the last write.
fn send_writes(cluster: &mut Cluster, client: &mut Client, rounds: usize) -> ConnectionId {
    let mut connection = ConnectionId(0);
    for _ in 0..rounds {
        connection = client.send_put(cluster, LEADER, "key", b"value");
        cluster.round();
    }
    connection
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_and_leads_again_once_it_answers() {
    for lanes in [1, 3] {
        let (mut cluster, mut client) = started(lanes);
        cluster.held.insert(LEADER);
        let waiting = send_writes(&mut cluster, &mut client, 20);
        let outcome = Client::answer(&mut cluster, waiting, 250).map(|reply| reply.outcome);
        assert_eq!(outcome, Some(Outcome::NotLeader), "{lanes} lanes");
        for _ in 0..10 {
            cluster.run_rounds(100);
            assert!(![G1, META].map(|it| cluster.leader(it)).contains(&Some(LEADER)));
            client.put(&mut cluster, "key", b"later");
        }
        cluster.held.clear();
        cluster.assert_agree_once(2_000, |it| it.leader(G1) == Some(LEADER) && it.is_settled());
    }
}

#[test]
fn a_follower_whose_disk_hangs_takes_no_entries_and_sends_readers_to_the_leader() {
    let (mut cluster, mut client) = started(1);
    cluster.held.insert(FOLLOWER);
    send_writes(&mut cluster, &mut client, 110);
    let before = cluster.status(FOLLOWER).entries_in_memory_bytes;
    client.put_times(&mut cluster, "key", 20, &vec![7; 100_000]);
    assert_eq!(cluster.status(FOLLOWER).entries_in_memory_bytes, before);
    let reply = client.read(&mut cluster, FOLLOWER, "key");
    assert_eq!((reply.outcome, reply.leader), (Outcome::NotLeader, LEADER));
    cluster.held.clear();
    cluster.assert_all_converge(2_000);
}

#[test]
fn followers_acknowledge_new_entries_before_they_apply_earlier_ones() {
    for does_disk_answer in [true, false] {
        let (mut cluster, mut client) = started(1);
        cluster.held.extend(cluster.others(LEADER));
        let applied = |it: &Cluster, node| it.replica(node, G1).unwrap().applied_index;
        client.send_put(&mut cluster, LEADER, "key", &[7; 4_000]);
        cluster.run_rounds(2);
        let before = applied(&cluster, LEADER);
        cluster.held.clear();
        cluster.run_until(10, |it| applied(it, LEADER) > before);
        // This entry tells the followers that the long one is committed.
        cluster.held.extend(cluster.others(LEADER));
        let waiting = client.send_put(&mut cluster, LEADER, "key", b"later");
        cluster.run_until(10, |it| it.replica(FOLLOWER, G1).unwrap().commit_index > before);
        cluster.run_rounds(2);
        assert_eq!(applied(&cluster, FOLLOWER), before);
        if does_disk_answer {
            cluster.held.clear();
            assert_eq!(Client::answer(&mut cluster, waiting, 4).unwrap().outcome, Outcome::Ok);
        }
        let rounds = if does_disk_answer { 2 } else { 20 };
        cluster.run_until(rounds, |it| applied(it, FOLLOWER) > before);
    }
}

#[test]
fn leaders_stay_and_commit_while_most_disks_are_slow() {
    for delays_ms in [[300, 300, 300], [400, 120, 150], [300, 300, 0]] {
        let (mut cluster, mut client) = started(1);
        let terms = |it: &Cluster| it.replicas(LEADER).iter().map(|it| it.term.0).sum::<u64>();
        let before = terms(&cluster);
        cluster.write_delays =
            cluster.ids().into_iter().zip(delays_ms.map(Micros::from_millis)).collect();
        for _ in 0..3 {
            let last = send_writes(&mut cluster, &mut client, 200);
            let outcome = Client::answer(&mut cluster, last, 1_500).map(|reply| reply.outcome);
            assert_eq!((outcome, terms(&cluster)), (Some(Outcome::Ok), before), "{delays_ms:?}");
        }
    }
}

#[test]
fn a_core_that_stood_still_does_not_blame_its_disk() {
    let (mut cluster, mut client) = started(1);
    cluster.held.insert(FOLLOWER);
    client.put(&mut cluster, "key", b"later");
    cluster.run_rounds(30);
    // The write is now older than the election timeout, but the follower has watched it for only a third of that.
    cluster.now = cluster.now + Micros::from_millis(75);
    cluster.round();
    let before = cluster.brief(FOLLOWER)[0].last_index;
    client.put(&mut cluster, "key", b"last");
    assert!(cluster.brief(FOLLOWER)[0].last_index > before, "the follower takes entries");
}

//! Tests that a core's buffers are bounded: excess requests are rejected or delayed.

use sunstar::base::{ClusterVersion, ConnectionId, NodeId};
use sunstar::kv::Limits;
use sunstar::wire::client::Outcome;

use super::client::{Client, key_of, read_frame, reply_of};
use super::cluster::{Cluster, G1, G2, for_each_frame};
use super::gateways::Gateways;

const MIB: usize = 1 << 20;
static VALUE: [u8; MIB] = [7; MIB];

fn started(nodes: u64, seed: u64) -> Cluster {
    Cluster::new(nodes, 2, 8 * MIB, seed).led_within(2_000, 2)
}

/// Decodes the request number and the outcome of each reply in `bytes`.
fn outcomes(bytes: &[u8]) -> Vec<(u64, Outcome)> {
    let mut outcomes = Vec::new();
    for_each_frame(bytes, |frame| {
        let reply = reply_of(frame);
        outcomes.push((reply.request, reply.outcome));
    });
    outcomes
}

fn reads(key: &str, count: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    for request in 1..=count {
        read_frame(G1, key)(request, &mut bytes);
    }
    bytes
}

/// A small request can ask for a very large reply.
#[test]
fn large_values_are_answered_over_several_turns() {
    let (mut cluster, mut client, key) = started(3, 1).with_client();
    client.put(&mut cluster, &key, &VALUE);
    let leader = cluster.leader(G1).expect("it wrote just now");
    let (asked, connection) = (100, ConnectionId(99));
    cluster.send(leader, connection, reads(&key, asked));
    let mut answers = Vec::new();
    let mut turns = 0;
    for _ in 0..1_000 {
        cluster.round();
        let Some(bytes) = cluster.replies.remove(&connection) else { continue };
        assert!(bytes.len() < 18 * MIB, "one turn answers with {} bytes", bytes.len());
        turns += 1;
        answers.extend(outcomes(&bytes));
    }
    let expected: Vec<_> = (1..=asked).map(|request| (request, Outcome::Ok)).collect();
    assert_eq!(answers, expected, "each is answered, in order");
    assert!(turns >= 6, "{turns} turns for 100 MiB");
    assert_eq!(cluster.status(leader).under_way_bytes, 0);
}

/// The bytes in flight are counted across all groups of the core.
#[test]
fn what_is_under_way_is_bounded() {
    let mut cluster = started(1, 2);
    let mut clients = [G1, G2].map(|group| Client::open(&mut cluster, u64::from(group.0), group));
    cluster.restart_with_memory(24 * MIB as u64);
    cluster.await_led(5_000, 2);
    let one = NodeId(1);
    assert_eq!(cluster.status(one).under_way_max, 16 * MIB as u64);
    // No write becomes durable, so no request completes.
    cluster.held.insert(one);
    let keys = [G1, G2].map(|group| key_of(&cluster, group, "k"));
    let mut connections = Vec::new();
    for number in 0..40 {
        let client = &mut clients[number % 2];
        connections.push(client.send_put(&mut cluster, one, &keys[number % 2], &VALUE));
        cluster.round();
        let status = cluster.status(one);
        assert!(status.under_way_bytes <= status.under_way_max, "{status:?}");
    }
    let replies = connections.iter().filter_map(|connection| cluster.replies.remove(connection));
    let refused: Vec<_> = replies.map(|bytes| outcomes(&bytes)[0].1).collect();
    assert!((24..=30).contains(&refused.len()), "{} of 40 MiB refused", refused.len());
    assert!(refused.iter().all(|outcome| *outcome == Outcome::Overloaded), "{refused:?}");
    cluster.held.clear();
    cluster.settle_when(10_000, |cluster| cluster.status(one).under_way_bytes == 0);
}

#[test]
fn a_follower_that_applies_slowly_holds_a_bounded_log() {
    // A merge has a bound of its own.
    for (lanes, bound) in [(2, 32), (1, 16)] {
        let (slow, mut cluster) = (NodeId(3), Cluster::with_lanes(lanes, 8 * MIB));
        cluster.restart_with_memory(32 * MIB as u64);
        cluster.run_rounds(500);
        let mut client = Client::open(&mut cluster, 1, G1);
        client.put(&mut cluster, "k", &VALUE);
        // One script takes the slow node hundreds of turns, and the others a few.
        let limits = Limits { time_slice_work: 1_000, ..Limits::STANDARD };
        cluster.reactor_mut(slow).set_execution_limits(limits);
        let (mut gateways, caller) =
            Gateways::before(cluster, true, ClusterVersion::NEWEST).with_client();
        let script = r#"EVAL "for i = 1, 3e6 do end return redis.call('incr', KEYS[1])" 1 n"#;
        assert_eq!(gateways.say_within(caller, script, 100), ":1");
        let (cluster, mut most) = (&mut gateways.cluster, 0);
        for _ in 0..bound + 12 {
            // The node with this number leads the last lane.
            let leader = NodeId(lanes.into());
            let connection = client.send_put(cluster, leader, "k", &VALUE);
            assert_eq!(Client::answer(cluster, connection, 500).unwrap().outcome, Outcome::Ok);
            let status = cluster.brief_status(slow);
            let merging = status.groups[0].lanes.last().map(|lane| lane.waiting as u64);
            most = most.max(merging.unwrap_or(status.entries_in_memory_bytes / MIB as u64));
        }
        assert!(most.abs_diff(bound) <= 4, "{lanes} lanes: {most} entries of a MiB");
        cluster.assert_all_converge(5_000);
    }
}

//! Reads at followers, and with leases.

use sunstar::base::{ConnectionId, GroupId, Micros, NodeId};
use sunstar::client::Reply;
use sunstar::raft::Lease;
use sunstar::sim::{ClusterSpec, Testbench};

use super::{ROUND_TRIP, distant};

const LEADER: NodeId = NodeId(1);

/// Connects to `node`, and makes its gateway open its connection and session for `key`.
fn connect(bench: &mut Testbench, node: NodeId, key: &str) -> ConnectionId {
    let client = bench.connect(node);
    bench.call(client, &["SET", key, "0"]);
    client
}

/// Reads `key`, asserts that this takes one round trip, and returns its number.
fn read_in_one_round_trip(bench: &mut Testbench, client: ConnectionId, key: &str) -> i64 {
    let (reply, took) = bench.call(client, &["GET", key]);
    assert!((ROUND_TRIP.0..ROUND_TRIP.0 + 5_000).contains(&took.0), "{key}: {took:?}");
    let Reply::Bulk(value) = reply else { panic!("{reply:?}") };
    String::from_utf8_lossy(&value).parse().expect("a number")
}

#[test]
fn a_read_takes_one_round_trip_at_any_node_and_core() {
    for (cores, lanes) in [(1, 1), (3, 1), (2, 3)] {
        let spec = ClusterSpec::for_measuring(2);
        let mut bench = distant(ClusterSpec { core_counts: vec![cores; 3], lanes, ..spec });
        let keys = [1, 2].map(|group| bench.tag_in(GroupId(group)));
        for node in (1..=3).map(NodeId) {
            // The groups are on different cores, so one of them is not on the connection's.
            let client = bench.connect(node);
            for key in &keys {
                let (written, _) = bench.call(client, &["INCR", key]);
                let read = read_in_one_round_trip(&mut bench, client, key);
                assert_eq!(Reply::Integer(read), written);
            }
        }
    }
}

#[test]
fn a_lagging_follower_and_a_busy_writer_delay_no_read() {
    let mut bench = distant(ClusterSpec::for_measuring(1));
    let [writer, reader] = [LEADER, NodeId(3)].map(|node| connect(&mut bench, node, "k"));
    bench.stall_disk(NodeId(3));
    for acknowledged in 0..40 {
        bench.send(writer, &[&["INCR", "k"]]);
        assert!(read_in_one_round_trip(&mut bench, reader, "k") >= acknowledged);
        bench.await_reply(writer);
    }
}

fn with_short_leases(seed: u64) -> Testbench {
    let read_lease = Some(Lease { drift_percent: 0 });
    let lease_length = Some(Micros::from_millis(50));
    let spec = ClusterSpec { read_lease, lease_length, ..ClusterSpec::for_measuring(1) };
    let mut bench = Testbench::new(seed, spec);
    bench.set_all_round_trips(Micros::from_millis(2));
    bench
}

#[test]
fn a_short_lease_serves_most_reads() {
    let mut bench = with_short_leases(1);
    let client = connect(&mut bench, LEADER, "k");
    let took = (0..500).map(|_| bench.call(client, &["GET", "k"]).1);
    let rounds = took.filter(|&took| took >= Micros::from_millis(2)).count();
    println!("{rounds} of 500 reads took a round");
    assert!((1..25).contains(&rounds));
}

#[test]
fn writes_resume_soon_after_the_crash_of_a_leader_with_a_short_lease() {
    for seed in 0..8 {
        let mut bench = with_short_leases(seed);
        let client = connect(&mut bench, NodeId(2 + seed % 2), "k");
        bench.world.kill(LEADER);
        let (reply, took) = bench.call(client, &["INCR", "k"]);
        println!("seed {seed}: writes stopped for {took}");
        assert_eq!(reply, Reply::Integer(1));
        assert!((45..300).contains(&(took.0 / 1_000)));
    }
}

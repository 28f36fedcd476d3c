//! A full follower catches up by a snapshot, under overwrites, and neither it nor its leader holds the data twice.

use sunstar::base::{GroupId, Micros, NodeId};
use sunstar::client::Reply;
use sunstar::reactor::{Reactor, ReplicaView};
use sunstar::sim::{ClusterSpec, Hardware, Testbench};

const LEADER: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
const FOLLOWER: NodeId = NodeId(3);
const DATA_BYTES: u64 = 20_000_000;

/// Writes a hundredth of the data, by a command that takes next to no room in the log.
const OVERWRITE: &str = "for i = 1, 20 do local key = ARGV[1] .. ':' .. i \
    redis.call('DEL', key) redis.call('SETRANGE', key, 9999, 'x') end return 1";

/// Returns a cluster whose follower is restarting with all keys, and lacks entries that its leader has compacted.
fn with_outdated_follower(lanes: u16) -> Testbench {
    let (hardware, memory_max) = (Some(Hardware::CLOUD), DATA_BYTES * 5 / 4);
    let (segment_bytes, entry_cache_bytes_max) = (1 << 20, 100_000);
    let spec = ClusterSpec {
        lanes,
        segment_bytes,
        entry_cache_bytes_max,
        memory_max,
        hardware,
        ..ClusterSpec::for_measuring(1)
    };
    let mut bench = Testbench::new(1, spec);
    let (client, value) = (bench.connect(LEADER), "v".repeat(100_000));
    for part in 0..100 {
        let (reply, _) = bench.call(client, &["EVAL", OVERWRITE, "0", &part.to_string()]);
        assert_eq!(reply, Reply::Integer(1));
    }
    let has_snapshot = |bench: &Testbench| {
        let groups = core(bench, FOLLOWER).status(false).groups;
        groups.iter().any(|it| it.group == GroupId(1) && it.snapshot_index.0 > 0)
    };
    while !has_snapshot(&bench) {
        bench.call(client, &["SET", "key", &value]);
    }
    bench.world.kill(FOLLOWER);
    for _ in 0..DATA_BYTES * 5 / 2 / 100_000 {
        bench.call(client, &["SET", "key", &value]);
    }
    bench.run_until("the snapshot", |it| !core(it, LEADER).status(false).makes_snapshot);
    bench.limit_link(LEADER, 10);
    restart(&mut bench, FOLLOWER);
    assert!(core(&bench, FOLLOWER).memory_usage().state_bytes > DATA_BYTES);
    bench
}

fn restart(bench: &mut Testbench, node: NodeId) {
    bench.world.restart_in(Micros(1), node);
    bench.run_until("the start", |it| it.reactors_of(node).count() > 0);
    bench.run_for(Micros::from_millis(20));
}

fn core(bench: &Testbench, node: NodeId) -> &Reactor {
    bench.reactors_of(node).next().expect("the node runs")
}

fn replica(bench: &Testbench, node: NodeId) -> ReplicaView {
    core(bench, node).replicas().find(|it| it.group == GroupId(1)).expect("all nodes are members")
}

fn held_bytes(bench: &Testbench, node: NodeId) -> u64 {
    let usage = core(bench, node).memory_usage();
    usage.state_bytes + usage.cow_image_bytes + usage.incoming_snapshot_bytes
}

/// The simulator compares the replicas' states meanwhile.
fn settle(bench: &mut Testbench) {
    bench.run_until("catching up", |it| {
        let has_spools = [LEADER, OTHER, FOLLOWER].iter().any(|&node| it.spool_count(node) > 0);
        it.has_settled() && !has_spools && !replica(it, FOLLOWER).has_dropped_keys
    });
}

#[test]
fn neither_side_of_a_slow_transfer_holds_a_second_copy_and_no_writer_waits() {
    for lanes in [1, 3] {
        let mut bench = with_outdated_follower(lanes);
        let (client, began) = (bench.connect(LEADER), bench.world.now());
        let (data, wanted) = (held_bytes(&bench, OTHER), replica(&bench, LEADER).applied_index);
        let (mut leader_peak, mut follower_peak, mut slowest, mut writes) = (0, 0, Micros(0), 0);
        bench.take_received_bytes(FOLLOWER);
        while replica(&bench, FOLLOWER).applied_index < wanted {
            assert!(bench.world.now() < began + Micros::from_secs(20), "it does not catch up");
            let part = (writes % 100).to_string();
            bench.send(client, &[&["EVAL", OVERWRITE, "0", &part]]);
            let sent_at = bench.world.now();
            let (reply, at) = loop {
                bench.run_for(Micros::from_millis(5));
                leader_peak = leader_peak.max(held_bytes(&bench, LEADER));
                follower_peak = follower_peak.max(held_bytes(&bench, FOLLOWER));
                if let Some(answer) = bench.take_reply(client) {
                    break answer;
                }
            };
            assert_eq!(reply, Reply::Integer(1));
            (slowest, writes) = (slowest.max(at.since(sent_at)), writes + 1);
        }
        let received = bench.take_received_bytes(FOLLOWER);
        println!("{data} bytes: peaks {leader_peak} and {follower_peak}, {received} received");
        println!("{writes} writes, the slowest in {slowest:?}");
        assert!(leader_peak.max(follower_peak) < data + data / 8);
        assert!(received < data + data / 8, "one snapshot is enough");
        assert!(slowest < Micros::from_millis(300), "writes wait only for the link");
        settle(&mut bench);
    }
}

#[test]
fn a_lost_leader_leaves_the_old_state_or_a_snapshot_that_needs_no_leader() {
    let mut bench = with_outdated_follower(1);
    bench.limit_link(OTHER, 10);
    let before = replica(&bench, FOLLOWER).applied_index;
    bench.run_until("spooling", |it| it.spool_count(FOLLOWER) > 0);
    bench.world.kill(LEADER);
    bench.run_until("the follower's vote", |it| replica(it, OTHER).is_leader);
    assert!(!replica(&bench, FOLLOWER).has_dropped_keys);

    bench.run_until("the next transfer", |it| replica(it, FOLLOWER).has_dropped_keys);
    assert!(core(&bench, FOLLOWER).status(false).groups.iter().all(|it| !it.quarantined));
    bench.world.kill(OTHER);
    bench.run_until("loading", |it| !replica(it, FOLLOWER).has_dropped_keys);
    assert!(replica(&bench, FOLLOWER).applied_index > before);
    restart(&mut bench, LEADER);
    restart(&mut bench, OTHER);
    settle(&mut bench);
}

#[test]
fn a_follower_that_crashes_without_its_keys_finds_them_on_its_disk() {
    let mut bench = with_outdated_follower(1);
    bench.run_until("the transfer", |it| replica(it, FOLLOWER).has_dropped_keys);
    bench.world.kill(FOLLOWER);
    restart(&mut bench, FOLLOWER);
    assert!(core(&bench, FOLLOWER).memory_usage().state_bytes > DATA_BYTES);
    assert!(replica(&bench, FOLLOWER).is_intact);
    settle(&mut bench);
}

//! Tests that a node stays within the RAM that it really has, whatever its `--memory`.

use sunstar::base::{GroupId, NodeId};
use sunstar::reactor::{RamLevel, RamUsage};
use sunstar::wire::client::Outcome;

use super::{G1, KIB, MIB, N1, N3, ROUNDS, Writer, race, started, state, with_writer};
use crate::cluster::Cluster;

/// The limit of a node's cgroup, and the margin that an empty node keeps free in it.
const LIMIT: u64 = 8 * MIB;
const MARGIN: u64 = MIB;

/// Reports that the node's state and `other_bytes` are charged to its cgroup.
fn report(cluster: &mut Cluster, node: NodeId, other_bytes: u64) {
    let (now, free_bytes) = (cluster.now, LIMIT.saturating_sub(state(cluster, node) + other_bytes));
    let usage = RamUsage { free_bytes, limit_bytes: LIMIT };
    cluster.reactor_mut(node).record_ram_usage(now, Some(usage));
}

#[test]
fn writers_do_not_outrun_the_only_reading() {
    let mut cluster = started(3, 3, 64 * MIB);
    for node in cluster.ids() {
        report(&mut cluster, node, 3 * MIB);
    }
    let mut writers: Vec<_> = (1..=3).map(|it| Writer::new(&mut cluster, GroupId(it))).collect();
    race(&mut cluster, &mut writers, LIMIT - 3 * MIB - MARGIN);
}

#[test]
fn a_follower_whose_values_take_twice_their_estimate_stops_the_writes() {
    let (mut cluster, mut writer) = with_writer(3, 1, 64 * MIB);
    assert_ne!(cluster.leader(G1), Some(N3));
    while writer.make(&mut cluster, 100 * KIB) {
        let waste = state(&cluster, N3);
        assert!(2 * waste < LIMIT - MARGIN / 2, "{waste}");
        report(&mut cluster, N3, waste);
    }
    assert!(state(&cluster, N3) > 3 * MIB);
    assert_eq!(cluster.reactor(N3).ram_level(), RamLevel::Full);
    cluster.assert_converges(ROUNDS);
}

#[test]
fn a_neighbour_stops_only_growth_and_only_while_it_is_there() {
    let (mut cluster, mut writer) = with_writer(3, 1, 4 * MIB);
    assert_eq!(writer.fill(&mut cluster, 10), 10);
    report(&mut cluster, N3, LIMIT);
    cluster.run_until(100, |cluster| cluster.brief_status(N3).reserved_bytes == 0);
    assert!(!writer.make(&mut cluster, KIB));
    assert_eq!(writer.client.read(&mut cluster, N3, &writer.keys[0]).outcome, Outcome::Ok);
    writer.delete_all(&mut cluster);
    cluster.assert_converges(ROUNDS);
    assert_eq!(cluster.brief_status(N3).memory_max, 4 * MIB, "placement goes by this");

    cluster.run_rounds(3_000);
    report(&mut cluster, N3, 0);
    assert_eq!(writer.fill(&mut cluster, 30), 30);
    assert_eq!(cluster.reactor(N3).ram_level(), RamLevel::Ample);
}

#[test]
fn a_write_waits_while_the_node_frees_memory() {
    let (mut cluster, mut writer) = with_writer(1, 1, 4 * MIB);
    report(&mut cluster, N1, LIMIT);
    cluster.run_rounds(50);
    assert_eq!(writer.try_make(&mut cluster, 100 * KIB), None);
    let connection = writer.send(&mut cluster, 100 * KIB);
    cluster.run_rounds(800);
    report(&mut cluster, N1, 0);
    cluster.run_until(50, |cluster| cluster.replies.contains_key(&connection));
    assert_eq!(writer.hear(&cluster.replies[&connection]), Some(true));
}

#[test]
fn a_returning_member_stalls_for_its_limit_but_not_for_a_neighbour() {
    for (keys, stalls) in [(10, false), (100, true)] {
        let (mut cluster, mut writer) = with_writer(3, 1, 16 * MIB);
        cluster.crash(N3);
        assert_eq!(writer.fill(&mut cluster, keys), keys);
        cluster.start(N3);
        report(&mut cluster, N3, LIMIT);
        cluster
            .run_until(ROUNDS, |it| it.brief(N3)[0].stalled || it.brief(N3)[0].keys == keys as u64);
        assert_eq!(cluster.brief(N3)[0].stalled, stalls);
        assert!(state(&cluster, N3) < LIMIT);
    }
}

#[test]
fn low_ram_shrinks_the_cache_of_entries_and_further_readings_cause_no_turn() {
    let mut cluster = started(1, 1, 4 * MIB);
    cluster.restart_with_entry_cache(4 * MIB);
    let mut writer = Writer::new(&mut cluster, G1);
    for _ in 0..200 {
        writer.client.put(&mut cluster, "key", &[7; 10_000]);
    }
    assert!(cluster.brief_status(N1).entries_in_memory_bytes > MIB);
    report(&mut cluster, N1, LIMIT - 2 * MARGIN);
    cluster.run_rounds(50);
    assert_eq!(cluster.reactor(N1).ram_level(), RamLevel::Low);
    assert!(cluster.brief_status(N1).entries_in_memory_bytes < MIB);
    let deadline = cluster.reactor(N1).deadline();
    report(&mut cluster, N1, LIMIT - 2 * MARGIN + KIB);
    assert_eq!(cluster.reactor(N1).deadline(), deadline);
}

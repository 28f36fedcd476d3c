//! Tests that a node stays within the RAM that it really has, whatever its `--memory`.

use sunstar::base::{AlignedBuf, GroupId, NodeId, Slot};
use sunstar::reactor::{RamLevel, RamUsage};
use sunstar::wire::client::Outcome;
use sunstar::wire::frame::{FrameScan, scan_frame};
use sunstar::wire::movement::{Message, parse_message};

use super::{G1, G2, KIB, MIB, N1, N3, ROUNDS, Writer, race, started, state, with_writer};
use crate::cluster::Cluster;
use crate::gateways::Gateways;

/// The limit of a node's cgroup, and the margin that an empty node keeps free in it.
const LIMIT: u64 = 8 * MIB;
const MARGIN: u64 = MIB;

/// Reports that the node's state and `other_bytes` are charged to its cgroup.
fn report(cluster: &mut Cluster, node: NodeId, other_bytes: u64) {
    let (now, free_bytes) = (cluster.now, LIMIT.saturating_sub(state(cluster, node) + other_bytes));
    let usage = RamUsage::new(free_bytes, LIMIT);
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
fn values_that_are_not_resident_yet_get_only_what_a_neighbour_leaves() {
    let (mut cluster, mut writer) = with_writer(1, 1, 64 * MIB);
    let usage = RamUsage { attainable_bytes: 4 * MIB, ..RamUsage::new(4 * MIB, LIMIT) };
    while writer.make(&mut cluster, 100 * KIB) {
        let now = cluster.now;
        cluster.reactor_mut(N1).record_ram_usage(now, Some(usage));
        assert!(state(&cluster, N1) <= 4 * MIB - MARGIN);
    }
    assert!(state(&cluster, N1) > 2 * MIB);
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
fn an_almost_empty_node_stores_however_little_is_free() {
    for (free_bytes, stored) in [(0, 100 * KIB..200 * KIB), (MARGIN - KIB, 450 * KIB..550 * KIB)] {
        let mut cluster = started(1, 1, 4 * MIB);
        report(&mut cluster, N1, LIMIT - free_bytes);
        assert_eq!(cluster.reactor(N1).ram_level(), RamLevel::Low);
        let mut writer = Writer::new(&mut cluster, G1);
        while writer.make(&mut cluster, 10 * KIB) {}
        assert!(stored.contains(&state(&cluster, N1)), "{}", state(&cluster, N1));
    }
}

#[test]
fn a_write_waits_while_the_node_frees_memory() {
    let (mut cluster, mut writer) = with_writer(1, 1, 4 * MIB);
    assert_eq!(writer.fill(&mut cluster, 2), 2);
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

#[test]
fn a_neighbour_leaves_each_group_its_reserve_but_no_more() {
    let mut gateways = Gateways::on_every_node(started(1, 3, 64 * MIB), 0);
    let client = gateways.connect_to(1);
    for key in ["a", "b", "c"] {
        assert_eq!(gateways.call(client, &format!("SETRANGE {key} 500000 x")), ":500001");
    }
    assert_eq!(gateways.call(client, &format!("RPUSH {{a}}list{}", " x".repeat(200))), ":200");
    report(&mut gateways.cluster, N1, LIMIT);
    gateways.pass(100);
    assert!(gateways.call(client, "SETRANGE {a}new 2000 x").starts_with("-OOM"));
    let name = "n".repeat(10_000);
    assert_eq!(gateways.call(client, "WATCH {a}absent"), "+OK");
    let commands = (0..200).map(|number| format!("RPOPLPUSH {{a}}list {{a}}{name}{number}"));
    let moved = commands.take_while(|it| !gateways.call(client, it).starts_with("-OOM")).count();
    assert!((5..200).contains(&moved), "{moved}");
}

#[test]
fn a_cache_that_lacks_a_little_ram_evicts_for_a_large_write() {
    let mut gateways = Gateways::on_every_node(started(1, 1, 4 * MIB), 0);
    let client = gateways.connect_to(1);
    assert_eq!(gateways.call(client, "CONFIG SET maxmemory-policy allkeys-lru"), "+OK");
    for key in 0..40 {
        assert_eq!(gateways.call(client, &format!("SETRANGE {key} 100000 x")), ":100001");
    }
    let margin = MARGIN + state(&gateways.cluster, N1) / 16;
    report(&mut gateways.cluster, N1, LIMIT - margin - 4 * MIB + 50 * KIB);
    assert_eq!(gateways.call(client, "SETRANGE large 1000000 x"), ":1000001");
}

#[test]
fn an_oversized_command_is_refused_without_a_shortage() {
    let (mut cluster, mut writer) = with_writer(1, 1, 64 * MIB);
    report(&mut cluster, N1, 4 * MIB);
    assert!(!writer.make(&mut cluster, 6 * MIB));
    assert_eq!(cluster.reactor(N1).ram_level(), RamLevel::Ample);
    assert!(writer.make(&mut cluster, 100 * KIB));
}

#[test]
fn a_moving_slot_borrows_only_from_a_margin_that_is_free() {
    let (mut cluster, mut writer) = with_writer(4, 4, 64 * MIB);
    assert_eq!(writer.fill(&mut cluster, 40), 40);
    let [from, to] = [G1, G2].map(|group| cluster.mapped_members(N1, group));
    let is_lender = |node: &NodeId| from.contains(node) && cluster.leader(G2) != Some(*node);
    let lender = to.into_iter().find(is_lender).expect("two nodes hold both groups");
    let slot = Slot::of_key(writer.keys[0].as_bytes());
    report(&mut cluster, lender, LIMIT);
    cluster.move_slot(slot, G2);
    cluster.run_rounds(1_500);
    assert!(cluster.serves(G1, slot));
    let held = state(&cluster, lender);
    report(&mut cluster, lender, LIMIT - held - MARGIN - held / 16);
    cluster.run_until(ROUNDS, |cluster| cluster.replica(lender, G2).is_some_and(|it| it.keys > 0));
}

#[test]
fn the_margin_goes_by_the_smallest_limit() {
    let mut cluster = started(1, 1, 4 * MIB);
    let usage = RamUsage { limit_bytes: 100 * LIMIT, ..RamUsage::new(3 * MARGIN, LIMIT) };
    let now = cluster.now;
    cluster.reactor_mut(N1).record_ram_usage(now, Some(usage));
    assert_eq!(cluster.reactor(N1).ram_level(), RamLevel::Ample);
}

/// Returns the window of a request for a slot, if `batch` has one at any depth.
fn requested_window(batch: &[u8]) -> Option<u32> {
    (0..batch.len()).find_map(|at| {
        let rest = AlignedBuf::copy_of(&batch[at..]);
        let Ok(FrameScan::Frame(frame)) = scan_frame(&rest, rest.len()) else { return None };
        let Ok(Some(Message::Pull { window, .. })) = parse_message(&frame) else { return None };
        Some(window)
    })
}

#[test]
fn low_ram_narrows_the_window_of_an_arriving_slot() {
    let (mut cluster, mut writer) = with_writer(3, 2, 256 * MIB);
    assert!(writer.make(&mut cluster, KIB));
    let importer = cluster.await_leader(ROUNDS, G2);
    assert_ne!(cluster.leader(G1), Some(importer));
    report(&mut cluster, importer, LIMIT - 2 * MARGIN);
    cluster.move_slot(Slot::of_key(writer.keys[0].as_bytes()), G2);
    let window = |cluster: &Cluster| cluster.batches_in_flight().find_map(requested_window);
    cluster.run_until(ROUNDS, |cluster| window(cluster).is_some());
    assert_eq!(window(&cluster), Some(4 << 20));
}

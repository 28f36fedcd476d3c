//! Tests that a node stays within the RAM that it really has, whatever its `--memory`.

use sunstar::base::{AlignedBuf, GroupId, NodeId, Slot};
use sunstar::reactor::{PlacementOperation, RamLevel, RamUsage};
use sunstar::wire::client::Outcome;
use sunstar::wire::frame::{FrameScan, scan_frame};
use sunstar::wire::movement::{Message, parse_message};

use super::{
    G1, G2, KIB, MIB, N1, N3, ROUNDS, SESSIONS_BYTES, Writer, is_led_by_all, race, restart_with,
    started, state, with_writer,
};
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

const N2: NodeId = NodeId(2);

/// Reports that the node has far more RAM than `--memory`.
fn report_plenty(cluster: &mut Cluster, node: NodeId) {
    let now = cluster.now;
    cluster.reactor_mut(node).record_ram_usage(now, Some(RamUsage::new(1 << 40, 1 << 40)));
}

fn is_stalled(cluster: &Cluster, node: NodeId) -> bool {
    cluster.brief(node).iter().any(|it| it.stalled)
}

/// Makes a key while `short` has no RAM free and keeps saying so. Returns whether there was memory for the key.
fn make_beside(cluster: &mut Cluster, writer: &mut Writer, short: NodeId) -> bool {
    for _ in 0..20 {
        let connection = writer.send(cluster, 100 * KIB);
        cluster.run_until(ROUNDS, |cluster| {
            report(cluster, short, LIMIT);
            cluster.replies.contains_key(&connection)
        });
        if let Some(is_made) = writer.hear(&cluster.replies[&connection]) {
            return is_made;
        }
        cluster.run_rounds(10);
    }
    panic!("put off again and again");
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
fn a_follower_whose_values_take_twice_their_estimate_stalls_within_its_ram() {
    let (mut cluster, mut writer) = with_writer(3, 1, 64 * MIB);
    assert_ne!(cluster.leader(G1), Some(N3));
    for _ in 0..100 {
        let waste = state(&cluster, N3);
        assert!(2 * waste < LIMIT, "{waste}");
        report(&mut cluster, N3, waste);
        assert!(writer.make(&mut cluster, 100 * KIB));
    }
    cluster.run_until(ROUNDS, |cluster| is_stalled(cluster, N3));
    assert!((2 * MIB..LIMIT / 2).contains(&state(&cluster, N3)), "{}", state(&cluster, N3));
}

#[test]
fn a_member_without_ram_falls_behind_and_catches_up_whether_it_led_or_not() {
    for short in [N1, N3] {
        let (mut cluster, mut writer) = with_writer(3, 1, 64 * MIB);
        assert_eq!((writer.fill(&mut cluster, 10), cluster.leader(G1)), (10, Some(N1)));
        for _ in 0..100 {
            assert!(make_beside(&mut cluster, &mut writer, short), "{short}");
        }
        for _ in 0..ROUNDS {
            report(&mut cluster, short, LIMIT);
            cluster.round();
            assert_ne!(cluster.leader(G1), Some(short));
        }
        assert!(is_stalled(&cluster, short));
        assert!(state(&cluster, short) < 7 * MIB, "it applies only what it had reserved");
        cluster.run_until(3 * ROUNDS, |cluster| {
            report_plenty(cluster, short);
            cluster.brief(short)[0].keys == 110 && cluster.leader(G1) == Some(N1)
        });
        cluster.assert_converges(ROUNDS);
    }
}

#[test]
fn a_group_with_lanes_goes_on_without_a_leader_that_has_no_ram() {
    let mut cluster = started(3, 1, 64 * MIB);
    cluster.governed(N1, &PlacementOperation::Join { groups: 1, lanes: 3 });
    cluster.run_until(ROUNDS, |cluster| {
        let groups = cluster.groups();
        let whole = groups.iter().filter(|(_, it)| it.lanes.len() == 3 && it.slots == 8_192);
        whole.count() == 3 && is_led_by_all(cluster, G2)
    });
    let mut writer = Writer { node: Some(N1), ..Writer::new(&mut cluster, G2) };
    for _ in 0..100 {
        assert!(make_beside(&mut cluster, &mut writer, N3));
    }
    cluster.run_until(ROUNDS, |cluster| {
        report(cluster, N3, LIMIT);
        (0..3).all(|lane| cluster.leader(G2.with_lane(lane)).is_some_and(|it| it != N3))
    });
    assert!(make_beside(&mut cluster, &mut writer, N3));
    report_plenty(&mut cluster, N3);
    cluster.run_until(ROUNDS, |it| it.replica(N3, G2).is_some_and(|it| it.keys == 101));
}

#[test]
fn the_memory_of_a_member_that_is_left_behind_still_binds_all_its_groups() {
    let mut cluster = started(3, 2, 64 * MIB);
    restart_with(&mut cluster, N3, 6 * MIB);
    cluster.run_rounds(1_000);
    let mut writers = [G1, G2].map(|group| Writer::new(&mut cluster, group));
    assert!((0..30).all(|_| make_beside(&mut cluster, &mut writers[0], N3)));
    while make_beside(&mut cluster, &mut writers[1], N3) {}
    let held = state(&cluster, N1);
    assert!(state(&cluster, N3) < MIB);
    assert!((5 * MIB..7 * MIB + SESSIONS_BYTES).contains(&held), "{held}");
}

#[test]
fn no_member_is_left_behind_if_the_others_are_nearly_as_short() {
    let (mut cluster, mut writer) = with_writer(3, 1, 64 * MIB);
    for (node, other_bytes) in [(N1, 4 * MIB), (N2, 4 * MIB), (N3, 4 * MIB + MARGIN / 2)] {
        report(&mut cluster, node, other_bytes);
    }
    assert!((20..26).contains(&writer.fill(&mut cluster, 100)));
    cluster.assert_converges(ROUNDS);
    assert!(!is_stalled(&cluster, N3));
}

#[test]
fn a_member_without_ram_takes_no_snapshot_that_would_exceed_it() {
    let (mut cluster, mut writer) = with_writer(3, 1, 64 * MIB);
    assert_eq!(writer.fill(&mut cluster, 10), 10);
    for _ in 0..100 {
        assert!(make_beside(&mut cluster, &mut writer, N3));
    }
    cluster.run_until(ROUNDS, |cluster| is_stalled(cluster, N3));
    for _ in 0..100 {
        writer.client.put(&mut cluster, "key", &vec![7; 1 << 20]);
    }
    cluster.run_rounds(3_000);
    assert!(cluster.brief(N1)[0].snapshot_index > cluster.brief(N3)[0].last_index);
    assert!(state(&cluster, N3) < 7 * MIB, "{}", state(&cluster, N3));
    report_plenty(&mut cluster, N3);
    cluster.run_until(ROUNDS, |cluster| cluster.brief(N3)[0].keys == 111);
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
fn neighbours_of_a_majority_stop_only_growth_and_only_while_they_are_there() {
    let (mut cluster, mut writer) = with_writer(3, 1, 4 * MIB);
    assert_eq!(writer.fill(&mut cluster, 10), 10);
    report(&mut cluster, N2, LIMIT);
    report(&mut cluster, N3, LIMIT);
    cluster.run_until(100, |cluster| cluster.brief_status(N3).reserved_bytes == 0);
    assert!(!writer.make(&mut cluster, KIB));
    assert_eq!(writer.client.read(&mut cluster, N3, &writer.keys[0]).outcome, Outcome::Ok);
    writer.delete_all(&mut cluster);
    cluster.assert_converges(ROUNDS);
    assert_eq!(cluster.brief_status(N3).memory_max, 4 * MIB, "placement goes by this");

    cluster.run_rounds(3_000);
    report(&mut cluster, N2, 0);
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
fn a_returning_member_stalls_for_its_limit_and_for_a_neighbour() {
    for (keys, other_bytes, stalls) in [(10, 0, false), (100, 0, true), (10, LIMIT, true)] {
        let (mut cluster, mut writer) = with_writer(3, 1, 16 * MIB);
        cluster.crash(N3);
        assert_eq!(writer.fill(&mut cluster, keys), keys);
        cluster.start(N3);
        report(&mut cluster, N3, other_bytes);
        cluster
            .run_until(ROUNDS, |it| it.brief(N3)[0].stalled || it.brief(N3)[0].keys == keys as u64);
        assert_eq!(cluster.brief(N3)[0].stalled, stalls);
        assert!(state(&cluster, N3) < LIMIT);
    }
}

#[test]
fn low_ram_shrinks_the_cache_of_entries_and_further_readings_cause_no_turn() {
    let mut cluster = started(3, 1, 4 * MIB);
    cluster.restart_with_entry_cache(4 * MIB);
    cluster.run_until(ROUNDS, |it| it.leader(G1) == Some(N1));
    let mut writer = Writer::new(&mut cluster, G1);
    let mut cached_after_writes = |cluster: &mut Cluster| {
        for _ in 0..200 {
            writer.client.put(cluster, "key", &[7; 10_000]);
        }
        cluster.brief_status(N1).entries_in_memory_bytes
    };
    assert!(cached_after_writes(&mut cluster) < MIB, "no follower lacks them");
    cluster.crash(N3);
    assert!(cached_after_writes(&mut cluster) > MIB);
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
fn histories_are_trimmed_for_the_ram_of_a_majority_only() {
    for (short, is_trimmed) in [(&[N3][..], false), (&[N2, N3], true)] {
        let mut gateways = Gateways::on_every_node(started(3, 1, 64 * MIB), 0);
        let client = gateways.connect_to(1);
        assert_eq!(gateways.call(client, "FEED CREATE {a}/ MAXBYTES 99000000"), "+OK");
        for number in 0..100 {
            let command = format!("SETRANGE {{a}}/key 60000 {}", number % 10);
            assert_eq!(gateways.call(client, &command), ":60001");
        }
        let held = state(&gateways.cluster, N1);
        for &node in short {
            report(&mut gateways.cluster, node, LIMIT);
        }
        gateways.pass(100);
        assert_eq!(gateways.say_within(client, "SETRANGE new 100000 x", 4_000), ":100001");
        gateways.pass(3_000);
        assert_eq!(state(&gateways.cluster, N1) < held, is_trimmed, "{short:?}");
    }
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
    // Two members are short, or the group would leave the lender behind.
    let other = cluster.leader(G2).expect("the group is led");
    let other_bytes = LIMIT - state(&cluster, other) - 2 * MARGIN;
    report(&mut cluster, other, other_bytes);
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

//! Tests how log segments are freed: by snapshots, or by copying their few live entries forward.

use std::cell::Cell;

use sunstar::base::{GroupId, Index};
use sunstar::wire::client::{OperationKind, Outcome, Status};

use super::client::{Client, key_of};
use super::cluster::{Cluster, N1};

const SEGMENT_BYTES: usize = 256 << 10;

/// The group that fills half of each segment.
const BUSY: GroupId = GroupId(1);

/// The group that overwrites one key. It fills a twentieth of each segment, but its snapshot is tiny.
const REPETITIVE: GroupId = GroupId(2);

/// The group that receives a single write.
const RARE: GroupId = GroupId(3);

#[test]
fn what_a_snapshot_says_shorter_is_not_written_again() {
    let mut cluster = Cluster::new(3, 3, SEGMENT_BYTES, 1);
    let groups = [BUSY, REPETITIVE, RARE];
    cluster.run_until(2_000, |cluster| groups.iter().all(|group| cluster.leader(*group).is_some()));
    let mut client = |number, group| {
        let client = Client::open(&mut cluster, number, group);
        (client, key_of(&cluster, group, "k"))
    };
    let (mut busy, mut repetitive) = (client(1, BUSY), client(2, REPETITIVE));
    let mut rare = client(3, RARE);
    let put = |cluster: &mut Cluster, (client, key): &mut (Client, String), length| {
        client.put(cluster, key, &vec![7; length]);
    };
    let snapshot = |cluster: &Cluster, of| {
        let groups = cluster.groups().into_iter().filter(|(_, status)| status.group == of);
        groups.map(|(_, status)| status.snapshot_index).min().expect("three replicas")
    };
    put(&mut cluster, &mut rare, 10);
    while snapshot(&cluster, BUSY) == Index(0) {
        put(&mut cluster, &mut busy, 4_000);
        put(&mut cluster, &mut repetitive, 150);
    }
    cluster.run_until(2_000, |cluster| snapshot(cluster, REPETITIVE) > Index(0));
    assert_eq!(snapshot(&cluster, RARE), Index(0), "its entries are shorter than any snapshot");
    cluster.restart_all();
    cluster.run_until(5_000, Cluster::is_settled_and_up);
    assert_eq!(rare.0.get(&mut cluster, &rare.1), Some(vec![7; 10]));
    cluster.assert_replicas_agree();
}

/// A new leader can receive this many frames in one turn if clients retried during the election.
#[test]
fn the_frames_of_one_turn_may_exceed_a_segment() {
    let mut cluster = Cluster::new(3, 1, SEGMENT_BYTES, 1);
    cluster.run_until(2_000, |cluster| cluster.leader(BUSY).is_some() && cluster.is_settled());
    let (mut client, key) = Client::with_key(&mut cluster, BUSY);
    let (leader, value) = (cluster.leader(BUSY).expect("it has one"), vec![7; SEGMENT_BYTES / 5]);
    client.sequence += 1;
    let frame = client.frame(OperationKind::Put, &key, &value);
    let copies: Vec<_> = (0..8).map(|_| client.send(&mut cluster, leader, &frame)).collect();
    for connection in copies {
        let reply = Client::answer(&mut cluster, connection, 2_000).expect("it is answered");
        assert_eq!(reply.outcome, Outcome::Ok);
    }
    cluster.restart_all();
    cluster.run_until(5_000, Cluster::is_settled_and_up);
    assert_eq!(client.get(&mut cluster, &key), Some(value));
}

#[test]
fn a_log_grows_as_large_as_its_state_while_the_volume_has_room() {
    let (mut cluster, id) = (Cluster::new(1, 1, SEGMENT_BYTES, 1), N1);
    let mut client = Client::open(&mut cluster, 1, BUSY);
    let keys: Vec<_> = (0..100).map(|at| key_of(&cluster, BUSY, &format!("k{at}-"))).collect();
    // The state has 12 segments. Returns the snapshots that writing it four times takes, and the most segments in use.
    let mut overwrite = |cluster: &mut Cluster, free_bytes| {
        let (before, mut segments) = (cluster.status(id).snapshots, 0);
        for key in keys.iter().cycle().take(4 * keys.len()) {
            cluster.reactor_mut(id).record_free_space(free_bytes);
            client.put(cluster, key, &vec![7; 32_000]);
            segments = segments.max(cluster.status(id).log_segments);
        }
        (cluster.status(id).snapshots - before, segments)
    };
    let (scarce, ample) = (2 * SEGMENT_BYTES as u64, 30 * SEGMENT_BYTES as u64);
    let (often, short) = overwrite(&mut cluster, scarce);
    let (seldom, long) = overwrite(&mut cluster, ample);
    assert!((3..=6).contains(&seldom) && often >= 2 * seldom, "{often}, then {seldom} snapshots");
    // A segment takes seven writes, so as many bytes of entries fill 14. The log grows by half while a snapshot is written.
    assert!(short < 12 && (15..21 + short).contains(&long), "{short}, then {long} segments");
    overwrite(&mut cluster, scarce);
    assert!(cluster.status(id).log_segments <= short, "it is cut once room is scarce");
    cluster.restart_all();
    cluster.run_until(5_000, Cluster::is_settled_and_up);
    assert_eq!(client.get(&mut cluster, &keys[99]), Some(vec![7; 32_000]));
}

#[test]
fn padding_brings_on_no_snapshot_unless_it_fills_much_of_the_disk() {
    // The state has 12 segments, and each write a batch of its own. Returns the segments in use when a snapshot begins.
    let segments_at_snapshot = |value_bytes| {
        let (mut cluster, id) = (Cluster::new(1, 1, SEGMENT_BYTES, 1), N1);
        let mut client = Client::open(&mut cluster, 1, BUSY);
        for at in 0..100 {
            let key = key_of(&cluster, BUSY, &format!("k{at}-"));
            client.put(&mut cluster, &key, &vec![7; 32_000]);
        }
        let (key, mut was_making) = (key_of(&cluster, BUSY, "hot"), true);
        let mut beginnings = (0..10_000).filter_map(|_| {
            cluster.reactor_mut(id).record_free_space(u64::MAX);
            client.put(&mut cluster, &key, &vec![7; value_bytes]);
            let status = cluster.status(id);
            let begins = !std::mem::replace(&mut was_making, status.makes_snapshot) && was_making;
            begins.then_some(status.log_segments)
        });
        beginnings.nth(1).expect("the log brings on snapshots")
    };
    let [dense, padded] = [30_000, 100].map(segments_at_snapshot);
    assert!((13..=16).contains(&dense) && (19..=20).contains(&padded), "{dense} and {padded}");
}

#[test]
fn a_snapshot_leaves_the_disk_to_the_log_unless_room_is_scarce_or_it_retains_much() {
    const STATE_BYTES: u64 = 400 * 32_000;
    // Overwrites the state until a snapshot begins, and returns how many milliseconds that then takes beside a quiet log.
    let milliseconds = |is_scarce: bool, deletes: usize, overwrites: usize| {
        // One slot is measured at once. Measuring all would take longer than this snapshot does.
        let tag = if overwrites > 0 { "{a}" } else { "" };
        let (mut cluster, id) = (Cluster::new(1, 1, SEGMENT_BYTES, 1), N1);
        let mut client = Client::open(&mut cluster, 1, BUSY);
        for at in 0.. {
            let key = key_of(&cluster, BUSY, &format!("{tag}k{}-", at % 400));
            cluster.reactor_mut(id).record_free_space(u64::MAX);
            client.put(&mut cluster, &key, &vec![7; 32_000]);
            if at >= 400 && cluster.status(id).makes_snapshot {
                break;
            }
        }
        cluster.reactor_mut(id).record_free_space(if is_scarce { 0 } else { u64::MAX });
        let (before, began) = (cluster.status(id).snapshots, cluster.now);
        for at in 0..deletes {
            let key = key_of(&cluster, BUSY, &format!("k{at}-"));
            client.send_write(&mut cluster, id, OperationKind::Delete, &key, &[]);
        }
        // Short values add too little to the log to earn the snapshot a higher rate.
        for at in 400 - overwrites..400 {
            let key = key_of(&cluster, BUSY, &format!("{tag}k{at}-"));
            client.send_put(&mut cluster, id, &key, b"short");
        }
        cluster.run_until(2_000, |cluster| cluster.status(id).snapshots > before);
        cluster.now.since(began).0 / 1_000
    };
    let (paced, hurried) = (milliseconds(false, 0, 0), milliseconds(true, 0, 0));
    assert!(paced.abs_diff(STATE_BYTES / 32_000) < 40 && hurried < paced / 3, "{paced}, {hurried}");
    let emptied = milliseconds(false, 300, 0);
    assert!(emptied < paced / 3, "{paced}, {emptied}");
    let [few, many] = [10, 100].map(|overwrites| milliseconds(false, 0, overwrites));
    assert!(few.abs_diff(paced) < 40 && many < paced * 2 / 3, "{paced}, {few}, {many}");
}

/// The simulator's states fit into one snapshot chunk, so its faults never hit a rate-limited snapshot.
#[test]
fn no_write_is_lost_by_a_crash_while_a_snapshot_waits_for_its_pace() {
    const KEYS: usize = 100;
    for seed in 0..3 {
        println!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let mut cluster = Cluster::new(3, 1, SEGMENT_BYTES, seed);
        cluster.await_leader(2_000, BUSY);
        let (ids, mut client) = (cluster.ids(), Client::open(&mut cluster, 1, BUSY));
        let keys: Vec<_> = (0..KEYS).map(|at| key_of(&cluster, BUSY, &format!("k{at}-"))).collect();
        // Each write goes to the next key, and has its number in the value.
        let value = |number: usize| format!("{number:8}").repeat(4_000).into_bytes();
        let written = Cell::new(0);
        let mut write = |cluster: &mut Cluster| {
            for node in cluster.nodes.values_mut() {
                node.reactor.record_free_space(u64::MAX);
            }
            let number = written.replace(written.get() + 1);
            client.put(cluster, &keys[number % KEYS], &value(number));
        };
        (0..KEYS).for_each(|_| write(&mut cluster));
        for crash in 0..6 {
            let (maker, victim) = (ids[random.usize(..3)], ids[random.usize(..3)]);
            cluster.run_until(2_000, |cluster| !cluster.status(maker).makes_snapshot);
            while !cluster.status(maker).makes_snapshot {
                write(&mut cluster);
            }
            // At full speed the snapshot takes 15 rounds, and beside a quiet log 100.
            (0..random.u32(20..70)).for_each(|_| cluster.round());
            (0..random.u32(..4)).for_each(|_| write(&mut cluster));
            assert!(cluster.status(maker).makes_snapshot, "crash {crash}");
            if crash % 3 == 2 {
                cluster.restart_all();
            } else {
                // After a long absence the victim needs a snapshot from its leader.
                cluster.crash(victim);
                (0..crash % 3 * 2 * KEYS).for_each(|_| write(&mut cluster));
                cluster.start(victim);
            }
            cluster.assert_all_converge(5_000);
            let mut reader = Client::reader(2 + crash as u64, BUSY);
            for number in written.get() - KEYS..written.get() {
                let read = reader.get(&mut cluster, &keys[number % KEYS]);
                assert!(read == Some(value(number)), "write {number}, after crash {crash}");
            }
        }
    }
}

#[test]
fn a_nearly_full_node_writes_few_snapshots_and_gives_its_disk_back_once_it_is_emptied() {
    const STATE_BYTES: u64 = 200 * 32_000;
    let mut cluster = Cluster::new(1, 1, SEGMENT_BYTES, 1);
    cluster.restart_with_memory(STATE_BYTES / 80 * 100);
    cluster.await_leader(2_000, BUSY);
    let (id, mut client) = (cluster.ids()[0], Client::open(&mut cluster, 1, BUSY));
    let keys: Vec<_> = (0..200).map(|at| key_of(&cluster, BUSY, &format!("k{at}-"))).collect();
    let mut write_all = |cluster: &mut Cluster, kind, value: &[u8]| {
        for key in &keys {
            cluster.reactor_mut(id).record_free_space(u64::MAX);
            assert_eq!(client.write(cluster, kind, key, value).status, Status::Ok);
        }
        cluster.status(id).snapshots
    };
    let snapshots = [(); 5].map(|()| write_all(&mut cluster, OperationKind::Put, &vec![7; 32_000]));
    assert!(snapshots[4] - snapshots[0] <= 6, "after each pass over the keys: {snapshots:?}");
    assert!(cluster.disk(id).log.files.len() as u64 > STATE_BYTES / SEGMENT_BYTES as u64);
    write_all(&mut cluster, OperationKind::Delete, &[]);
    cluster.run_until(2_000, |cluster| {
        cluster.reactor_mut(id).record_free_space(u64::MAX);
        cluster.disk(id).log.files.len() <= 2 * cluster.live_segments_max + 3
    });
    cluster.restart_all();
    cluster.run_until(5_000, Cluster::is_settled_and_up);
    assert_eq!(cluster.brief(id)[0].keys, 0);
}

#[test]
fn a_restart_replays_no_keys_that_were_deleted_although_the_log_is_short() {
    let mut cluster = Cluster::new(1, 1, 4 << 20, 1);
    let (id, mut client) = (cluster.await_leader(2_000, BUSY), Client::open(&mut cluster, 1, BUSY));
    let keys: Vec<_> = (0..100).map(|at| key_of(&cluster, BUSY, &format!("k{at}-"))).collect();
    client.write_all(&mut cluster, &keys, &vec![7; 32_000]);
    let filled = cluster.replica(id, BUSY).unwrap().last_index;
    let mut snapshot_after_deleting = |keys: &[String]| {
        for key in keys {
            client.write(&mut cluster, OperationKind::Delete, key, &[]);
        }
        cluster.run_rounds(200);
        cluster.replica(id, BUSY).unwrap().snapshot_index
    };
    assert_eq!(snapshot_after_deleting(&keys[..60]), Index(0), "it would save little");
    assert!(snapshot_after_deleting(&keys[60..]) > filled);
}

#[test]
fn a_follower_that_is_stuck_in_an_idle_group_keeps_a_bounded_log() {
    let mut cluster = Cluster::new(3, 3, SEGMENT_BYTES, 1);
    cluster.restart_with_entry_cache(SEGMENT_BYTES as u64);
    cluster.settle_when(5_000, |it| it.leader(BUSY).and(it.leader(RARE)).is_some());
    let leader = cluster.leader(RARE).expect("it has one");
    let leads = |id| [Some(leader), cluster.leader(BUSY)].contains(&Some(id));
    let stuck = cluster.ids().into_iter().find(|&id| !leads(id)).expect("one of three");
    // Overwrites one key until `segments` segments are filled. Returns the leader's peak segment count.
    let write = |cluster: &mut Cluster, group: GroupId, segments: usize| {
        let (mut client, key) =
            (Client::open(cluster, group.0.into(), group), key_of(cluster, group, "k"));
        let lengths = (0..8 * segments).map(|_| {
            cluster.reactor_mut(leader).record_free_space(u64::MAX);
            client.put(cluster, &key, &vec![7; SEGMENT_BYTES / 8]);
            cluster.status(leader).log_segments
        });
        lengths.max().expect("it has written")
    };
    cluster.crash(stuck);
    let usual = write(&mut cluster, RARE, 10);
    cluster.start(stuck);
    cluster.held.insert(stuck);
    let most = write(&mut cluster, BUSY, 40);
    assert!(most <= usual + 4, "{most} segments, and {usual} without that follower");
    cluster.held.clear();
    cluster.assert_all_converge(20_000);
}

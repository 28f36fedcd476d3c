//! Tests disk corruption: every wrong byte is detected, and is repaired from peers or reported as an error. Corrupt
//! data is never served or mistaken for the end of the log.

use std::collections::BTreeMap;

use sunstar::base::{GroupId, Index, NodeId};
use sunstar::reactor::{PlacementOperation, Recovered};
use sunstar::wal::{BLOCK, LogError, LossRecord, RecordView, SegmentId};

use super::bit_rot::offset;
use super::client::{Client, key_of};
use super::cluster::Cluster;
use super::disk::Disk;

const GROUPS: u32 = 2;

/// Starts two groups with data, and stops a node that is a follower in both.
fn with_a_stopped_follower(segment_bytes: usize, writes: usize) -> (Cluster, NodeId) {
    let mut cluster = Cluster::new(3, GROUPS, segment_bytes, 11);
    let groups = || (1..=GROUPS).map(GroupId);
    cluster.run_until(1_000, |cluster| groups().all(|group| cluster.leader(group).is_some()));
    for group in groups() {
        let (mut client, key) = Client::with_key(&mut cluster, group);
        client.append_times(&mut cluster, &key, writes, &[7; 300]);
    }
    cluster.run_until(3_000, |cluster| cluster.is_settled() && cluster.sleeps());
    // Within a second, the log also records that all its batches are durable.
    cluster.run_rounds(1_000);
    let leads = |id: &NodeId| groups().any(|group| cluster.leader(group) == Some(*id));
    let node = cluster.ids().into_iter().find(|id| !leads(id)).expect("two groups, three nodes");
    cluster.crash(node);
    (cluster, node)
}

/// Starts the node, waits until no replica suspects data loss, compares the replicas, and stops the node again.
fn heals(cluster: &mut Cluster, node: NodeId, what: &str) {
    println!("{what}");
    cluster.start(node);
    cluster.run_until(20_000, |cluster| cluster.is_certain() && cluster.is_settled_and_up());
    cluster.assert_replicas_agree();
    cluster.crash(node);
}

/// Describes the losses that recovery found, so that equal losses are repaired only once.
fn losses(found: &Recovered) -> String {
    let groups = found.log.groups.iter();
    let groups: Vec<_> = groups.map(|(g, it)| (g, it.loss_kind(), it.entries.len())).collect();
    format!("{:?} {groups:?}", found.log.damage)
}

/// The counts of recovery outcomes over many corruptions.
#[derive(Default)]
struct Tally<D> {
    repaired: usize,
    refused: usize,
    harmless: usize,
    /// One damage for each kind of loss.
    classes: BTreeMap<String, D>,
}

impl<D> Tally<D> {
    /// Counts a recovery outcome. `whole` is the result of `losses` for the intact disk, and `what` names the damage.
    fn count(&mut self, found: Result<Recovered, LogError>, whole: &str, what: &str, damage: D) {
        match found {
            Err(_) => self.refused += 1,
            Ok(found) if found.log.damage.is_empty() => {
                assert_eq!(losses(&found), whole, "{what}");
                self.harmless += 1;
            }
            Ok(found) => {
                self.repaired += 1;
                self.classes.insert(losses(&found), damage);
            }
        }
    }
}

#[test]
fn every_byte_of_a_small_log_is_repaired_or_refused() {
    let (mut cluster, node) = with_a_stopped_follower(64 << 10, 4);
    let good: Disk = cluster.disk_mut(node).clone();
    let whole = losses(&cluster.found(node).expect("nothing is wrong"));
    let mut tally = Tally::default();
    for (&segment, bytes) in &good.log.files {
        for at in 0..bytes.len() {
            cluster.disk_mut(node).segment_mut(segment)[at] ^= 0x10;
            let what = format!("{segment}, byte {at}");
            tally.count(cluster.found(node), &whole, &what, (segment, at));
            cluster.disk_mut(node).segment_mut(segment)[at] ^= 0x10;
        }
    }
    let Tally { repaired, refused, harmless, classes } = tally;
    println!("{repaired} repaired, {refused} refused, {harmless} harmless");
    assert!(repaired > 1_000 && classes.len() > 5, "{classes:?}");
    for (what, (segment, at)) in classes {
        *cluster.disk_mut(node) = good.clone();
        cluster.disk_mut(node).segment_mut(segment)[at] ^= 0x10;
        heals(&mut cluster, node, &what);
    }
}

/// Loses or misdirects the write of each log block in turn.
#[test]
fn every_lost_or_misdirected_write_is_repaired_or_refused() {
    let (mut cluster, node) = with_a_stopped_follower(64 << 10, 4);
    let good: Disk = cluster.disk_mut(node).clone();
    let whole = losses(&cluster.found(node).expect("nothing is wrong"));
    let mut blocks: Vec<(SegmentId, usize)> = Vec::new();
    for (&segment, bytes) in &good.log.files {
        blocks.extend((0..bytes.len()).step_by(BLOCK).map(|at| (segment, at)));
    }
    let content = |(segment, at): (SegmentId, usize)| &good.log.files[&segment][at..at + BLOCK];
    let written = |block: &&(SegmentId, usize)| content(**block).iter().any(|&byte| byte != 0);
    let mut tally = Tally::default();
    for &meant in blocks.iter().filter(written) {
        for &arrived in &blocks {
            let disk = disk_after(&good, meant, arrived);
            *cluster.disk_mut(node) = disk.clone();
            let what = format!("{meant:?} at {arrived:?}");
            tally.count(cluster.found(node), &whole, &what, disk);
        }
    }
    let Tally { repaired, refused, harmless, classes } = tally;
    println!("{repaired} repaired, {refused} refused, {harmless} harmless");
    assert!(repaired > 100 && classes.len() > 5, "{repaired}, {:?}", classes.keys());
    for (what, disk) in classes {
        *cluster.disk_mut(node) = disk;
        heals(&mut cluster, node, &what);
    }
}

/// Returns the disk after the write of block `meant` went to `arrived`, or was lost if the two are equal. A later
/// write to `arrived` still takes effect.
fn disk_after(good: &Disk, meant: (SegmentId, usize), arrived: (SegmentId, usize)) -> Disk {
    let mut disk = good.clone();
    let mut put = |(segment, at): (SegmentId, usize), bytes: &[u8]| {
        disk.segment_mut(segment)[at..at + BLOCK].copy_from_slice(bytes);
    };
    let content = |(segment, at): (SegmentId, usize)| &good.log.files[&segment][at..at + BLOCK];
    if arrived < meant || content(arrived).iter().all(|&byte| byte == 0) {
        put(arrived, content(meant));
    }
    put(meant, &[0; BLOCK]);
    disk
}

#[test]
fn a_damaged_snapshot_is_replaced_by_the_leaders() {
    let (mut cluster, node) = with_a_stopped_follower(64 << 10, 400);
    let good: Disk = cluster.disk_mut(node).clone();
    let (&group, (_, file)) = good.snapshots.first_key_value().expect("there was much to cover");
    for at in (0..file.len()).step_by(1 + file.len() / 8) {
        *cluster.disk_mut(node) = good.clone();
        cluster.disk_mut(node).snapshot_mut(group)[at] ^= 0x10;
        let found = cluster.found(node).expect("the log is whole");
        assert_eq!(found.snapshots_lost, [group], "byte {at}");
        heals(&mut cluster, node, &format!("byte {at} of the snapshot of {group}"));
    }
}

/// Starts three nodes whose logs keep at most `segments` live segments.
fn with_short_logs(segments: usize) -> Cluster {
    let mut cluster = Cluster::new(3, GROUPS, 64 << 10, 14);
    cluster.live_segments_max = segments;
    cluster.restart_all();
    cluster.run_until(1_000, |it| (1..=GROUPS).all(|group| it.leader(GroupId(group)).is_some()));
    cluster
}

/// Returns a closure that overwrites one key of `group` on each call.
fn writer(cluster: &mut Cluster, group: GroupId) -> impl FnMut(&mut Cluster) + use<> {
    let mut client = Client::open(cluster, group.0.into(), group);
    let key = key_of(cluster, group, "k");
    move |cluster| _ = client.put(cluster, &key, &[7; 900])
}

/// Flips a bit of the first group's snapshot. Returns its index, if there is one.
fn flip_snapshot(disk: &mut Disk) -> Option<Index> {
    let (index, file) = disk.snapshots.get_mut(&GroupId(1))?;
    file[100] ^= 0x10;
    Some(Index(*index))
}

/// Segments freed by a snapshot stay readable for a while. A replica must not rely on them, as they get overwritten.
#[test]
fn a_replica_that_lost_its_snapshot_comes_to_a_disk_that_is_enough() {
    let (node, group) = (NodeId(3), GroupId(1));
    let mut cluster = with_short_logs(3);
    let mut write = writer(&mut cluster, group);
    while !cluster.disk(node).snapshots.contains_key(&group) {
        write(&mut cluster);
    }
    // Further writes record the log's new start.
    (0..3).for_each(|_| write(&mut cluster));
    cluster.crash(node);
    flip_snapshot(cluster.disk_mut(node));
    cluster.start(node);
    cluster.run_until(3_000, |it| it.is_settled_and_up() && it.would_be_certain(node));
    for written in 0..60 {
        write(&mut cluster);
        assert!(cluster.would_be_certain(node), "after {written} writes");
    }
    cluster.assert_replicas_agree();
}

/// The first entries are written again and outlast the later ones, which a snapshot covers. Such a log begins with
/// entry 1 and has no gap, but it lacks what the replica has acknowledged.
#[test]
fn copies_of_the_first_entries_do_not_make_up_for_a_lost_snapshot() {
    let (node, group) = (NodeId(3), GroupId(1));
    let mut cluster = with_short_logs(6);
    let [mut write_own, mut write] = [group, GroupId(2)].map(|it| writer(&mut cluster, it));
    // The group gets few entries in one segment and many in the next.
    (0..16).for_each(|_| write(&mut cluster));
    (0..12).for_each(|_| write_own(&mut cluster));
    let mut seen = 0;
    for _ in 0..30 {
        (0..8).for_each(|_| write(&mut cluster));
        let mut disk = cluster.disk(node).clone();
        let Some(index) = flip_snapshot(&mut disk) else { continue };
        let found = cluster.found_on(node, &disk).expect("the log is whole");
        let entries = &found.log.groups[&group].entries;
        if entries.first().is_some_and(|first| first.index == Index(1))
            && entries.last().is_some_and(|last| last.index < index)
        {
            seen += 1;
            assert!(!cluster.starts_certain(node, found), "a log that ends before {index}");
        }
    }
    assert!(seen > 0, "the copies never stood alone");
}

/// A follower loses the log batch that records a received snapshot. It must not resume from its earlier entries.
#[test]
fn a_lost_restart_of_a_group_is_repaired() {
    let group = GroupId(1);
    let mut cluster = Cluster::new(3, 1, 64 << 10, 13);
    // The entry cache is too small for the entries that the follower will miss, but holds those that it will lose.
    cluster.restart_with_entry_cache(64 << 10);
    cluster.run_until(1_000, |cluster| cluster.leader(group).is_some() && cluster.is_settled());
    let (_, node) = cluster.leader_and_follower(group);
    let (mut client, key) = Client::with_key(&mut cluster, group);
    let mut write = |cluster: &mut Cluster, times| {
        client.put_times(cluster, &key, times, &[7; 300]);
        cluster.run_until(3_000, |cluster| cluster.is_settled());
    };
    write(&mut cluster, 3);
    cluster.crash(node);
    write(&mut cluster, 600);
    cluster.start(node);
    let has_snapshot = |cluster: &Cluster| cluster.brief(node)[0].snapshot_index > Index::ZERO;
    cluster.run_until(3_000, |cluster| has_snapshot(cluster) && cluster.is_settled_and_up());
    let mark = cluster.brief(node)[0].snapshot_index;
    // These writes start a new segment, whose preamble repeats the reset record.
    write(&mut cluster, 10);
    cluster.run_rounds(1_000);
    assert_eq!(cluster.brief(node)[0].snapshot_index, mark, "no other snapshot covers anything");
    cluster.crash(node);

    let (segment, at) = batch_with(cluster.disk_mut(node), "reset");
    assert_ne!(batch_with(cluster.disk_mut(node), "standing reset").0, segment);
    // The damage hits the header, so the batch's contents are unknown.
    cluster.disk_mut(node).segment_mut(segment)[at + 20] ^= 0x10;
    let found = cluster.found(node).expect("a batch among others");
    assert!(found.log.has_lost_unknown_batches && found.log.groups[&group].entries.is_empty());
    heals(&mut cluster, node, "a restart");
    cluster.start(node);
    write(&mut cluster, 3);
    cluster.assert_all_converge(3_000);
}

/// Where the last batch with a record of this kind begins.
fn batch_with(disk: &Disk, kind: &str) -> (SegmentId, usize) {
    let view = disk.log_view();
    let has = |records: &[RecordView]| records.iter().any(|record| record.kind == kind);
    let found = view.batches().filter(|(_, batch)| has(&batch.records));
    let (segment, batch) = found.max_by_key(|(_, batch)| batch.number).expect("it was written");
    (segment, offset(batch))
}

/// Returns the payload positions of the batches that contain copied entries.
fn copies(disk: &Disk) -> Vec<(SegmentId, usize)> {
    let view = disk.log_view();
    let (start, upto) = (view.log_start_batch(), view.durable_upto());
    let counts = view.batches().filter(|(_, batch)| (start..=upto).contains(&batch.number));
    let with_copies = counts.filter(|(_, batch)| batch.records.iter().any(|r| r.kind == "copy"));
    let payload = |records: usize| 64 + 40 * records;
    with_copies.map(|(segment, it)| (segment, offset(it) + payload(it.records.len()))).collect()
}

#[test]
fn a_damaged_copy_costs_its_group_a_doubt_only_where_the_original_is_gone() {
    let (one, busy) = (GroupId(1), GroupId(2));
    let mut cluster = Cluster::new(3, GROUPS, 64 << 10, 12);
    // The first group writes so little that copying its entries is cheaper than a snapshot.
    for (group, writes) in [(one, 1), (busy, 600)] {
        cluster.await_leader(1_000, group);
        let (mut client, key) = Client::with_key(&mut cluster, group);
        client.put_times(&mut cluster, &key, writes, &[7; 300]);
    }
    cluster.run_until(3_000, |cluster| cluster.is_settled() && cluster.sleeps());
    let node = cluster.ids()[0];
    cluster.crash(node);
    let good: Disk = cluster.disk_mut(node).clone();
    let (mut lost, mut harmless) = (0, 0);
    for (segment, at) in copies(&good) {
        *cluster.disk_mut(node) = good.clone();
        cluster.disk_mut(node).segment_mut(segment)[at] ^= 0x10;
        let found = cluster.found(node).expect("a batch among others");
        assert_eq!(found.log.damage.len(), 1, "{segment}, byte {at}");
        assert_ne!(found.log.groups[&busy].loss_kind(), Some(LossRecord::LOST_VOTES));
        match found.log.groups[&one].loss_kind() {
            None => harmless += 1,
            Some(LossRecord::LOST_ENTRIES) => lost += 1,
            other => panic!("{segment}, byte {at}: {other:?}"),
        }
        heals(&mut cluster, node, &format!("{segment}, byte {at}: {}", losses(&found)));
    }
    println!("{lost} lost, {harmless} harmless");
    assert!(lost > 0);
}

/// This guards against a deadlock: the successor would wait for every voter, and the dead voter for the successor's vote.
#[test]
fn a_node_whose_log_was_once_damaged_takes_the_place_of_a_dead_one() {
    let ([dead, asked, successor], mut cluster) =
        ([1, 2, 4].map(NodeId), Cluster::new(4, GROUPS, 1 << 20, 11));
    let (mut client, key) = Client::with_key(&mut cluster, GroupId(2));
    client.append_times(&mut cluster, &key, 30, b"x");
    assert!(!cluster.holders(GroupId(1)).contains(&successor));
    cluster.crash(successor);
    cluster.disk_mut(successor).log.files.values_mut().next().unwrap()[10 * BLOCK..][..BLOCK]
        .fill(7);
    assert!(cluster.found(successor).unwrap().log.has_lost_unknown_batches);
    heals(&mut cluster, successor, "a lost batch");
    cluster.start(successor);

    cluster.crash(dead);
    cluster.governed(asked, &PlacementOperation::Drain { node: dead });
    cluster.governed(asked, &PlacementOperation::RemoveNode { node: dead });
    cluster.run_until(5_000, |cluster| {
        cluster.reactor(successor).replicas().filter(|it| it.is_voter && it.is_intact).count() == 3
    });
}

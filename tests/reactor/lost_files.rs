//! Tests a disk that lacks a snapshot or has an older one, or an older shard map.

use sunstar::base::{GroupId, Index};
use sunstar::reactor::{PlacementOperation, Reactor, RecoverError};

use super::client::Client;
use super::cluster::{Cluster, G1, G2, N1};
use super::disk::Disk;

const SEGMENT_BYTES: usize = 64 << 10;

fn write(cluster: &mut Cluster, group: GroupId, times: usize) {
    cluster.await_leader(1_000, group);
    let (mut client, key) = Client::with_key(cluster, group);
    client.put_times(cluster, &key, times, &[7; 900]);
}

/// Returns a cluster whose node 1 is stopped, and has only a snapshot of group 1. Also returns an earlier disk.
fn with_a_quiet_group(nodes: u64) -> (Cluster, Disk) {
    let mut cluster = Cluster::new(nodes, 2, SEGMENT_BYTES, 7);
    let [older, _] = [(); 2].map(|()| {
        write(&mut cluster, G1, 12);
        write(&mut cluster, G2, 80);
        cluster.disk(N1).clone()
    });
    cluster.crash(N1);
    assert_eq!(cluster.found(N1).expect("a sound log").log.groups[&G1].entries.len(), 0);
    (cluster, older)
}

fn refusal(cluster: &Cluster, disk: &Disk) -> Option<RecoverError> {
    Reactor::new(cluster.now, cluster.config(N1), cluster.found_on(N1, disk).expect("a sound log"))
        .err()
}

#[test]
fn a_missing_or_older_snapshot_is_refused_by_its_name() {
    for nodes in [1, 3] {
        let (cluster, older) = with_a_quiet_group(nodes);
        let mut disk = cluster.disk(N1).clone();
        assert!(refusal(&cluster, &disk).is_none());
        let (index, _) = disk.snapshots.remove(&G1).unwrap();
        for file in [None, Some(older.snapshots[&G1].clone())] {
            disk.snapshots.extend(file.map(|file| (G1, file)));
            let said = refusal(&cluster, &disk).expect("it lacks keys").to_string();
            assert!(said.contains(&format!("`1-{index}.snap`")), "{said}");
        }
    }
}

/// At any moment, a node without one of its snapshots is refused, or its log has all that the snapshot had.
#[test]
fn no_snapshot_of_a_group_with_lanes_goes_missing_unnoticed() {
    let mut cluster = Cluster::with_lanes(2, SEGMENT_BYTES);
    let mut refused = Vec::new();
    for _ in 0..12 {
        write(&mut cluster, G1, 9);
        cluster.run_rounds(5);
        for (&group, &(index, _)) in &cluster.disk(N1).snapshots {
            let mut disk = cluster.disk(N1).clone();
            disk.snapshots.remove(&group);
            if refusal(&cluster, &disk).is_some() {
                refused.push(group);
            } else {
                let entries = &cluster.found(N1).unwrap().log.groups[&group].entries;
                assert!(entries[0].index == Index(1) && entries.len() as u64 >= index, "{group}");
            }
        }
    }
    assert!(refused.contains(&G1) && refused.iter().any(|it| it.lane() > 0), "{refused:?}");
}

#[test]
fn an_empty_file_in_place_of_a_lost_snapshot_has_the_replica_repaired() {
    let (mut cluster, _) = with_a_quiet_group(3);
    cluster.disk_mut(N1).snapshots.get_mut(&G1).unwrap().1.clear();
    assert!(!cluster.would_be_certain(N1));
    cluster.start(N1);
    cluster.run_until(5_000, |it| it.is_certain() && it.is_settled() && it.would_be_certain(N1));
    cluster.assert_replicas_agree();
}

#[test]
fn a_log_of_an_earlier_release_with_a_term_and_no_data_is_in_doubt() {
    let (cluster, _) = with_a_quiet_group(3);
    let mut disk = cluster.disk(N1).clone();
    for is_whole in [true, false] {
        let mut found = cluster.found_on(N1, &disk).unwrap();
        found.log.groups.values_mut().for_each(|group| group.replica = None);
        assert_eq!(cluster.starts_certain(N1, found), is_whole);
        disk.snapshots.remove(&G1);
    }
}

#[test]
fn a_single_node_refuses_a_log_of_an_earlier_release_with_a_term_and_no_data() {
    let (mut cluster, _) = with_a_quiet_group(1);
    cluster.disk_mut(N1).snapshots.remove(&G1);
    let mut found = cluster.found(N1).unwrap();
    found.log.groups.values_mut().for_each(|group| group.replica = None);
    let refused = Reactor::new(cluster.now, cluster.config(N1), found).err();
    assert!(matches!(refused, Some(RecoverError::SnapshotMissing { group: G1, .. })));
}

#[test]
fn an_older_map_deletes_no_later_group() {
    let mut cluster = Cluster::new(1, 1, SEGMENT_BYTES, 7).once_led(1);
    let [older, _] = [G2, GroupId(3)].map(|group| {
        cluster.governed(N1, &PlacementOperation::Join { groups: 1, lanes: 1 });
        cluster.await_leader(1_000, group);
        cluster.disk(N1).map.clone()
    });
    cluster.crash(N1);
    cluster.disk_mut(N1).map = older;
    let refused = refusal(&cluster, cluster.disk(N1));
    assert!(matches!(refused, Some(RecoverError::MapLost { group: GroupId(3) })), "{refused:?}");
}

//! Tests snapshots of various sizes and shapes, and storage failures.

use super::*;
use crate::parts::{CHUNK_BYTES_MAX, Storage, StorageError};

/// A state machine where each command is a length, and adds a record of that many bytes.
#[derive(Default)]
struct RecordListStateMachine {
    records: Vec<Rc<[u8]>>,
    is_unreadable: Rc<Cell<bool>>,
}

impl StateMachine for RecordListStateMachine {
    type Output = ();

    fn apply(&mut self, command: &[u8], position: Position) {
        let length = usize::from_le_bytes(command.try_into().expect("a length"));
        let mut record =
            [&position.index.to_le_bytes()[..], b"odd"].concat().repeat(length / 11 + 1);
        record.truncate(length);
        self.records.push(record.into());
    }

    fn snapshot(&self) -> impl Iterator<Item = Vec<u8>> + 'static {
        self.records.clone().into_iter().map(|record| record.to_vec())
    }

    fn restore(&mut self, record: &[u8]) -> Result<(), BoxError> {
        self.records.push(record.into());
        if self.is_unreadable.get() { Err("a record from the future".into()) } else { Ok(()) }
    }
}

#[test]
fn a_snapshot_of_many_chunks_reaches_a_member_under_load_and_loss() {
    const CHUNK: usize = CHUNK_BYTES_MAX;
    for seed in seed_range(0..2) {
        let mut config = seeded_config(seed, 3);
        config.host.catch_up_bytes_max = 0;
        let cluster = Cluster::with_config(config, RecordListStateMachine::default);
        let last_chunk = Rc::new(Cell::new(0));
        let seen = last_chunk.clone();
        drop_messages(&cluster, move |_, message| {
            if let HostMsg::Group { body: GroupMsg::SnapshotChunk { sequence, .. }, .. } = message {
                seen.update(|last| last.max(*sequence));
            }
            false
        });
        let lengths = [0, CHUNK - 12, 0, 0, CHUNK - 4, 3 * CHUNK + 1, 1, CHUNK, 0];
        cluster.block_on(async {
            let servers = cluster.settle().await;
            cluster.wipe(N3);
            for length in lengths.into_iter().chain([0; 20]) {
                servers[0].submit(length.to_le_bytes()).await.unwrap();
            }
            for server in &servers[..2] {
                server.snapshot().await.unwrap();
            }
            let usual = Conditions::default();
            let lossy =
                Conditions { drop_percent: 10, duplicate_percent: 10, late_percent: 10, ..usual };
            cluster.network().set_conditions(lossy);
            cluster.restart(N3);
            while status(&cluster, N3).await.applied == 0 {
                drop(servers[1].enqueue(5_usize.to_le_bytes()));
                cluster.sleep(50 * MILLISECOND).await;
            }
            cluster.restart(N3);
        });
        cluster.end_faults();
        let states = cluster.block_on(cluster.settle());
        let states: Vec<_> =
            states.iter().map(|it| it.read_stale(|it| it.records.clone())).collect();
        assert!(states[2] == states[0], "seed {seed}");
        assert!(states[2].iter().map(|it| it.len()).take(lengths.len()).eq(lengths));
        assert!(last_chunk.get() > 6, "seed {seed}");
    }
}

#[test]
fn a_snapshot_that_the_machine_refuses_stops_the_server_and_replaces_nothing() {
    let is_unreadable = Rc::new(Cell::new(false));
    let flag = is_unreadable.clone();
    let make_empty =
        move || RecordListStateMachine { records: Vec::new(), is_unreadable: flag.clone() };
    let cluster = Cluster::new(1, 3, make_empty);
    cluster.block_on(async {
        let servers = cluster.settle().await;
        cluster.partition(&[N3]);
        cluster.sleep(3 * SECOND).await;
        for _ in 0..50 {
            servers[0].submit(1_usize.to_le_bytes()).await.unwrap();
        }
        is_unreadable.set(true);
        cluster.heal();
        assert_rejected!(servers[2].stopped().await, Reason::Restore(text) if text.contains("future"));
        assert_eq!(servers[2].read_stale(|it| it.records.len()), 0);
        cluster.restart(N2);
        assert_rejected!(cluster.stopped(N2).await, Reason::Restore(_));
        is_unreadable.set(false);
        for node in [N2, N3] {
            cluster.restart(node);
            cluster.sleep(SECOND).await;
            assert_eq!(cluster.server(node).await.read(|it| it.records.len()).await.unwrap(), 50);
        }
    });
}

#[test]
fn a_damaged_snapshot_fails_the_start_until_the_disk_is_wiped() {
    run_on_clusters(3, async |cluster| {
        fill_and_settle(cluster).await;
        cluster.crash(N2);
        cluster.disk(N2).damage_snapshot(GROUP);
        cluster.restart(N2);
        assert_rejected!(cluster.stopped(N2).await, Reason::Storage(StorageError::Damaged { .. }));
        cluster.wipe(N2);
    });
}

#[test]
fn a_leader_replaces_a_damaged_snapshot_that_it_cannot_send() {
    run_on_clusters(3, async |cluster| {
        fill_and_settle(cluster).await;
        cluster.wipe(N3);
        cluster.sleep(5 * SECOND).await;
        for node in [N1, N2] {
            cluster.server(node).await.snapshot().await.unwrap();
            cluster.disk(node).damage_snapshot(GROUP);
        }
    });
}

#[test]
fn a_server_goes_on_without_snapshots_while_they_cannot_be_written() {
    run_on_clusters(3, async |cluster| {
        cluster.settle().await;
        let server = cluster.server(N1).await;
        cluster.disk(N1).fail_snapshots(true);
        fill_log(cluster, N1).await;
        assert!(matches!(server.snapshot().await.unwrap_err().reason(), Reason::Storage(_)));
        assert_eq!(status(cluster, N1).await.snapshot, 0);
        cluster.disk(N1).fail_snapshots(false);
        cluster.sleep(15 * SECOND).await;
        assert_eq!(status(cluster, N1).await.snapshot, 60);
    });
}

#[test]
fn a_failed_write_is_not_acknowledged_and_stops_the_host() {
    run_on_clusters(1, async |cluster| {
        let server = cluster.server(N1).await;
        fill_log(cluster, N1).await;
        cluster.disk(N1).fail_logs(true);
        assert!(matches!(server.submit("kx").await, Err(Error::Unknown(Reason::Storage(_)))));
        assert_rejected!(server.submit("rx").await, Reason::Storage(_));
        assert_rejected!(server.host().stop().await, Reason::Storage(_));
        assert_rejected!(server.handle().status().await, Reason::Storage(_));
        cluster.end_faults();
        cluster.restart(N1);
        assert_eq!(cluster.server(N1).await.submit("f").await.unwrap(), 600);
    });
}

#[test]
fn a_crash_after_a_fetched_snapshot_keeps_the_entries_that_follow_it() {
    for seed in seed_range(0..3) {
        let mut config = ClusterConfig { lanes: 2, ..ClusterConfig::new(seed, 3) };
        config.host.catch_up_bytes_max = 0;
        let cluster = Cluster::with_config(config, Store::default);
        cluster.block_on(async {
            let (servers, disk) = (cluster.settle().await, cluster.disk(N3));
            servers[0].transfer_lane(0, N1).await.unwrap();
            servers[0].transfer_lane(1, N2).await.unwrap();
            // The third member stores all of the first lane, and misses the second.
            cluster.cut(N2, N3);
            fill_log(&cluster, N1).await;
            for server in &servers[..2] {
                server.snapshot().await.unwrap();
            }
            for _ in 0..3 {
                servers[0].submit("k").await.unwrap();
            }
            cluster.sleep(20 * MILLISECOND).await;
            let last = status(&cluster, N1).await.lanes[0].last_index;
            cluster.crash(N3);
            assert_eq!(last_stored_index(&disk).await, Some(last));

            // It fetches a snapshot for the second lane, before it knows of a commit in the first.
            cluster.heal();
            cluster.cut(N1, N3);
            disk.set_latency(5 * MILLISECOND..=5 * MILLISECOND);
            cluster.restart(N3);
            while metrics(&cluster, N3).await.snapshots_installed == 0 {
                cluster.sleep(MILLISECOND).await;
            }
            assert!(status(&cluster, N3).await.lanes[0].commit_index < last);
            cluster.crash(N3);
            assert_eq!(last_stored_index(&disk).await, Some(last));
            cluster.heal();
            cluster.restart(N3);
        });
        cluster.check();
    }
}

async fn last_stored_index(disk: &Disk) -> Option<u64> {
    let log = disk.open().read_log(GROUP).await.expect("it can be read")?;
    log.entries.last().map(|entry| entry.index.0)
}

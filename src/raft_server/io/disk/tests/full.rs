//! Tests the storage on a full disk.

use std::io;
use std::os::unix::fs::symlink;
use std::pin::pin;

use futures_lite::future::{or, poll_once};
use sunstar_raft::HardState;

use super::*;
use crate::io::tests::{run, wait_until};

/// While the directory has a file of this name, the disk has no room for a segment.
const FULL_MARKER: &str = "ballast";
const VOTE: Record = Record::HardState(HardState { term: Term(4), vote: Some(NodeId(2)) });

async fn open(path: &Path) -> DiskStorage {
    let check_room = |path: &Path| {
        if path.join(FULL_MARKER).exists() {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            Ok(())
        }
    };
    let options = Options { check_room, idle_delay: Duration::from_millis(10), ..SMALL_OPTIONS };
    DiskStorage::open_with(path, NODE, options).await.expect("the storage opens")
}

/// Returns a storage that has just begun the second of its two segments, and its records.
async fn fill_disk(path: &Path) -> (DiskStorage, Vec<Record>) {
    let storage = open(path).await;
    // Restart to get exactly one spare. A running log creates one or two, depending on the disk's speed.
    fs::write(path.join(FULL_MARKER), "").expect("a file");
    write(&storage, GROUP, [RESET]).await;
    close(storage).await;
    fs::remove_file(path.join(FULL_MARKER)).expect("it exists");
    let storage = open(path).await;
    fs::write(path.join(FULL_MARKER), "").expect("a file");
    assert_eq!((count_segments(path), storage.is_full()), (2, false));
    let entries = (1..=3).map(|index| entry(1, index, 15_000));
    write(&storage, GROUP, entries.clone()).await;
    wait_until(|| storage.is_full()).await;
    (storage, [RESET].into_iter().chain(entries).collect())
}

#[test]
fn a_full_disk_stores_votes_reopens_and_recovers_when_idle() {
    let directory = temp_dir();
    run(async {
        let (storage, records) = fill_disk(directory.path()).await;
        close(storage).await;
        let storage = open(directory.path()).await;
        assert!(storage.is_full());
        assert_eq!(read(&storage, GROUP).await, replay(records));
        write(&storage, GROUP, [VOTE]).await;
        fs::remove_file(directory.path().join(FULL_MARKER)).unwrap();
        wait_until(|| !storage.is_full()).await;
        close(storage).await;
    });
}

#[test]
fn a_trim_clears_disk_full_also_after_a_restart() {
    let directory = temp_dir();
    run(async {
        let (storage, _) = fill_disk(directory.path()).await;
        write(&storage, GROUP, [Record::Trim(Index(3))]).await;
        wait_until(|| !storage.is_full()).await;
        close(storage).await;
        let storage = open(directory.path()).await;
        assert!(!storage.is_full());
        close(storage).await;
    });
}

#[test]
fn a_write_beyond_the_reserve_waits_for_space_until_cancelled() {
    let directory = temp_dir();
    run(async {
        let (storage, mut records) = fill_disk(directory.path()).await;
        let entries = (4..=9).map(|index| entry(1, index, 15_000));
        assert!(poll_once(write(&storage, GROUP, entries.clone())).await.is_none());
        storage.close().await.unwrap_err();
        let storage = open(directory.path()).await;
        {
            let mut write = pin!(write(&storage, GROUP, entries.clone()));
            or(&mut write, crate::io::timers::sleep(Duration::from_millis(50))).await;
            fs::remove_file(directory.path().join(FULL_MARKER)).unwrap();
            write.await;
        }
        close(storage).await;
        let storage = open(directory.path()).await;
        records.extend(entries);
        assert_eq!(read(&storage, GROUP).await, replay(records));
        close(storage).await;
    });
}

#[test]
fn a_snapshot_out_of_space_leaves_no_file_and_frees_a_spare() {
    let directory = temp_dir();
    let path = directory.path();
    run(async {
        let storage = open(path).await;
        let entries = (1..=20).map(|index| entry(1, index, 15_000));
        write(&storage, GROUP, entries.chain([Record::Trim(Index(20))])).await;
        close(storage).await;
        let (storage, segments) = (open(path).await, count_segments(path));
        let unfinished = path.join("snapshot-7-0.snap.tmp");
        symlink("/dev/full", &unfinished).unwrap();
        storage.create_snapshot(GROUP).await.unwrap_err();
        wait_until(|| !unfinished.exists() && count_segments(path) < segments).await;
        save_snapshot(&storage, GROUP, &[vec![1]]).await;
        close(storage).await;
    });
}

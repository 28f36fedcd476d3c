//! Tests the storage on a full disk.

use std::io;
use std::os::unix::fs::symlink;
use std::pin::pin;

use futures_lite::future::{or, poll_once};
use sunstar_raft::HardState;

use super::*;
use crate::io::tests::{run_test, wait_until};

/// While the directory has a file of this name, the disk has no room for a segment.
const DISK_FULL_FLAG_FILE: &str = "ballast";
const VOTE_RECORD: Record = Record::HardState(HardState { term: Term(4), vote: Some(NodeId(2)) });

fn in_directory_with_timeout(test: impl AsyncFnOnce(&Path)) {
    run_test(test(temp_dir().path()));
}

async fn open_fillable_storage(path: &Path) -> DiskStorage {
    let space_check_hook = |path: &Path| {
        let is_full = path.join(DISK_FULL_FLAG_FILE).exists();
        if is_full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    };
    let options =
        Options { space_check_hook, idle_delay: Duration::from_millis(10), ..SMALL_SEGMENTS };
    DiskStorage::open_with(path, NODE, options).await.expect("the storage opens")
}

/// Returns a storage that has just begun the second of its two segments, and its records.
async fn fill_disk(path: &Path) -> (DiskStorage, Vec<Record>) {
    let storage = open_fillable_storage(path).await;
    // Restart to get exactly one spare segment. A running log creates one or two, depending on the disk's speed.
    fs::write(path.join(DISK_FULL_FLAG_FILE), "").expect("a file");
    write(&storage, GROUP, [LOG_RESET_RECORD]).await;
    close_storage(storage).await;
    fs::remove_file(path.join(DISK_FULL_FLAG_FILE)).expect("it exists");
    let storage = open_fillable_storage(path).await;
    fs::write(path.join(DISK_FULL_FLAG_FILE), "").expect("a file");
    assert_eq!((count_segments(path), storage.is_full()), (2, false));
    let entries = (1..=3).map(|index| entry(1, index, 15_000));
    write(&storage, GROUP, entries.clone()).await;
    wait_until(|| storage.is_full()).await;
    (storage, [LOG_RESET_RECORD].into_iter().chain(entries).collect())
}

#[test]
fn a_full_disk_stores_votes_reopens_and_recovers_when_idle() {
    in_directory_with_timeout(async |path| {
        let (storage, records) = fill_disk(path).await;
        close_storage(storage).await;
        let storage = open_fillable_storage(path).await;
        assert!(storage.is_full());
        assert_eq!(read_log(&storage, GROUP).await, replay_records(records));
        write(&storage, GROUP, [VOTE_RECORD]).await;
        fs::remove_file(path.join(DISK_FULL_FLAG_FILE)).unwrap();
        wait_until(|| !storage.is_full()).await;
        close_storage(storage).await;
    });
}

#[test]
fn a_trim_clears_disk_full_also_after_a_restart() {
    in_directory_with_timeout(async |path| {
        let (storage, _) = fill_disk(path).await;
        write(&storage, GROUP, [Record::Trim(Index(3))]).await;
        wait_until(|| !storage.is_full()).await;
        close_storage(storage).await;
        let storage = open_fillable_storage(path).await;
        assert!(!storage.is_full());
        close_storage(storage).await;
    });
}

#[test]
fn a_write_beyond_the_reserve_waits_for_space_until_cancelled() {
    in_directory_with_timeout(async |path| {
        let (storage, mut records) = fill_disk(path).await;
        let entries = (4..=9).map(|index| entry(1, index, 15_000));
        assert!(poll_once(write(&storage, GROUP, entries.clone())).await.is_none());
        storage.close().await.unwrap_err();
        let storage = open_fillable_storage(path).await;
        {
            let mut write = pin!(write(&storage, GROUP, entries.clone()));
            or(&mut write, crate::io::timers::sleep(Duration::from_millis(50))).await;
            fs::remove_file(path.join(DISK_FULL_FLAG_FILE)).unwrap();
            write.await;
        }
        close_storage(storage).await;
        let storage = open_fillable_storage(path).await;
        records.extend(entries);
        assert_eq!(read_log(&storage, GROUP).await, replay_records(records));
        close_storage(storage).await;
    });
}

#[test]
fn a_snapshot_out_of_space_leaves_no_file_and_frees_a_spare() {
    in_directory_with_timeout(async |path| {
        let storage = open_fillable_storage(path).await;
        let entries = (1..=20).map(|index| entry(1, index, 15_000));
        write(&storage, GROUP, entries.chain([Record::Trim(Index(20))])).await;
        close_storage(storage).await;
        let (storage, segments) = (open_fillable_storage(path).await, count_segments(path));
        let unfinished = path.join("snapshot-7-0.snap.tmp");
        symlink("/dev/full", &unfinished).unwrap();
        storage.create_snapshot(GROUP).await.unwrap_err();
        wait_until(|| !unfinished.exists() && count_segments(path) < segments).await;
        save_snapshot(&storage, GROUP, &[vec![1]]).await;
        close_storage(storage).await;
    });
}

#[test]
fn a_snapshot_on_a_disk_without_a_free_byte_takes_the_reserve_and_restores_it() {
    in_directory_with_timeout(async |path| {
        let (storage, reserve) = (open_fillable_storage(path).await, path.join("reserve"));
        for _ in 0..2 {
            save_snapshot(&storage, GROUP, &[vec![1]]).await;
            storage.snapshots.wait_idle().await;
            assert!(fs::metadata(&reserve).unwrap().len() > 0);
            let write =
                || if reserve.exists() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) };
            storage.directory.with_reserve(write).unwrap();
        }
        close_storage(storage).await;
    });
}

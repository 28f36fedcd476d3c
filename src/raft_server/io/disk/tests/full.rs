//! A disk that has no room.

use std::io;
use std::os::unix::fs::symlink;
use std::pin::pin;

use futures_lite::future::{or, poll_once};
use sunstar_raft::HardState;

use super::*;
use crate::io::tests::{run, until};

/// While the directory has a file of this name, the disk has no room for a segment.
const BALLAST: &str = "ballast";
const VOTE: Record = Record::HardState(HardState { term: Term(4), vote: Some(NodeId(2)) });

async fn open(path: &Path) -> DiskStorage {
    let check_room = |path: &Path| {
        if path.join(BALLAST).exists() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    };
    let options = Options { check_room, idle_delay: Duration::from_millis(10), ..SMALL };
    DiskStorage::open_with(path, NODE, options).await.expect("the storage opens")
}

/// Returns a storage that has just begun the second of its two segments, and its records.
async fn fill(path: &Path) -> (DiskStorage, Vec<Record>) {
    let storage = open(path).await;
    // A log in service makes one spare or two, depending on the disk's speed. A start makes exactly one.
    fs::write(path.join(BALLAST), "").expect("a file");
    write(&storage, GROUP, [RESET]).await;
    close(storage).await;
    fs::remove_file(path.join(BALLAST)).expect("it exists");
    let storage = open(path).await;
    fs::write(path.join(BALLAST), "").expect("a file");
    assert_eq!((count_segments(path), storage.is_full()), (2, false));
    let entries = (1..=3).map(|index| entry(1, index, 15_000));
    write(&storage, GROUP, entries.clone()).await;
    until(|| storage.is_full()).await;
    (storage, [RESET].into_iter().chain(entries).collect())
}

#[test]
fn a_full_disk_takes_votes_opens_again_and_heals_while_it_is_idle() {
    let directory = temporary();
    run(async {
        let (storage, records) = fill(directory.path()).await;
        close(storage).await;
        let storage = open(directory.path()).await;
        assert!(storage.is_full());
        assert_eq!(read(&storage, GROUP).await, replay(records));
        write(&storage, GROUP, [VOTE]).await;
        fs::remove_file(directory.path().join(BALLAST)).unwrap();
        until(|| !storage.is_full()).await;
        close(storage).await;
    });
}

#[test]
fn a_trim_ends_a_full_disk_also_for_the_next_start() {
    let directory = temporary();
    run(async {
        let (storage, _) = fill(directory.path()).await;
        write(&storage, GROUP, [Record::Trim(Index(3))]).await;
        until(|| !storage.is_full()).await;
        close(storage).await;
        let storage = open(directory.path()).await;
        assert!(!storage.is_full());
        close(storage).await;
    });
}

#[test]
fn a_write_beyond_the_reserve_waits_for_room_unless_it_is_given_up() {
    let directory = temporary();
    run(async {
        let (storage, mut records) = fill(directory.path()).await;
        let entries = (4..=9).map(|index| entry(1, index, 15_000));
        assert!(poll_once(write(&storage, GROUP, entries.clone())).await.is_none());
        storage.close().await.unwrap_err();
        let storage = open(directory.path()).await;
        {
            let mut write = pin!(write(&storage, GROUP, entries.clone()));
            or(&mut write, crate::io::timers::sleep(Duration::from_millis(50))).await;
            fs::remove_file(directory.path().join(BALLAST)).unwrap();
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
fn a_snapshot_without_room_leaves_no_file_and_gets_the_room_of_a_spare() {
    let directory = temporary();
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
        until(|| !unfinished.exists() && count_segments(path) < segments).await;
        save(&storage, GROUP, &[vec![1]]).await;
        close(storage).await;
    });
}

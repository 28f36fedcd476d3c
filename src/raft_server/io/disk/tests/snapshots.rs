//! Tests that snapshots are replaced atomically, verified on reading, and cleaned up when abandoned.

use futures_lite::future::poll_once;

use super::*;
use crate::parts::{CHUNK_BYTES_MAX, TrailPart};

const SNAPSHOT_FILE: &str = "snapshot-7.snap";

fn large_chunks() -> Vec<Vec<u8>> {
    let lengths = [1, CHUNK_BYTES_MAX, CHUNK_BYTES_MAX - 1, 9, CHUNK_BYTES_MAX];
    lengths.into_iter().zip(1..).map(|(length, byte)| vec![byte; length]).collect()
}

#[test]
fn a_reader_survives_replacement_and_removal_of_its_snapshot() {
    let second = vec![b"second".to_vec()];
    with_new_storage(async |storage, directory| {
        assert_eq!(load_snapshot(&storage, GROUP).await, None);
        storage.remove_snapshot(GROUP).await.unwrap();
        save_snapshot(&storage, GROUP, &large_chunks()).await;
        let reader = storage.open_snapshot(GROUP).await.unwrap().unwrap();
        save_snapshot(&storage, GROUP, &second).await;
        let (chunks, end) = read_all(reader).await;
        assert!(chunks == large_chunks() && end.is_ok(), "{end:?}");
        close_storage(storage).await;
        let storage = open_storage(directory).await;
        assert_eq!(load_snapshot(&storage, GROUP).await, Some(second));
        storage.remove_snapshot(GROUP).await.unwrap();
        assert_eq!(load_snapshot(&storage, GROUP).await, None);
        close_storage(storage).await;
    });
}

#[test]
fn a_dropped_writer_keeps_the_old_snapshot_and_leaks_nothing() {
    let old = vec![b"old".to_vec()];
    with_new_storage(async |storage, directory| {
        write(&storage, GROUP, [LOG_RESET_RECORD]).await;
        save_snapshot(&storage, GROUP, &old).await;
        drop(poll_once(storage.create_snapshot(GROUP)).await);
        drop(poll_once(storage.open_snapshot(GROUP)).await);
        let mut writer = storage.create_snapshot(GROUP).await.unwrap();
        writer.write(b"new").await.unwrap();
        if poll_once(writer.write(&vec![1; CHUNK_BYTES_MAX])).await.is_none() {
            writer.commit().await.expect_err("nobody knows whether the chunk was written");
        } else {
            drop(writer);
        }
        drop(storage.create_snapshot(GROUP).await.unwrap());
        let mut reader = storage.open_snapshot(GROUP).await.unwrap().unwrap();
        let early = poll_once(reader.read()).await.map(|chunk| chunk.unwrap().unwrap());
        let chunks: Vec<_> = early.into_iter().chain(read_all(reader).await.0).collect();
        assert_eq!(chunks, old);
        close_storage(storage).await;
        assert_eq!(list_descriptors(directory), [""; 0]);
        let files = read_files(directory).into_keys().filter(|it| it.starts_with("snapshot"));
        assert!(files.eq([SNAPSHOT_FILE]));
    });
}

#[test]
fn a_writer_that_outlives_its_storage_cannot_commit() {
    with_new_storage(async |storage, path| {
        let writer = storage.create_snapshot(GROUP).await.unwrap();
        close_storage(storage).await;
        let storage = open_storage(path).await;
        writer.commit().await.unwrap_err();
        assert_eq!(load_snapshot(&storage, GROUP).await, None);
        close_storage(storage).await;
    });
}

#[test]
fn no_damaged_byte_is_returned() {
    let chunks = [b"one".to_vec(), b"eight by".to_vec()];
    with_new_storage(async |storage, directory| {
        let path = directory.join(SNAPSHOT_FILE);
        save_snapshot(&storage, GroupId(8), &chunks).await;
        save_snapshot(&storage, GROUP, &chunks).await;
        let intact = fs::read(&path).unwrap();
        let mut files = vec![[&intact[..], &[0; 8]].concat()];
        files.push(fs::read(directory.join("snapshot-8.snap")).unwrap());
        for at in 0..intact.len() {
            files.push(intact[..at].to_vec());
            files.push_mut(intact.clone())[at] ^= 64;
        }
        for bytes in files {
            fs::write(&path, &bytes).unwrap();
            let (found, end) = read_all(storage.open_snapshot(GROUP).await.unwrap().unwrap()).await;
            assert!(chunks.starts_with(&found), "{found:?}");
            assert_damaged_error(end, SNAPSHOT_FILE);
            assert_eq!(fs::read(&path).unwrap(), bytes);
        }
        close_storage(storage).await;
    });
}

#[test]
fn a_damaged_length_does_not_buffer_the_whole_file() {
    with_new_storage(async |storage, directory| {
        let path = directory.join(SNAPSHOT_FILE);
        save_snapshot(&storage, GROUP, &large_chunks()).await;
        let mut bytes = fs::read(&path).unwrap();
        // Corrupt the highest byte of the first chunk's length, which follows the 80-byte header.
        bytes[83] = 0x7f;
        fs::write(&path, bytes).unwrap();
        let (_, end) = read_all(storage.open_snapshot(GROUP).await.unwrap().unwrap()).await;
        let error = end.unwrap_err().to_string();
        assert!(error.contains("a chunk before offset 1572864 has no end"), "{error}");
        close_storage(storage).await;
    });
}

#[test]
fn a_trailing_log_survives_a_restart_and_leaves_no_file() {
    let part = TrailPart::from_name(&format!("{}-9-5-6-100", GROUP.with_lane(1).0)).unwrap();
    with_new_storage(async |storage, directory| {
        assert!(storage.write_trail(part, b"xy".to_vec()).await.unwrap());
        close_storage(storage).await;
        fs::write(directory.join("trail-7/part.tmp"), "torn").unwrap();
        let storage = open_storage(directory).await;
        assert_eq!(storage.list_trail(GROUP).await.unwrap(), [part]);
        assert_eq!(storage.read_trail(part).await.unwrap(), b"xy");
        storage.remove_trail(part).await.unwrap();
        assert_eq!(storage.list_trail(GROUP).await.unwrap(), []);
        assert!(!directory.join("trail-7").exists());
        close_storage(storage).await;
    });
}

#[test]
fn spilled_entries_are_readable_and_leave_no_file() {
    let records = (5..).zip([0, 7, 600 << 10, 0]).map(|(index, bytes)| entry(2, index, bytes));
    let entries = replay_records(records).unwrap().entries;
    with_new_storage(async |storage, directory| {
        let count = || file_names(directory).iter().filter(|it| it.starts_with("snapshot")).count();
        let spill = storage.spill(entries.clone()).await.unwrap().unwrap();
        for (at, entry) in entries.iter().enumerate() {
            assert!(spill.read(entry.index).await.unwrap() == entries[at..], "from {at}");
        }
        drop(spill);
        let _left_behind = storage.spill(entries.clone()).await.unwrap();
        close_storage(storage).await;
        assert_eq!(count(), 1);
        close_storage(open_storage(directory).await).await;
        assert_eq!(count(), 0);
    });
}

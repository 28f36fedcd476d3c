//! Large writes, torn writes, and the log's use of the disk.

use futures_lite::future::poll_once;
use sunstar_raft::{Doubt, HardState};

use super::*;

const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Opens the storage in `path`, reads the log of `GROUP`, and closes the storage.
async fn recover_log(path: &Path) -> Option<StoredLog> {
    let storage = open_storage(path).await;
    let log = read_log(&storage, GROUP).await;
    close_storage(storage).await;
    log
}

#[test]
fn one_write_of_maximal_entries_can_span_segments() {
    let entries = (1..=4).map(|index| entry(1, index, crate::COMMAND_BYTES_MAX + 4096));
    let records: Vec<_> = [LOG_RESET_RECORD].into_iter().chain(entries).collect();
    in_directory(async |path| {
        let storage = DiskStorage::open(path, NODE).await.unwrap();
        write(&storage, GROUP, records.clone()).await;
        close_storage(storage).await;
        // Reopening with other options works, because the marker file stores the segment size.
        assert!(
            recover_log(path).await == replay_records(records),
            "they differ, and are too long to show"
        );
    });
}

#[test]
fn records_too_large_for_a_segment_are_an_error() {
    let many = (0..600).map(|log| (GroupId(log), LOG_RESET_RECORD)).collect();
    for records in [vec![(GROUP, LOG_RESET_RECORD), (GROUP, entry(1, 1, 60_000))], many] {
        with_new_storage(async |storage, _| {
            let error = storage.write(records).await.unwrap_err();
            assert!(error.to_string().contains("too large, or there are too many"), "{error}");
            storage.close().await.unwrap_err();
        });
    }
}

#[test]
fn a_torn_write_leaves_a_prefix_of_its_records() {
    let vote = Record::HardState(HardState { term: Term(4), vote: Some(NodeId(2)) });
    let mut records = vec![LOG_RESET_RECORD, vote, Record::Doubt(Some(Doubt::Votes))];
    let durable = records.len();
    // No two of the large entries share a batch.
    records.extend([entry(1, 1, 16_250), Record::Remove, LOG_RESET_RECORD, entry(2, 1, 9_000)]);
    records.push(entry(2, 2, 9_000));
    in_directory(async |path| {
        let mut versions = Vec::new();
        for part in [&records[..durable], &records[durable..]] {
            let options = Options { segment_bytes: 68 << 10, ..SMALL_SEGMENTS };
            let storage = DiskStorage::open_with(path, NODE, options).await.unwrap();
            write(&storage, GROUP, part.to_vec()).await;
            close_storage(storage).await;
            versions.push(read_files(path));
        }
        let (mut kept, mut states) = (durable, 0);
        let written = &versions[1]["segment-0.log"];
        for cut in (16 << 10..written.len()).step_by(1536) {
            let mut torn = versions[0].clone();
            torn.get_mut("segment-0.log").unwrap()[..cut].copy_from_slice(&written[..cut]);
            let torn = temp_dir_with_files(&torn);
            let storage = open_storage(torn.path()).await;
            let found = read_log(&storage, GROUP).await;
            let count =
                (kept..=records.len()).find(|&it| replay_records(records[..it].to_vec()) == found);
            let count = count.unwrap_or_else(|| panic!("cut at {cut}: {found:?} is no prefix"));
            (states, kept) = (states + usize::from(count > kept), count);
            write(&storage, GroupId(1), [LOG_RESET_RECORD]).await;
            close_storage(storage).await;
            assert_eq!(recover_log(torn.path()).await, found, "cut at {cut}");
        }
        assert_eq!(kept, records.len());
        assert!(states >= 3, "{states} batches");
    });
}

#[test]
fn a_dropped_write_is_finished_before_the_storage_closes() {
    with_new_storage(async |storage, path| {
        let records = vec![(GROUP, LOG_RESET_RECORD), (GROUP, entry(1, 1, 9))];
        assert!(poll_once(storage.write(records)).await.is_none());
        close_storage(storage).await;
        assert_eq!(recover_log(path).await, replay_records([LOG_RESET_RECORD, entry(1, 1, 9)]));
    });
}

#[test]
fn a_thousand_quiet_logs_do_not_keep_the_segments_of_a_busy_one() {
    let (directory, busy) = (temp_dir(), GroupId(5_000));
    let options = Options { segment_bytes: 256 << 10, ..SMALL_SEGMENTS };
    run(async {
        let storage = DiskStorage::open_with(directory.path(), NODE, options).await.unwrap();
        write(&storage, busy, [LOG_RESET_RECORD]).await;
        for index in 1..=1_000 {
            let quiet = GroupId(u32::try_from(index).unwrap());
            let mut records = vec![(quiet, LOG_RESET_RECORD), (quiet, entry(1, 1, 50))];
            records.push((busy, entry(1, index, 12_000)));
            records.push((busy, Record::Trim(Index(index - 1))));
            storage.write(records).await.unwrap();
            assert!(count_segments(directory.path()) <= 16, "after {index} writes");
        }
        close_storage(storage).await;
        let storage = open_storage(directory.path()).await;
        for quiet in 1..=1_000 {
            let found = read_log(&storage, GroupId(quiet)).await;
            assert_eq!(found, replay_records([LOG_RESET_RECORD, entry(1, 1, 50)]));
        }
        close_storage(storage).await;
    });
}

#[test]
fn removed_logs_do_not_accumulate_in_preambles() {
    in_directory(async |path| {
        // Each segment starts with the state of every log, and fewer than 800 fit. Create and remove more.
        for life in 0..2 {
            let storage = open_storage(path).await;
            for round in life * 15..(life + 1) * 15 {
                let logs = (round * 100..(round + 1) * 100).map(GroupId);
                let resets = logs.clone().map(|log| (log, LOG_RESET_RECORD));
                storage.write(resets.collect()).await.unwrap();
                storage.write(logs.map(|log| (log, Record::Remove)).collect()).await.unwrap();
                assert_eq!(read_log(&storage, GroupId(round * 50)).await, None);
            }
            close_storage(storage).await;
        }
    });
}

/// Fills about 30 segments with entries 1 to 100.
async fn grow_log(storage: &DiskStorage, path: &Path) {
    write(storage, GROUP, [LOG_RESET_RECORD]).await;
    write(storage, GROUP, (1..=100).map(|index| entry(1, index, 15_000))).await;
    assert!(count_segments(path) > 25);
}

#[test]
fn an_idle_log_deletes_its_surplus_spares() {
    with_new_storage(async |storage, path| {
        grow_log(&storage, path).await;
        close_storage(storage).await;
        // An idle log writes a final empty batch. Reopen the storage, so that none is still due when the test trims.
        let storage = open_storage(path).await;
        write(&storage, GROUP, [Record::Trim(Index(100))]).await;
        close_storage(storage).await;
        assert!(count_segments(path) <= 6, "{:?}", file_names(path));
        close_storage(open_storage(path).await).await;
    });
}

#[test]
fn a_busy_log_deletes_spares_that_it_does_not_need() {
    with_new_storage(async |storage, path| {
        grow_log(&storage, path).await;
        for index in 101..500 {
            write(&storage, GROUP, [entry(1, index, 15_000), Record::Trim(Index(index))]).await;
        }
        drop(storage);
        // Reopening waits for the lock, which is released only after the spare files are deleted.
        let storage = open_storage(path).await;
        assert!(count_segments(path) <= 8, "{:?}", file_names(path));
        close_storage(storage).await;
    });
}

#[test]
fn an_idle_log_writes_its_closing_batch() {
    let directory = temp_dir();
    let path = directory.path().join("segment-0.log");
    run(async {
        // Disable direct I/O, because the test reads the file concurrently through the page cache.
        let options = Options { idle_delay: POLL_INTERVAL, use_direct_io: false, ..SMALL_SEGMENTS };
        let storage = DiskStorage::open_with(directory.path(), NODE, options).await.unwrap();
        write(&storage, GROUP, [LOG_RESET_RECORD, entry(1, 1, 3_000)]).await;
        while batch_offsets(&fs::read(&path).unwrap()).len() < 3 {
            crate::io::timers::sleep(POLL_INTERVAL).await;
        }
        // This read is a barrier: it returns only after the empty batch that ends an idle log is fully written.
        read_log(&storage, GROUP).await;
        drop(storage);
        let mut bytes = fs::read(&path).unwrap();
        let last = batch_offsets(&bytes)[1];
        bytes[last + 1024..][..512].fill(0);
        fs::write(&path, bytes).unwrap();
        assert_damaged_error(try_open(directory.path()).await, "segment-0.log");
    });
}

#[test]
fn a_segment_that_cannot_be_made_is_an_error_and_loses_nothing() {
    let directory = temp_dir();
    let obstacle = directory.path().join("segment-1.log.tmp");
    run(async {
        let storage = open_storage(directory.path()).await;
        fs::create_dir(&obstacle).unwrap();
        let mut records = vec![LOG_RESET_RECORD];
        write(&storage, GROUP, [LOG_RESET_RECORD]).await;
        let error = loop {
            let next = entry(1, records.len() as u64, 5_000);
            match storage.write(vec![(GROUP, next.clone())]).await {
                Ok(()) => records.push(next),
                Err(error) => break error,
            }
        };
        assert!(matches!(&error, StorageError::Io { action, .. } if action.contains("segment-1")));
        storage.write(vec![(GROUP, Record::Remove)]).await.unwrap_err();
        storage.close().await.unwrap_err();
        fs::remove_dir(&obstacle).unwrap();
        assert_eq!(recover_log(directory.path()).await, replay_records(records));
    });
}

#[test]
fn the_segment_is_open_for_durable_writes() {
    let directory = temp_dir();
    for use_direct_io in [true, false] {
        run(async {
            let options = Options { use_direct_io, ..SMALL_SEGMENTS };
            let storage = DiskStorage::open_with(directory.path(), NODE, options).await.unwrap();
            write(&storage, GROUP, [LOG_RESET_RECORD]).await;
            let segment = directory.path().join("segment-0.log");
            let [descriptor] = &list_descriptors(&segment)[..] else { panic!("one is open") };
            let info = fs::read_to_string(format!("/proc/self/fdinfo/{descriptor}")).unwrap();
            let flags = info.lines().find_map(|line| line.strip_prefix("flags:")).unwrap();
            let flags = i32::from_str_radix(flags.trim(), 8).unwrap();
            assert_eq!(flags & libc::O_SYNC, libc::O_DSYNC, "{flags:o}");
            close_storage(storage).await;
        });
    }
}

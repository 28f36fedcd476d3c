//! Tests of the storage on real files, mostly with small segments.

mod damage;
mod directory;
mod full;
mod log;
mod lost_files;
mod model;
mod snapshots;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use sunstar_base::{Bytes, GroupId, Index, NodeId, Term, WallTime};
use sunstar_raft::{Entry, EntryKind};
use tempfile::TempDir;

use super::{DiskStorage, Options};
use crate::parts::{Record, SnapshotReader, SnapshotWriter, Storage, StorageError, StoredLog};

const NODE: NodeId = NodeId(3);
const GROUP: GroupId = GroupId(7);
const LOG_RESET_RECORD: Record = Record::Reset { index: Index::ZERO, term: Term::ZERO };
const LONG_TIMEOUT: Duration = Duration::from_hours(1);
/// Options with small segments, no extra batch written when idle, and a long timeout for the directory lock.
const SMALL_SEGMENTS: Options = Options {
    segment_bytes: 64 << 10,
    idle_delay: LONG_TIMEOUT,
    lock_timeout: LONG_TIMEOUT,
    use_direct_io: true,
    space_check_hook: |_| Ok(()),
};

/// The files of a directory, by name.
type Files = BTreeMap<String, Vec<u8>>;

fn run<T>(future: impl Future<Output = T>) -> T {
    // Disable preemption, because glommio parks forever if a time slice ends before its first task has run.
    let builder = glommio::LocalExecutorBuilder::default().io_memory(0).preempt_timer(LONG_TIMEOUT);
    match builder.make() {
        Ok(executor) => executor.run(future),
        Err(_) => crate::IoBackend::Epoll.run(future).expect("an executor"),
    }
}

fn temp_dir() -> TempDir {
    tempfile::tempdir().expect("a directory")
}

/// Runs `test` in a new temporary directory.
fn in_directory(test: impl AsyncFnOnce(&Path)) {
    run(test(temp_dir().path()));
}

/// Runs a test with a newly opened storage and the path of its temporary directory.
fn with_new_storage(test: impl AsyncFnOnce(DiskStorage, &Path)) {
    in_directory(async move |path| test(open_storage(path).await, path).await);
}

async fn try_open(path: &Path) -> Result<DiskStorage, StorageError> {
    DiskStorage::open_with(path, NODE, SMALL_SEGMENTS).await
}

async fn open_storage(path: &Path) -> DiskStorage {
    try_open(path).await.expect("the storage opens")
}

async fn close_storage(storage: DiskStorage) {
    storage.close().await.expect("the storage closes");
}

async fn write(storage: &DiskStorage, log: GroupId, records: impl IntoIterator<Item = Record>) {
    let records = records.into_iter().map(|record| (log, record)).collect();
    storage.write(records).await.expect("the write succeeds");
}

async fn read_log(storage: &DiskStorage, log: GroupId) -> Option<StoredLog> {
    storage.read_log(log).await.expect("the log is read")
}

/// Returns an entry whose payload is derived from its term and index, and has no zero bytes.
fn entry(term: u64, index: u64, bytes: usize) -> Record {
    let mut random = fastrand::Rng::with_seed(term << 32 | index);
    let payload: Vec<u8> = (0..bytes).map(|_| random.u8(1..)).collect();
    Record::Entry(Entry {
        term: Term(term),
        index: Index(index),
        timestamp: WallTime(random.u64(..)),
        kind: [EntryKind::Command, EntryKind::Noop, EntryKind::Configuration][random.usize(..3)],
        payload: Bytes::copy_of(&payload),
    })
}

fn replay_records(records: impl IntoIterator<Item = Record>) -> Option<StoredLog> {
    let mut log = None;
    records.into_iter().for_each(|record| StoredLog::apply(&mut log, record));
    log
}

async fn save_snapshot(storage: &DiskStorage, group: GroupId, chunks: &[Vec<u8>]) {
    let mut writer = storage.create_snapshot(group).await.expect("a writer");
    for chunk in chunks {
        writer.write(chunk).await.expect("the chunk is written");
    }
    writer.commit().await.expect("the snapshot is committed");
}

async fn read_all(mut reader: impl SnapshotReader) -> (Vec<Vec<u8>>, Result<(), StorageError>) {
    let mut chunks = Vec::new();
    loop {
        match reader.read().await {
            Ok(Some(chunk)) => chunks.push(chunk),
            end => {
                let again = reader.read().await;
                assert_eq!(format!("{again:?}"), format!("{end:?}"), "the end is final");
                return (chunks, end.map(drop));
            }
        }
    }
}

async fn load_snapshot(storage: &DiskStorage, group: GroupId) -> Option<Vec<Vec<u8>>> {
    let (chunks, end) = read_all(storage.open_snapshot(group).await.expect("it opens")?).await;
    end.expect("the snapshot is whole");
    Some(chunks)
}

fn file_names(path: &Path) -> Vec<String> {
    let entries = fs::read_dir(path).expect("a directory");
    entries.map(|it| it.expect("an entry").file_name().to_string_lossy().into_owned()).collect()
}

fn count_segments(path: &Path) -> usize {
    file_names(path).iter().filter(|name| name.starts_with("segment-")).count()
}

/// Returns the files of a directory whose storage is closed.
fn read_files(path: &Path) -> Files {
    let file = |name: String| (name.clone(), fs::read(path.join(name)).expect("a file"));
    file_names(path).into_iter().map(file).collect()
}

fn temp_dir_with_files(files: &Files) -> TempDir {
    let directory = temp_dir();
    for (name, bytes) in files {
        fs::write(directory.path().join(name), bytes).expect("a file");
    }
    directory
}

fn batch_offsets(segment: &[u8]) -> Vec<usize> {
    let blocks = (0..segment.len()).step_by(sunstar_wal::BLOCK);
    blocks.filter(|&offset| segment[offset..].starts_with(b"SBAT")).collect()
}

#[track_caller]
fn assert_damaged_error<T>(result: Result<T, StorageError>, file: &str) {
    match result {
        Err(StorageError::Damaged { what, .. }) if what.ends_with(file) => {}
        other => panic!("{file} should be damaged: {:?}", other.map(drop)),
    }
}

/// This process's descriptors of `path` and of the files in it.
fn list_descriptors(path: &Path) -> Vec<String> {
    let (table, path) = (Path::new("/proc/self/fd"), path.canonicalize().expect("it exists"));
    let mut names = file_names(table);
    names.retain(|name| fs::read_link(table.join(name)).is_ok_and(|it| it.starts_with(&path)));
    names
}

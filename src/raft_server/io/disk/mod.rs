//! The bundled storage: one log for all groups of a host, and a snapshot file for each group.
//!
//! ```text
//!               the executor                      ╎  three threads, for calls that block
//!  DiskStorage ─▶ journal ─▶ io_uring, O_DIRECT   ╎
//!       │            ├─▶ end_mark ────────────────╎─▶ the file that says how far the log was durable
//!       │            └─▶ spares ──────────────────╎─▶ segment files and the marker
//!       └───────▶ snapshot ───────────────────────╎─▶ snapshot files, and trailing logs
//! ```
//!
//! On `epoll`, a fourth thread makes the journal's writes.
//!
//! The host cancels operations by dropping their futures. glommio then only asks the kernel to cancel, so a dropped
//! write may land after a later one, and a dropped `open` leaks its descriptor. Therefore no caller's future owns an
//! operation: the journal's task and the threads finish what they have begun, in order, and the directory stays locked
//! until then.
//!
//! `sunstar_wal` has the formats of segments and snapshots, and `schema/raft-server.md` that of the directory.

mod contents;
mod directory;
mod end_mark;
mod journal;
mod marker;
mod options;
mod recovery;
mod segment;
mod snapshot;
mod spares;
mod spill;
#[cfg(test)]
mod tests;
mod trail;
mod worker;

use std::cell::Cell;
use std::fmt;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use futures_channel::{mpsc, oneshot};
use sunstar_base::{GroupId, NodeId};

use self::directory::Directory;
use self::journal::{Journal, JournalRequest, Reply};
use self::options::Options;
use self::snapshot::SnapshotFiles;
pub use self::snapshot::{DiskSnapshotReader, DiskSnapshotWriter};
use super::runtime::{executor_stall_watchdog, spawn_detached};
use crate::parts::{Entry, Record, Spill, Storage, StorageError, StoredLog, TrailPart};

/// Keeps a host's logs and snapshots in one directory.
///
/// All groups share one log, so a [`write`](Storage::write) is usually one durable operation, with direct I/O. The log
/// takes 64 MiB at least, in files of 32 MiB. Entries stay in memory until they are trimmed.
///
/// The storage [is full](Storage::is_full) while the log writes its last file and the disk has no room for another. That
/// ends within a second or two after a trim has freed a file, or the disk has room again.
///
/// [Close](Storage::close) it before its executor ends. Dropping it loses nothing, but a write that the executor never
/// finishes keeps the directory locked until the process exits.
pub struct DiskStorage {
    /// The locked data directory. The log writer and the worker threads hold a reference only during an operation.
    directory: Arc<Directory>,
    journal_sender: mpsc::UnboundedSender<JournalRequest>,
    snapshots: SnapshotFiles,
    /// Whether the disk is full. Updated by the journal task.
    is_disk_full: Rc<Cell<bool>>,
}

impl DiskStorage {
    /// Opens and locks the storage of `node` in `directory`, and creates it if that is missing or empty.
    ///
    /// # Errors
    /// - [`StorageError::Unusable`] if the directory is in use, is another node's, or holds something else.
    /// - [`StorageError::Damaged`] if anything durable is damaged or missing. No file is changed then.
    /// - [`StorageError::Io`] if the system refuses, as it does for a new directory on a full disk.
    ///
    /// # Panics
    /// Outside a glommio executor or [`IoBackend::run`](crate::IoBackend::run).
    pub async fn open(directory: &Path, node: NodeId) -> Result<Self, StorageError> {
        Self::open_with(directory, node, Options::default()).await
    }

    async fn open_with(path: &Path, node: NodeId, options: Options) -> Result<Self, StorageError> {
        let _watchdog = executor_stall_watchdog();
        let files = worker::WorkerThread::start("raft-snapshots", ())?;
        let found = recovery::recover(&files, path, node, options).await?;
        let directory = Arc::clone(&found.directory);
        let ((journal_sender, requests), (reporter, outcomes)) =
            (mpsc::unbounded(), mpsc::unbounded());
        let snapshots =
            SnapshotFiles::new(&directory, files, found.marker_file.log_owner(), reporter);
        let is_disk_full = Rc::default();
        let writer = Journal::open(found, options, Rc::clone(&is_disk_full)).await?;
        spawn_detached(writer.serve(requests, outcomes));
        Ok(Self { directory, journal_sender, snapshots, is_disk_full })
    }

    async fn call_journal<T>(
        &self,
        request: impl FnOnce(Reply<T>) -> JournalRequest,
    ) -> Result<T, StorageError> {
        let (reply, answer) = oneshot::channel();
        // A failed send drops the reply sender, which is reported as an error below.
        _ = self.journal_sender.unbounded_send(request(reply));
        answer.await.unwrap_or_else(|_| Err(directory::closed_error()))
    }
}

impl Storage for DiskStorage {
    type Writer = DiskSnapshotWriter;
    type Reader = DiskSnapshotReader;

    async fn read_log(&self, log: GroupId) -> Result<Option<StoredLog>, StorageError> {
        self.call_journal(|reply| JournalRequest::Read(log, reply)).await
    }

    async fn write(&self, records: Vec<(GroupId, Record)>) -> Result<(), StorageError> {
        self.call_journal(|reply| JournalRequest::Write(records, reply)).await
    }

    fn is_full(&self) -> bool {
        self.is_disk_full.get()
    }

    async fn create_snapshot(&self, group: GroupId) -> Result<Self::Writer, StorageError> {
        self.snapshots.create(group).await
    }

    async fn open_snapshot(&self, group: GroupId) -> Result<Option<Self::Reader>, StorageError> {
        self.snapshots.open(group).await
    }

    async fn remove_snapshot(&self, group: GroupId) -> Result<(), StorageError> {
        self.snapshots.run(move |it| it.remove(&it.snapshot_path(group))).await
    }

    async fn write_trail(&self, part: TrailPart, bytes: Vec<u8>) -> Result<bool, StorageError> {
        self.snapshots.run(move |it| trail::write(it, part, &bytes)).await.map(|()| true)
    }

    async fn read_trail(&self, part: TrailPart) -> Result<Vec<u8>, StorageError> {
        self.snapshots.run(move |it| trail::read(it, part)).await
    }

    async fn list_trail(&self, group: GroupId) -> Result<Vec<TrailPart>, StorageError> {
        self.snapshots.run(move |it| trail::list(it, group)).await
    }

    async fn remove_trail(&self, part: TrailPart) -> Result<(), StorageError> {
        self.snapshots.run(move |it| trail::remove(it, part)).await
    }

    async fn spill(&self, entries: Vec<Entry>) -> Result<Option<Box<dyn Spill>>, StorageError> {
        self.snapshots.spill(&entries).await
    }

    async fn close(self) -> Result<(), StorageError> {
        let closed = self.call_journal(JournalRequest::Close).await;
        self.snapshots.wait_idle().await;
        closed
    }
}

impl fmt::Debug for DiskStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let directory = self.directory.path();
        f.debug_struct("DiskStorage").field("directory", &directory).finish_non_exhaustive()
    }
}

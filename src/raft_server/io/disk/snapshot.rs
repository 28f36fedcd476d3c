//! Snapshot files, in the container of `sunstar_wal`: a header, checksummed chunks, a footer.
//!
//! One thread does all their I/O in order. So a dropped writer's I/O finishes before a later call takes effect.

use std::cell::Cell;
use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use futures_channel::mpsc::UnboundedSender;
use rustix::fs::{Advice, fadvise};
use sunstar_base::GroupId;
use sunstar_wal::{BLOCK, LogOwner, SnapshotError, SnapshotHeader};

use super::directory::{Directory, create_file, damaged_error, io_error, is_out_of_space};
use super::spill::SpillFile;
use super::worker::WorkerThread;
use crate::parts::{CHUNK_BYTES_MAX, Entry, SnapshotReader, SnapshotWriter, Spill, StorageError};

/// The bytes between two syncs. One sync of a whole snapshot would fill the disk's queue, and hold up the log.
const BYTES_PER_SYNC: u64 = 2 << 20;
const BYTES_PER_READ: usize = 512 << 10;

/// The result of writing a snapshot, which determines how many spare segments the log may keep.
#[derive(Clone, Copy)]
pub(super) enum SnapshotOutcome {
    Committed,
    /// The disk had no space for a snapshot of this many bytes.
    DiskFull(u64),
}

pub(super) struct SnapshotFiles {
    outcome_sender: UnboundedSender<SnapshotOutcome>,
    directory: Weak<Directory>,
    worker: WorkerThread<()>,
    log_owner: LogOwner,
    next_temp_id: Cell<u64>,
}

impl SnapshotFiles {
    pub(super) fn new(
        directory: &Arc<Directory>,
        worker: WorkerThread<()>,
        log_owner: LogOwner,
        outcome_sender: UnboundedSender<SnapshotOutcome>,
    ) -> Self {
        let directory = Arc::downgrade(directory);
        Self { outcome_sender, directory, worker, log_owner, next_temp_id: Cell::new(0) }
    }

    pub(super) async fn create(&self, group: GroupId) -> Result<DiskSnapshotWriter, StorageError> {
        let directory = Directory::upgrade_weak(&self.directory)?;
        let path = directory
            .temp_snapshot_path(group, self.next_temp_id.replace(self.next_temp_id.get() + 1));
        let encoder = sunstar_wal::SnapshotWriter::new(&self.file_header(group));
        let header = encoder.encoded_header();
        // The writer exists before its file, so that it removes the file if this future is dropped.
        let mut writer = DiskSnapshotWriter {
            directory: Weak::clone(&self.directory),
            worker: self.worker.clone(),
            group,
            path: path.clone(),
            file: None,
            encoder,
            length: header.len() as u64,
            outcome_sender: AssertUnwindSafe(self.outcome_sender.clone()),
        };
        let created = self.worker.run(move |()| {
            let file =
                directory.with_reserve(|| create_file(&path)).map_err(io_error("create", &path))?;
            let written = directory.with_reserve(|| file.write_all_at(&header, 0));
            written.map_err(io_error("write", &path)).map(|()| file)
        });
        writer.file = Some(created.await.inspect_err(|error| writer.report_no_space(error))?);
        Ok(writer)
    }

    pub(super) async fn open(
        &self,
        group: GroupId,
    ) -> Result<Option<DiskSnapshotReader>, StorageError> {
        let path = Directory::upgrade_weak(&self.directory)?.snapshot_path(group);
        let opening = path.clone();
        let opened = self.worker.run(move |()| {
            let file = File::open(opening)?;
            io::Result::Ok((file.metadata()?.len(), file))
        });
        let (length, file) = match opened.await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(io_error("open", &path))?,
        };
        Ok(Some(DiskSnapshotReader {
            worker: self.worker.clone(),
            expected_header: self.file_header(group),
            path,
            file: Some(Arc::new(file)),
            decoder: sunstar_wal::SnapshotReader::default(),
            offset: 0,
            length,
            final_result: None,
        }))
    }

    pub(super) async fn spill(
        &self,
        entries: &[Entry],
    ) -> Result<Option<Box<dyn Spill>>, StorageError> {
        let directory = Directory::upgrade_weak(&self.directory)?;
        let id = self.next_temp_id.replace(self.next_temp_id.get() + 1);
        let path = directory.temp_snapshot_path(GroupId(0), id);
        SpillFile::create(directory, self.worker.clone(), path, entries).await
    }

    /// Runs a blocking call on the thread of the snapshots.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Directory) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let directory = Directory::upgrade_weak(&self.directory)?;
        self.worker.run(move |()| call(&directory)).await
    }

    /// Waits until the worker has finished the jobs queued by dropped snapshot writers and readers.
    pub(super) async fn wait_idle(&self) {
        self.worker.run(|()| ()).await;
    }

    /// Builds the file header, which names only the owner and group. The host's metadata is in the first chunk.
    fn file_header(&self, group: GroupId) -> SnapshotHeader {
        SnapshotHeader { creator: self.log_owner, group, ..SnapshotHeader::default() }
    }
}

/// Writes a snapshot of a [`DiskStorage`](super::DiskStorage) to a temporary file, which is removed if it is dropped.
pub struct DiskSnapshotWriter {
    directory: Weak<Directory>,
    worker: WorkerThread<()>,
    group: GroupId,
    path: PathBuf,
    /// The open file. Moved to the worker thread during a write, and lost if that write fails or is cancelled.
    file: Option<File>,
    encoder: sunstar_wal::SnapshotWriter,
    length: u64,
    /// Sends the snapshot's outcome to the log writer. Unwind-safe, because a panic cannot corrupt the channel.
    outcome_sender: AssertUnwindSafe<UnboundedSender<SnapshotOutcome>>,
}

impl DiskSnapshotWriter {
    /// Asks the log to free disk space, if `error` is a full disk.
    fn report_no_space(&self, error: &StorageError) {
        if is_out_of_space(error) {
            _ = self.outcome_sender.unbounded_send(SnapshotOutcome::DiskFull(self.length));
        }
    }

    fn take_file(&mut self) -> Result<File, StorageError> {
        let error = || io::Error::other("an earlier write did not complete");
        self.file.take().ok_or_else(|| io_error("write", &self.path)(error()))
    }
}

impl SnapshotWriter for DiskSnapshotWriter {
    async fn write(&mut self, chunk: &[u8]) -> Result<(), StorageError> {
        assert!(chunk.len() <= CHUNK_BYTES_MAX, "a chunk of {} bytes", chunk.len());
        let (file, part, offset) =
            (self.take_file()?, self.encoder.encode_chunk(chunk), self.length);
        self.length += part.len() as u64;
        let needs_sync = offset / BYTES_PER_SYNC < self.length / BYTES_PER_SYNC;
        let path = self.path.clone();
        let directory = Weak::clone(&self.directory);
        let written = self.worker.run(move |()| {
            let (directory, write) = (directory.upgrade(), || file.write_all_at(&part, offset));
            let written = directory
                .as_ref()
                .map_or_else(write, |it| it.with_reserve(write))
                .and_then(|()| if needs_sync { sync_and_drop_cache(&file) } else { Ok(()) });
            // Delete the partial snapshot at once, as it may have filled the disk. Even deleting spare log segments
            // needs a free block, to update the segment list.
            if written.is_err() && directory.is_some() {
                _ = fs::remove_file(path);
            }
            written.map(|()| file)
        });
        let written = written.await.map_err(io_error("write", &self.path));
        self.file = Some(written.inspect_err(|error| self.report_no_space(error))?);
        Ok(())
    }

    async fn commit(mut self) -> Result<(), StorageError> {
        let directory = Directory::upgrade_weak(&self.directory)?;
        let (file, footer, offset) = (self.take_file()?, self.encoder.encode_footer(), self.length);
        let (path, group) = (self.path.clone(), self.group);
        let committed = self.worker.run(move |()| {
            let written = directory
                .with_reserve(|| file.write_all_at(&footer, offset))
                .and_then(|()| sync_and_drop_cache(&file));
            written.map_err(io_error("write", &path))?;
            directory.rename(&path, &directory.snapshot_path(group))
        });
        committed.await.inspect_err(|error| self.report_no_space(error))?;
        _ = self.outcome_sender.unbounded_send(SnapshotOutcome::Committed);
        Ok(())
    }
}

impl Drop for DiskSnapshotWriter {
    fn drop(&mut self) {
        // After the storage closes, another host may use this file name. Leave the file for the next start to remove.
        let Some(directory) = self.directory.upgrade() else { return };
        let (path, file) = (std::mem::take(&mut self.path), self.file.take());
        drop(self.worker.queue_job(move |()| {
            _ = fs::remove_file(path);
            drop(file);
            directory.refill_reserve();
        }));
    }
}

impl fmt::Debug for DiskSnapshotWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskSnapshotWriter").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Reads a snapshot of a [`DiskStorage`](super::DiskStorage), and verifies each chunk before it returns it.
pub struct DiskSnapshotReader {
    worker: WorkerThread<()>,
    /// The expected snapshot header, to be compared with the file's.
    expected_header: SnapshotHeader,
    path: PathBuf,
    /// The open file, shared with the worker thread so that a cancelled read can be retried. `None` only in `drop`.
    file: Option<Arc<File>>,
    decoder: sunstar_wal::SnapshotReader,
    /// The number of bytes fed to the decoder so far.
    offset: u64,
    length: u64,
    /// The final result, once reading has ended. Later reads return it again.
    final_result: Option<Result<(), StorageError>>,
}

impl DiskSnapshotReader {
    async fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, StorageError> {
        let start = self.offset;
        loop {
            let header = self.decoder.header().map_err(|it| to_storage_error(&self.path, it))?;
            if header.is_some_and(|header| *header != self.expected_header) {
                return Err(damaged_error(&self.path, "it comes from another group or directory"));
            }
            let next = self.decoder.next_chunk().map_err(|it| to_storage_error(&self.path, it))?;
            if let Some(chunk) = next {
                return Ok(Some(chunk.to_vec()));
            }
            if self.offset == self.length {
                let finished = std::mem::take(&mut self.decoder).finish();
                return finished.map(|_| None).map_err(|it| to_storage_error(&self.path, it));
            }
            // Bound the input, because the decoder would buffer as many bytes as a corrupt length claims.
            if self.offset - start > (CHUNK_BYTES_MAX + BLOCK) as u64 {
                let detail = format!("a chunk before offset {} has no end", self.offset);
                return Err(damaged_error(&self.path, detail));
            }
            self.feed().await?;
        }
    }

    async fn feed(&mut self) -> Result<(), StorageError> {
        let (file, offset) = (self.file.clone().expect("the reader is not dropped"), self.offset);
        let count = usize::try_from(self.length - offset)
            .map_or(BYTES_PER_READ, |it| it.min(BYTES_PER_READ));
        let read = self.worker.run(move |()| {
            let mut bytes = vec![0; count];
            file.read_exact_at(&mut bytes, offset).map(|()| bytes)
        });
        let bytes = read.await.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => damaged_error(&self.path, "it was truncated"),
            _ => io_error("read", &self.path)(error),
        })?;
        self.decoder.feed(&bytes);
        self.offset += count as u64;
        Ok(())
    }
}

impl SnapshotReader for DiskSnapshotReader {
    async fn read(&mut self) -> Result<Option<Vec<u8>>, StorageError> {
        if let Some(end) = &self.final_result {
            return end.clone().map(|()| None);
        }
        let chunk = self.next_chunk().await;
        match &chunk {
            Ok(Some(_)) => {}
            Ok(None) => self.final_result = Some(Ok(())),
            Err(error) => self.final_result = Some(Err(error.clone())),
        }
        chunk
    }
}

impl Drop for DiskSnapshotReader {
    /// Closes the file on the worker thread, because freeing the blocks of a replaced file is slow.
    fn drop(&mut self) {
        let file = self.file.take();
        drop(self.worker.queue_job(move |()| drop(file)));
    }
}

impl fmt::Debug for DiskSnapshotReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskSnapshotReader").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Syncs the file and evicts it from the page cache, because a snapshot is seldom read.
fn sync_and_drop_cache(file: &File) -> io::Result<()> {
    file.sync_data()?;
    _ = fadvise(file, 0, None, Advice::DontNeed);
    Ok(())
}

fn to_storage_error(path: &Path, error: SnapshotError) -> StorageError {
    let detail = match error {
        // An unknown snapshot version means corruption, because the marker file sets the whole directory's format version.
        SnapshotError::NotASnapshot | SnapshotError::UnknownVersion { .. } => {
            "its header is invalid".to_owned()
        }
        SnapshotError::Truncated { offset } => format!("it ends in the part at offset {offset}"),
        SnapshotError::Damaged { offset } => format!("the part at offset {offset} is invalid"),
    };
    damaged_error(path, detail)
}

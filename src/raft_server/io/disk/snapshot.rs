//! Snapshot files, in the container of `sunstar_wal`: a header, checksummed chunks, a footer.
//!
//! One thread does all their I/O in order. So what a dropped writer has begun is over before a later call takes effect.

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
use sunstar_wal::{BLOCK, Identity, SnapshotError, SnapshotHeader};

use super::directory::{Directory, damaged, failed, lacks_room};
use super::spill::SpillFile;
use super::worker::Worker;
use crate::parts::{CHUNK_BYTES_MAX, SnapshotReader, SnapshotWriter, StorageError};

/// The bytes between two syncs. One sync of a whole snapshot would fill the disk's queue, and hold up the log.
const SYNC_BYTES: u64 = 2 << 20;
/// The bytes read at a time.
const READ_BYTES: usize = 512 << 10;

/// How the writing of a snapshot has ended, as far as that concerns the log's use of the disk.
#[derive(Clone, Copy)]
pub(super) enum Outcome {
    Committed,
    /// The disk had no room for this many bytes.
    NoRoom(u64),
}

pub(super) struct Snapshots {
    outcomes: UnboundedSender<Outcome>,
    directory: Weak<Directory>,
    worker: Worker<()>,
    identity: Identity,
    /// The writers so far.
    serial: Cell<u64>,
}

impl Snapshots {
    pub(super) fn new(
        directory: &Arc<Directory>,
        worker: Worker<()>,
        identity: Identity,
        outcomes: UnboundedSender<Outcome>,
    ) -> Self {
        Self {
            outcomes,
            directory: Arc::downgrade(directory),
            worker,
            identity,
            serial: Cell::new(0),
        }
    }

    pub(super) async fn create(&self, group: GroupId) -> Result<DiskSnapshotWriter, StorageError> {
        let directory = Directory::hold(&self.directory)?;
        let path = directory.unfinished_snapshot(group, self.serial.replace(self.serial.get() + 1));
        let encoder = sunstar_wal::SnapshotWriter::new(&self.header(group));
        let header = encoder.header();
        // The writer exists before its file, so that it removes the file if this future is dropped.
        let mut writer = DiskSnapshotWriter {
            directory: Weak::clone(&self.directory),
            worker: self.worker.clone(),
            group,
            path: path.clone(),
            file: None,
            encoder,
            length: header.len() as u64,
            outcomes: AssertUnwindSafe(self.outcomes.clone()),
        };
        let created = self.worker.run(move |()| {
            let _lock = directory;
            let file = File::create(&path).map_err(failed("create", &path))?;
            file.write_all_at(&header, 0).map_err(failed("write", &path)).map(|()| file)
        });
        writer.file = Some(created.await.inspect_err(|error| writer.report(error))?);
        Ok(writer)
    }

    pub(super) async fn open(
        &self,
        group: GroupId,
    ) -> Result<Option<DiskSnapshotReader>, StorageError> {
        let path = Directory::hold(&self.directory)?.snapshot(group);
        let opening = path.clone();
        let opened = self.worker.run(move |()| {
            let file = File::open(opening)?;
            io::Result::Ok((file.metadata()?.len(), file))
        });
        let (length, file) = match opened.await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened.map_err(failed("open", &path))?,
        };
        Ok(Some(DiskSnapshotReader {
            worker: self.worker.clone(),
            header: self.header(group),
            path,
            file: Some(Arc::new(file)),
            decoder: sunstar_wal::SnapshotReader::default(),
            offset: 0,
            length,
            end: None,
        }))
    }

    pub(super) async fn remove(&self, group: GroupId) -> Result<(), StorageError> {
        let directory = Directory::hold(&self.directory)?;
        self.worker.run(move |()| directory.remove(&directory.snapshot(group))).await
    }

    pub(super) async fn create_spill(&self) -> Result<SpillFile, StorageError> {
        let directory = Directory::hold(&self.directory)?;
        let path =
            directory.unfinished_snapshot(GroupId(0), self.serial.replace(self.serial.get() + 1));
        SpillFile::create(directory, self.worker.clone(), path).await
    }

    /// Waits for the work that dropped writers and readers have left.
    pub(super) async fn settle(&self) {
        self.worker.run(|()| ()).await;
    }

    /// The host describes a snapshot in its first chunk, so the container's header says only whose it is.
    fn header(&self, group: GroupId) -> SnapshotHeader {
        SnapshotHeader { identity: self.identity, group, ..SnapshotHeader::default() }
    }
}

/// Writes a snapshot of a [`DiskStorage`](super::DiskStorage) to a temporary file, which is removed if it is dropped.
pub struct DiskSnapshotWriter {
    directory: Weak<Directory>,
    worker: Worker<()>,
    group: GroupId,
    path: PathBuf,
    /// The thread has it during a write. It does not come back from one that failed or was dropped.
    file: Option<File>,
    encoder: sunstar_wal::SnapshotWriter,
    length: u64,
    /// A panic cannot leave the channel half changed.
    outcomes: AssertUnwindSafe<UnboundedSender<Outcome>>,
}

impl DiskSnapshotWriter {
    /// Asks the log for room, if that is what this snapshot lacks.
    fn report(&self, error: &StorageError) {
        if lacks_room(error) {
            _ = self.outcomes.unbounded_send(Outcome::NoRoom(self.length));
        }
    }

    fn take_file(&mut self) -> Result<File, StorageError> {
        let error = || io::Error::other("an earlier write did not complete");
        self.file.take().ok_or_else(|| failed("write", &self.path)(error()))
    }
}

impl SnapshotWriter for DiskSnapshotWriter {
    async fn write(&mut self, chunk: &[u8]) -> Result<(), StorageError> {
        assert!(chunk.len() <= CHUNK_BYTES_MAX, "a chunk of {} bytes", chunk.len());
        let (file, part, offset) = (self.take_file()?, self.encoder.chunk(chunk), self.length);
        self.length += part.len() as u64;
        let needs_sync = offset / SYNC_BYTES < self.length / SYNC_BYTES;
        let path = self.path.clone();
        let directory = Weak::clone(&self.directory);
        let written = self.worker.run(move |()| {
            let written = file
                .write_all_at(&part, offset)
                .and_then(|()| if needs_sync { sync(&file) } else { Ok(()) });
            // The log needs a block for its marker before it can give segments back, so the file goes at once.
            if written.is_err()
                && let Some(_lock) = directory.upgrade()
            {
                _ = fs::remove_file(path);
            }
            written.map(|()| file)
        });
        let written = written.await.map_err(failed("write", &self.path));
        self.file = Some(written.inspect_err(|error| self.report(error))?);
        Ok(())
    }

    async fn commit(mut self) -> Result<(), StorageError> {
        let directory = Directory::hold(&self.directory)?;
        let (file, footer, offset) = (self.take_file()?, self.encoder.footer(), self.length);
        let (path, group) = (self.path.clone(), self.group);
        let committed = self.worker.run(move |()| {
            let written = file.write_all_at(&footer, offset).and_then(|()| sync(&file));
            written.map_err(failed("write", &path))?;
            directory.rename(&path, &directory.snapshot(group))
        });
        committed.await.inspect_err(|error| self.report(error))?;
        _ = self.outcomes.unbounded_send(Outcome::Committed);
        Ok(())
    }
}

impl Drop for DiskSnapshotWriter {
    fn drop(&mut self) {
        // Once the storage is closed, the name may be another's. The next start removes the file.
        let Some(directory) = self.directory.upgrade() else { return };
        let (path, file) = (std::mem::take(&mut self.path), self.file.take());
        drop(self.worker.post(move |()| {
            _ = fs::remove_file(path);
            drop((file, directory));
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
    worker: Worker<()>,
    /// The header that the file must have.
    header: SnapshotHeader,
    path: PathBuf,
    /// Shared with the thread, so that a read can be dropped and repeated. `None` only while the reader is dropped.
    file: Option<Arc<File>>,
    decoder: sunstar_wal::SnapshotReader,
    /// The bytes that the decoder has been fed, of the file's `length`.
    offset: u64,
    length: u64,
    /// How reading has ended. Later reads repeat it.
    end: Option<Result<(), StorageError>>,
}

impl DiskSnapshotReader {
    async fn next_chunk(&mut self) -> Result<Option<Vec<u8>>, StorageError> {
        let start = self.offset;
        loop {
            let header = self.decoder.header().map_err(|it| explain(&self.path, it))?;
            if header.is_some_and(|header| *header != self.header) {
                return Err(damaged(&self.path, "it comes from another group or directory"));
            }
            if let Some(chunk) = self.decoder.chunk().map_err(|it| explain(&self.path, it))? {
                return Ok(Some(chunk.to_vec()));
            }
            if self.offset == self.length {
                let finished = std::mem::take(&mut self.decoder).finish();
                return finished.map(|_| None).map_err(|it| explain(&self.path, it));
            }
            // The decoder would gather as many bytes as a damaged length asks for.
            if self.offset - start > (CHUNK_BYTES_MAX + BLOCK) as u64 {
                let detail = format!("a chunk before offset {} has no end", self.offset);
                return Err(damaged(&self.path, detail));
            }
            self.feed().await?;
        }
    }

    async fn feed(&mut self) -> Result<(), StorageError> {
        let (file, offset) = (self.file.clone().expect("the reader is not dropped"), self.offset);
        let count =
            usize::try_from(self.length - offset).map_or(READ_BYTES, |it| it.min(READ_BYTES));
        let read = self.worker.run(move |()| {
            let mut bytes = vec![0; count];
            file.read_exact_at(&mut bytes, offset).map(|()| bytes)
        });
        let bytes = read.await.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => damaged(&self.path, "it was truncated"),
            _ => failed("read", &self.path)(error),
        })?;
        self.decoder.feed(&bytes);
        self.offset += count as u64;
        Ok(())
    }
}

impl SnapshotReader for DiskSnapshotReader {
    async fn read(&mut self) -> Result<Option<Vec<u8>>, StorageError> {
        if let Some(end) = &self.end {
            return end.clone().map(|()| None);
        }
        let chunk = self.next_chunk().await;
        match &chunk {
            Ok(Some(_)) => {}
            Ok(None) => self.end = Some(Ok(())),
            Err(error) => self.end = Some(Err(error.clone())),
        }
        chunk
    }
}

impl Drop for DiskSnapshotReader {
    /// Closing a file that has been replaced frees its blocks, which takes long.
    fn drop(&mut self) {
        let file = self.file.take();
        drop(self.worker.post(move |()| drop(file)));
    }
}

impl fmt::Debug for DiskSnapshotReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DiskSnapshotReader").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Makes the file durable, and frees its pages: a snapshot is seldom read.
fn sync(file: &File) -> io::Result<()> {
    file.sync_data()?;
    _ = fadvise(file, 0, None, Advice::DontNeed);
    Ok(())
}

fn explain(path: &Path, error: SnapshotError) -> StorageError {
    let detail = match error {
        // The marker has the directory's format version, so another one in a snapshot is damage.
        SnapshotError::NotASnapshot | SnapshotError::Version { .. } => {
            "its header is invalid".to_owned()
        }
        SnapshotError::Truncated { offset } => format!("it ends in the part at offset {offset}"),
        SnapshotError::Damaged { offset } => format!("the part at offset {offset} is invalid"),
    };
    damaged(path, detail)
}

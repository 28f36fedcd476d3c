//! One core's spools: temporary files that queue chunks (`sunstar_pool::SpoolTask`).
//!
//! A spool saves memory, so it bypasses the page cache, and each chunk begins a block. Nothing durable rests on it: it
//! is never flushed, an error fails only its transfer, and a start removes what a crash has left. A file is open only
//! during an operation, so that any number of spools takes one descriptor.

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use rustix::fs::{FallocateFlags, fallocate};
use sunstar_pool::{SpoolId, SpoolResult, SpoolTask};
use sunstar_wal::BLOCK;

use super::files::write_blocks;
use crate::system::{AlignedBuffer, EventFdNotifier, WakingSender, Worker, direct_io};

/// Clients' spools leave the log 1/N of the volume, but at most these bytes. Beyond that they leave as much as they hold.
const RESERVE_DIVISOR: u64 = 10;
const RESERVE_BYTES_MAX: u64 = 1 << 30;

/// The most chunks in the spools of a core's clients, because their index stays in memory.
const CHUNKS_MAX: usize = 1 << 20;

pub(crate) struct Spools {
    directory: PathBuf,
    remover: Arc<Worker<String>>,
    /// A thread for snapshots and one for clients, so that no crowd delays a snapshot. Most nodes never start either.
    workers: [Option<Worker<SpoolTask>>; 2],
    done: WakingSender<(SpoolId, SpoolResult)>,
    results: Receiver<(SpoolId, SpoolResult)>,
}

/// The state of a thread that writes and reads spools.
struct SpoolFiles {
    directory: PathBuf,
    /// Removes files on another thread, so that the other spools do not wait for that.
    remover: Arc<Worker<String>>,
    spools: BTreeMap<SpoolId, SpoolFile>,
    /// The sums over `spools`.
    chunk_count: usize,
    stored_bytes: u64,
    buffer: AlignedBuffer,
}

#[derive(Default)]
struct SpoolFile {
    /// The offset and length of each chunk that has not been popped, in the order in which they will be.
    chunks: VecDeque<(u64, usize)>,
    /// The offset of the next chunk; a multiple of the block size.
    end: u64,
    /// The disk space of `chunks`.
    stored_bytes: u64,
}

impl Spools {
    pub(super) fn new(
        directory: &Path,
        remover: Arc<Worker<String>>,
        notifier: &Arc<EventFdNotifier>,
    ) -> Self {
        let ((done, results), directory) = (WakingSender::new(notifier), directory.to_owned());
        Self { directory, remover, workers: [None, None], done, results }
    }

    /// Begins a task, whose result [`Self::poll`] reports.
    pub(crate) fn submit(&mut self, task: SpoolTask) {
        let spool = task.spool();
        match self.worker_for(spool) {
            Ok(worker) => worker.submit(task),
            Err(_) if matches!(task, SpoolTask::Remove(_)) => {}
            Err(error) => self.done.post((spool, report_failure(spool, &error))),
        }
    }

    pub(crate) fn poll(&self) -> Option<(SpoolId, SpoolResult)> {
        self.results.try_recv().ok()
    }

    fn worker_for(&mut self, spool: SpoolId) -> io::Result<&Worker<SpoolTask>> {
        let worker = &mut self.workers[usize::from(matches!(spool, SpoolId::Input(_)))];
        if let Some(worker) = worker {
            return Ok(worker);
        }
        let (directory, remover) = (self.directory.clone(), Arc::clone(&self.remover));
        let (spools, chunk_count, stored_bytes, buffer) = Default::default();
        let mut files =
            SpoolFiles { directory, remover, spools, chunk_count, stored_bytes, buffer };
        let done = self.done.clone();
        Ok(worker.insert(Worker::start("spools", move |task: SpoolTask, _| {
            let spool = task.spool();
            if let Some(result) = files.run_task(task) {
                done.post((spool, result.unwrap_or_else(|error| report_failure(spool, &error))));
            }
        })?))
    }
}

impl SpoolFiles {
    /// Runs a task, and returns its result if it has one.
    fn run_task(&mut self, task: SpoolTask) -> Option<io::Result<SpoolResult>> {
        let (spool, is_first) = (task.spool(), matches!(task, SpoolTask::PushFront(..)));
        let name = match spool {
            SpoolId::Snapshot { group, number } => format!("{}-{number}.spool.tmp", group.0),
            SpoolId::Input(client) => format!("client-{}.spool.tmp", client.0),
        };
        let (path, file) = (self.directory.join(&name), self.spools.entry(spool).or_default());
        let (chunk_count, stored_bytes) = (self.chunk_count, self.stored_bytes);
        self.chunk_count -= file.chunks.len();
        self.stored_bytes -= file.stored_bytes;
        let result = match task {
            SpoolTask::Push(_, chunk) | SpoolTask::PushFront(_, chunk) => {
                // A snapshot may take all the room, because its replica cannot go on without it.
                let room = match spool {
                    SpoolId::Snapshot { .. } => Ok(()),
                    SpoolId::Input(_) => check_room(&self.directory, chunk_count, stored_bytes),
                };
                room.and_then(|()| file.push(&path, &chunk, is_first, &mut self.buffer))
                    .map(|()| SpoolResult::Pushed)
            }
            SpoolTask::Pop(_) => file.pop(&path, &mut self.buffer).map(SpoolResult::Popped),
            SpoolTask::Remove(_) => {
                self.spools.remove(&spool);
                self.remover.submit(name);
                return None;
            }
        };
        self.chunk_count += file.chunks.len();
        self.stored_bytes += file.stored_bytes;
        Some(result)
    }
}

impl SpoolFile {
    /// Stores a chunk, to be popped after all others, or before them if it `is_first`.
    fn push(
        &mut self,
        path: &Path,
        chunk: &[u8],
        is_first: bool,
        buffer: &mut AlignedBuffer,
    ) -> io::Result<()> {
        let padded = chunk.len().next_multiple_of(BLOCK);
        buffer.ensure_len(padded);
        buffer[..chunk.len()].copy_from_slice(chunk);
        write_blocks(&open(path)?, &buffer[..padded], self.end)?;
        self.chunks.insert(if is_first { 0 } else { self.chunks.len() }, (self.end, chunk.len()));
        self.end += padded as u64;
        self.stored_bytes += padded as u64;
        Ok(())
    }

    fn pop(&mut self, path: &Path, buffer: &mut AlignedBuffer) -> io::Result<Vec<u8>> {
        let (offset, length) = self.chunks.pop_front().expect("only stored chunks are asked for");
        let padded = length.next_multiple_of(BLOCK);
        self.stored_bytes -= padded as u64;
        let file = open(path)?;
        buffer.ensure_len(padded);
        file.read_exact_at(&mut buffer[..padded], offset)?;
        // A file system without holes gets the space back when the spool is removed.
        let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        _ = fallocate(&file, hole, offset, padded as u64);
        Ok(buffer[..length].to_vec())
    }
}

fn open(path: &Path) -> io::Result<File> {
    direct_io::open(File::options().read(true).write(true).create(true).truncate(false), 0, path)
}

fn check_room(directory: &Path, chunk_count: usize, stored_bytes: u64) -> io::Result<()> {
    let volume = rustix::fs::statvfs(directory)?;
    let bytes = |blocks: u64| blocks.saturating_mul(volume.f_frsize);
    let reserve = (bytes(volume.f_blocks) / RESERVE_DIVISOR).min(RESERVE_BYTES_MAX);
    let has_room = chunk_count < CHUNKS_MAX && bytes(volume.f_bavail) > reserve + stored_bytes;
    if has_room { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
}

fn report_failure(spool: SpoolId, error: &io::Error) -> SpoolResult {
    if let SpoolId::Snapshot { group, .. } = spool {
        tracing::warn!(%group, %error, "a snapshot in transit cannot be kept on the disk");
    } else {
        // The client's closing follows, with a warning of its own.
        tracing::debug!(%error, "a pipeline cannot be kept on the disk");
    }
    SpoolResult::Failed
}

#[cfg(test)]
mod tests {
    use super::{CHUNKS_MAX, check_room};

    #[test]
    fn spools_leave_room_for_the_log_and_bound_their_index() {
        let directory = sunstar_testbed::machine::directory_on_disk();
        let has_room = |chunks, bytes| check_room(directory.path(), chunks, bytes).is_ok();
        assert!(has_room(CHUNKS_MAX - 1, 0), "this test needs 1 GiB of free disk space");
        assert!(!has_room(CHUNKS_MAX, 0) && !has_room(0, 1 << 60));
    }
}

//! One core's spools: temporary files that queue the chunks of snapshots in transit.
//!
//! A spool saves memory, so it bypasses the page cache, and each chunk begins a block. Nothing durable rests on it: it
//! is never flushed, an error fails only its transfer, and a start removes what a crash has left. A file is open only
//! during an operation, so that any number of spools takes one descriptor.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{FallocateFlags, fallocate};
use sunstar_base::collections::VecMap;
use sunstar_reactor::{Input, SpoolId, SpoolResult, SpoolTask};
use sunstar_wal::BLOCK;

use super::files::write_blocks;
use crate::system::{AlignedBuffer, Worker, direct_io};

/// The state of the thread that writes and reads spools.
pub(super) struct SpoolFiles {
    directory: PathBuf,
    spools: VecMap<SpoolId, SpoolFile>,
    buffer: AlignedBuffer,
    /// Removes files on another thread, so that the other spools do not wait for that.
    remover: Arc<Worker<String>>,
}

#[derive(Default)]
pub(super) struct SpoolFile {
    /// The offset and length of each chunk that has not been popped, in the order in which they will be.
    chunks: VecDeque<(u64, usize)>,
    /// The offset of the next chunk; a multiple of the block size.
    end: u64,
    /// The disk space of `chunks`.
    pub(super) stored_bytes: u64,
}

impl SpoolFiles {
    pub(super) fn new(directory: &Path, remover: Arc<Worker<String>>) -> Self {
        let (spools, buffer) = (VecMap::new(), AlignedBuffer::default());
        Self { directory: directory.to_owned(), spools, buffer, remover }
    }

    /// Runs a task, and returns its completion event for the reactor, if it has one.
    pub(super) fn run_task(&mut self, task: SpoolTask) -> Option<Input<'static>> {
        let (SpoolTask::Push(spool, _) | SpoolTask::Pop(spool) | SpoolTask::Remove(spool)) = task;
        let name = format!("{}-{}.spool.tmp", spool.group.0, spool.number);
        let (path, file) = (self.directory.join(&name), self.spools.entry(spool).or_default());
        let result = match task {
            SpoolTask::Push(_, chunk) => {
                file.push(&path, &chunk, false, &mut self.buffer).map(|()| SpoolResult::Pushed)
            }
            SpoolTask::Pop(_) => file.pop(&path, &mut self.buffer).map(SpoolResult::Popped),
            SpoolTask::Remove(_) => {
                self.spools.remove(&spool);
                self.remover.submit(name);
                return None;
            }
        };
        let result = result.unwrap_or_else(|error| {
            tracing::warn!(group = %spool.group, %error, "a snapshot in transit cannot be kept on the disk");
            SpoolResult::Failed
        });
        Some(Input::SpoolDone { spool, result })
    }
}

impl SpoolFile {
    pub(super) fn chunk_count(&self) -> usize {
        self.chunks.len()
    }

    /// Stores a chunk, to be popped after all others, or before them if it `is_first`.
    pub(super) fn push(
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

    pub(super) fn pop(&mut self, path: &Path, buffer: &mut AlignedBuffer) -> io::Result<Vec<u8>> {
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

//! One core's snapshot files, which are written in chunks under a temporary name and then renamed.
//!
//! One thread writes all chunks in order. It bypasses the page cache, because flushing a whole cached snapshot at the
//! end would delay every log write. After each chunk it pauses for as long as the write took.
//!
//! A file gets its final name only when it is completely durable. Only then are the group's other snapshots removed and
//! the last chunk acknowledged to the reactor, which then trims the log. The files of a group that left this node are
//! removed through the same queue.
//!
//! If the disk is full, the snapshot is aborted, removed and retried later. Any other failure terminates the process.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Micros};
use sunstar_reactor::{Input, SnapshotWrite};
use sunstar_wal::BLOCK;

use super::files::{
    create_direct, parse_snapshot_name, snapshot_name, sync_directory, write_blocks,
};
use super::removal::remove_gradually;
use crate::system::{AlignedBuffer, CancelFlag, Clock, die, is_disk_full};

pub(super) enum SnapshotTask {
    Write(SnapshotWrite),
    /// Remove all snapshot files of a group.
    Remove(GroupId),
}

/// The longest pause after writing a chunk, which leaves the disk free for other I/O.
const WRITE_PAUSE_MAX: Micros = Micros::from_millis(50);

struct PartialSnapshotFile {
    file: File,
    /// The aligned buffer, reused for each write.
    write_buffer: AlignedBuffer,
    /// The bytes written so far; a multiple of the block size.
    written_bytes: u64,
    /// The bytes not yet written: less than a block.
    buffered_tail: Vec<u8>,
}

/// The state of the thread that writes snapshot files.
pub(super) struct SnapshotFiles {
    directory: PathBuf,
    partial_files: VecMap<u64, PartialSnapshotFile>,
}

impl SnapshotFiles {
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), partial_files: VecMap::new() }
    }

    /// Runs a task, and returns the completion event for the reactor.
    pub(super) fn run_task(&mut self, task: SnapshotTask, stop: &CancelFlag) -> Input<'static> {
        let done = match task {
            SnapshotTask::Write(write) => self.write_or_abort(&write, stop),
            SnapshotTask::Remove(group) => self
                .remove(|file_group, _| file_group == group, stop)
                .and_then(|()| sync_directory(&self.directory))
                .map(|()| Input::SnapshotsRemoved { group }),
        };
        done.unwrap_or_else(|error| die("writing a snapshot", &error))
    }

    /// Writes a snapshot chunk. If the disk is full, removes the partial snapshot.
    fn write_or_abort(
        &mut self,
        write: &SnapshotWrite,
        stop: &CancelFlag,
    ) -> io::Result<Input<'static>> {
        let SnapshotWrite { snapshot, group, index, .. } = *write;
        let path = self.directory.join(snapshot_name(group, index));
        match self.write_chunk(&path, write, stop) {
            Ok(()) => Ok(Input::SnapshotChunkWritten { snapshot_id: snapshot }),
            Err(error) if is_disk_full(&error) => {
                tracing::warn!(%group, %index, %error, "no room for a snapshot");
                // Close the file, because its disk space is not freed while it is open.
                self.partial_files.remove(&snapshot);
                match fs::remove_file(temporary_path(&path)) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                    _ => Ok(Input::SnapshotFailed { snapshot_id: snapshot }),
                }
            }
            Err(error) => Err(error),
        }
    }

    fn write_chunk(
        &mut self,
        path: &Path,
        write: &SnapshotWrite,
        stop: &CancelFlag,
    ) -> io::Result<()> {
        let SnapshotWrite { snapshot, group, index, offset, ref bytes, last } = *write;
        if offset == 0 {
            self.partial_files
                .insert(snapshot, PartialSnapshotFile::create(&temporary_path(path))?);
        }
        let file =
            self.partial_files.get_mut(&snapshot).expect("a snapshot's first chunk is at offset 0");
        let clock = Clock::start();
        let started_at = clock.now();
        file.append(offset, bytes)?;
        if !last {
            stop.sleep(clock.now().since(started_at).min(WRITE_PAUSE_MAX));
            return Ok(());
        }
        file.finish()?;
        self.partial_files.remove(&snapshot);
        fs::rename(temporary_path(path), path)?;
        sync_directory(&self.directory)?;
        self.remove(|file_group, file_index| file_group == group && file_index != index, stop)
    }

    /// Removes the snapshots whose group and index `wanted` selects.
    fn remove(&self, wanted: impl Fn(GroupId, Index) -> bool, stop: &CancelFlag) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name();
            let Some(name) = name.to_str() else { continue };
            if parse_snapshot_name(name).is_some_and(|(group, index)| wanted(group, index)) {
                remove_gradually(&self.directory, name, stop)?;
            }
        }
        Ok(())
    }
}

impl PartialSnapshotFile {
    fn create(path: &Path) -> io::Result<Self> {
        let (file, write_buffer) = (create_direct(path)?, AlignedBuffer::default());
        Ok(Self { file, write_buffer, written_bytes: 0, buffered_tail: Vec::new() })
    }

    fn append(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let end = self.written_bytes + self.buffered_tail.len() as u64;
        assert!(offset == end, "a chunk for {offset} of a snapshot of {end} bytes");
        let joining = ((self.buffered_tail.len() + bytes.len()) / BLOCK * BLOCK)
            .saturating_sub(self.buffered_tail.len());
        if joining > 0 {
            self.write_with_tail(&bytes[..joining])?;
        }
        self.buffered_tail.extend_from_slice(&bytes[joining..]);
        Ok(())
    }

    /// Writes the buffered bytes and then `bytes`. Together they must be whole blocks.
    fn write_with_tail(&mut self, bytes: &[u8]) -> io::Result<()> {
        let length = self.buffered_tail.len() + bytes.len();
        self.write_buffer.ensure_len(length);
        let (first, second) = self.write_buffer[..length].split_at_mut(self.buffered_tail.len());
        first.copy_from_slice(&self.buffered_tail);
        second.copy_from_slice(bytes);
        write_blocks(&self.file, &self.write_buffer[..length], self.written_bytes)?;
        self.buffered_tail.clear();
        self.written_bytes += length as u64;
        Ok(())
    }

    /// Writes the last bytes, and makes the whole file durable.
    fn finish(&mut self) -> io::Result<()> {
        let length = self.written_bytes + self.buffered_tail.len() as u64;
        if !self.buffered_tail.is_empty() {
            self.write_with_tail(&[0; BLOCK][self.buffered_tail.len()..])?;
        }
        self.file.set_len(length)?;
        self.file.sync_data()
    }
}

fn temporary_path(path: &Path) -> PathBuf {
    path.with_extension("snap.tmp")
}

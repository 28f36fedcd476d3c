//! One core's snapshot files: written piece by piece under a temporary name, then renamed.
//!
//! One thread writes all pieces in the order they were given, past the page cache: what a snapshot
//! leaves there would have to be flushed at once in the end, and every log write would wait behind it.
//! After each piece it leaves the disk to others for as long as the piece took.
//!
//! A file bears its final name only once
//! it is durable whole; only then are the others of its group removed, and only then does the reactor
//! hear that the last piece was written, on which it trims the log. A group that left this node has its
//! files removed in the same order.
//!
//! A snapshot that the disk has no room for is given up, its file removed: it will be begun again. Any
//! other failure ends the process.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Micros};
use sunstar_reactor::{Input, SnapshotWrite};
use sunstar_wal::BLOCK;

use super::files::{create_direct, snapshot_name, snapshot_of, sync_directory, write_blocks};
use super::removal::remove_gently;
use crate::system::{BlockMemory, Clock, Flag, die, is_disk_full};

/// A job for the thread that writes snapshots.
pub(super) enum Task {
    /// Write a piece.
    Write(SnapshotWrite),
    /// Remove all snapshot files of a group.
    Remove(GroupId),
}

/// The longest rest after a piece, in which the disk is left to others.
const REST_MAX: Micros = Micros::from_millis(50);

/// A file being written.
struct Unfinished {
    file: File,
    /// The aligned buffer, reused for each write.
    memory: BlockMemory,
    /// Bytes written: whole blocks.
    written: u64,
    /// The bytes after `written`; less than a block between pieces.
    rest: Vec<u8>,
}

/// The writing thread's state.
pub(super) struct SnapshotFiles {
    directory: PathBuf,
    open: VecMap<u64, Unfinished>,
}

impl SnapshotFiles {
    pub(super) fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), open: VecMap::new() }
    }

    /// Does a task, and returns what the reactor is to be told.
    pub(super) fn run(&mut self, task: Task, stop: &Flag) -> Input<'static> {
        let done = match task {
            Task::Write(write) => self.write_or_give_up(&write, stop),
            Task::Remove(group) => self
                .remove(|its_group, _| its_group == group, stop)
                .and_then(|()| sync_directory(&self.directory))
                .map(|()| Input::SnapshotsRemoved { group }),
        };
        done.unwrap_or_else(|error| die("writing a snapshot", &error))
    }

    /// Writes a piece. If there is no room for it, removes what there is of the snapshot.
    fn write_or_give_up(
        &mut self,
        write: &SnapshotWrite,
        stop: &Flag,
    ) -> io::Result<Input<'static>> {
        let SnapshotWrite { snapshot, group, index, .. } = *write;
        let path = self.directory.join(snapshot_name(group, index));
        match self.write_piece(&path, write, stop) {
            Ok(()) => Ok(Input::SnapshotWritten { snapshot }),
            Err(error) if is_disk_full(&error) => {
                tracing::warn!(%group, %index, %error, "no room for a snapshot");
                // An open file would keep its room.
                self.open.remove(&snapshot);
                match fs::remove_file(temporary_name(&path)) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                    _ => Ok(Input::SnapshotFailed { snapshot }),
                }
            }
            Err(error) => Err(error),
        }
    }

    fn write_piece(&mut self, path: &Path, write: &SnapshotWrite, stop: &Flag) -> io::Result<()> {
        let SnapshotWrite { snapshot, group, index, offset, ref bytes, last } = *write;
        if offset == 0 {
            self.open.insert(snapshot, Unfinished::create(&temporary_name(path))?);
        }
        let file = self.open.get_mut(&snapshot).expect("a snapshot's first piece is at offset 0");
        let clock = Clock::start();
        let began = clock.now();
        file.append(offset, bytes)?;
        if !last {
            stop.rest(clock.now().since(began).min(REST_MAX));
            return Ok(());
        }
        file.finish()?;
        self.open.remove(&snapshot);
        fs::rename(temporary_name(path), path)?;
        sync_directory(&self.directory)?;
        self.remove(|its_group, its| its_group == group && its != index, stop)
    }

    /// Removes the snapshots whose group and index `wanted` selects.
    fn remove(&self, wanted: impl Fn(GroupId, Index) -> bool, stop: &Flag) -> io::Result<()> {
        for entry in fs::read_dir(&self.directory)? {
            let name = entry?.file_name();
            let Some(name) = name.to_str() else { continue };
            if snapshot_of(name).is_some_and(|(group, index)| wanted(group, index)) {
                remove_gently(&self.directory, name, stop)?;
            }
        }
        Ok(())
    }
}

impl Unfinished {
    fn create(path: &Path) -> io::Result<Self> {
        Ok(Self {
            file: create_direct(path)?,
            memory: BlockMemory::default(),
            written: 0,
            rest: Vec::new(),
        })
    }

    fn append(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let end = self.written + self.rest.len() as u64;
        assert!(offset == end, "a piece for {offset} of a snapshot of {end} bytes");
        self.rest.extend_from_slice(bytes);
        self.write(self.rest.len() / BLOCK * BLOCK)
    }

    /// Writes the first `length` bytes of the rest, whole blocks.
    fn write(&mut self, length: usize) -> io::Result<()> {
        if length == 0 {
            return Ok(());
        }
        self.memory.make_room(length);
        self.memory[..length].copy_from_slice(&self.rest[..length]);
        write_blocks(&self.file, &self.memory[..length], self.written)?;
        self.rest.drain(..length);
        self.written += length as u64;
        Ok(())
    }

    /// Writes the last bytes, and makes the whole file durable.
    fn finish(&mut self) -> io::Result<()> {
        let length = self.written + self.rest.len() as u64;
        self.rest.resize(self.rest.len().next_multiple_of(BLOCK), 0);
        self.write(self.rest.len())?;
        self.file.set_len(length)?;
        self.file.sync_data()
    }
}

fn temporary_name(path: &Path) -> PathBuf {
    path.with_extension("snap.tmp")
}

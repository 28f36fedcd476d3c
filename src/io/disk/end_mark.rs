//! The file of the log's end mark (`wal::EndMark`). It is opened at the start, and overwritten in place.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use sunstar_base::Time;
use sunstar_wal::{BLOCK, BatchNumber, EndMark, EndMarkWrite, LogConfig};

use super::files::{open_end_mark, sync_directory, write_blocks};
use crate::system::{BlockMemory, Transfer, die, is_disk_full};

/// The tag of the mark's writes in the ring. No batch has this number.
pub(super) const TAG: u64 = u64::MAX;

/// The end mark of a running core's log.
pub(super) struct EndMarkFile {
    mark: EndMark,
    file: Arc<File>,
}

impl EndMarkFile {
    /// Opens or creates the mark in `directory`. Returns `None` if the disk has no room even for an empty file.
    pub(super) fn open(directory: &Path, log: LogConfig) -> io::Result<Option<Self>> {
        let mark = read_end_mark(directory, log)?;
        let file = match open_end_mark(directory) {
            Err(error) if is_disk_full(&error) => {
                let directory = directory.display();
                tracing::warn!(%directory, %error, "the log has no end mark until the next start");
                return Ok(None);
            }
            opened => Arc::new(opened?),
        };
        sync_directory(directory)?;
        Ok(Some(Self { mark, file }))
    }

    /// Returns the write that raises the mark to `end`, if one is due.
    pub(super) fn poll(&mut self, now: Time, end: BatchNumber) -> Option<Transfer> {
        let write = self.mark.poll(now, end)?;
        let (file, offset, memory) = (self.file.clone(), write.offset, aligned(&write));
        Some(Transfer { tag: TAG, is_write: true, file, offset, memory, length: BLOCK })
    }

    /// Takes the result of a write. One that found the disk full is tried again.
    pub(super) fn complete(&mut self, result: io::Result<usize>) {
        match result {
            Ok(BLOCK) => self.mark.written(),
            Err(error) if !is_disk_full(&error) => die("writing the log's end mark", &error),
            _ => self.mark.failed(),
        }
    }

    /// Raises the mark to `end`, and waits for the disk.
    pub(super) fn close(mut self, end: BatchNumber) {
        if let Some(write) = self.mark.next_write(end) {
            let written = write_blocks(&self.file, &aligned(&write)[..BLOCK], write.offset);
            self.complete(written.map(|()| BLOCK));
        }
    }
}

/// Reads the end mark of the log in `directory`. A log without that file has a mark that says nothing.
///
/// # Errors
/// If the file is there and cannot be read.
pub fn read_end_mark(directory: &Path, log: LogConfig) -> io::Result<EndMark> {
    let mut bytes = Vec::new();
    match File::open(directory.join(EndMark::FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        file => _ = file?.take(EndMark::BYTES).read_to_end(&mut bytes)?,
    }
    Ok(EndMark::read(log, &bytes))
}

fn aligned(write: &EndMarkWrite) -> BlockMemory {
    let mut memory = BlockMemory::default();
    memory.make_room(BLOCK);
    memory[..BLOCK].copy_from_slice(&write.bytes);
    memory
}

//! The file that records the log's end (`wal::EndMark`). It is opened at startup and overwritten in place.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use sunstar_base::Time;
use sunstar_wal::{BLOCK, BatchNumber, EndMark, EndMarkWrite, LogConfig};

use super::files::{open_end_mark, sync_directory, write_blocks};
use crate::system::{AlignedBuffer, FileIo, die, is_disk_full};

/// The I/O tag of writes to the file that records the log's end. No log write uses this value.
pub(super) const END_MARK_IO_TAG: u64 = u64::MAX;

/// The open file that records the end of a running core's log.
pub(super) struct EndMarkFile {
    end_mark: EndMark,
    file: Arc<File>,
}

impl EndMarkFile {
    /// Opens or creates the end mark file in `directory`. Returns `None` if the disk is too full even for an empty file.
    pub(super) fn open(directory: &Path, log: LogConfig) -> io::Result<Option<Self>> {
        let end_mark = read_end_mark(directory, log)?;
        let file = match open_end_mark(directory) {
            Err(error) if is_disk_full(&error) => {
                let directory = directory.display();
                tracing::warn!(%directory, %error, "the log has no end mark until the next start");
                return Ok(None);
            }
            opened => Arc::new(opened?),
        };
        sync_directory(directory)?;
        Ok(Some(Self { end_mark, file }))
    }

    /// Returns the file write that records batch `end` as the log's end, if an update is due.
    pub(super) fn next_write(&mut self, now: Time, end: BatchNumber) -> Option<FileIo> {
        let write = self.end_mark.next_write_if_due(now, end)?;
        let (file, offset, buffer) = (self.file.clone(), write.offset, aligned_copy(&write));
        Some(FileIo { tag: END_MARK_IO_TAG, is_write: true, file, offset, buffer, length: BLOCK })
    }

    /// Handles the result of an end mark write. A write that failed on a full disk is retried.
    pub(super) fn handle_write_result(&mut self, result: io::Result<usize>) {
        match result {
            Ok(BLOCK) => self.end_mark.write_completed(),
            Err(error) if !is_disk_full(&error) => die("writing the log's end mark", &error),
            _ => self.end_mark.write_failed(),
        }
    }

    /// Records batch `end` as the log's end, and blocks until that is durable.
    pub(super) fn close(mut self, end: BatchNumber) {
        if let Some(write) = self.end_mark.next_write(end) {
            let written = write_blocks(&self.file, &aligned_copy(&write)[..BLOCK], write.offset);
            self.handle_write_result(written.map(|()| BLOCK));
        }
    }
}

/// Reads the end mark of the log in `directory`. A missing file yields an empty mark.
///
/// # Errors
/// If the file exists but cannot be read.
pub fn read_end_mark(directory: &Path, log: LogConfig) -> io::Result<EndMark> {
    let mut bytes = Vec::new();
    match File::open(directory.join(EndMark::FILE_NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        file => _ = file?.take(EndMark::FILE_BYTES).read_to_end(&mut bytes)?,
    }
    Ok(EndMark::read(log, &bytes))
}

fn aligned_copy(write: &EndMarkWrite) -> AlignedBuffer {
    let mut memory = AlignedBuffer::default();
    memory.ensure_len(BLOCK);
    memory[..BLOCK].copy_from_slice(&write.bytes);
    memory
}

//! The segment file that the log is writing.

use std::io;
use std::path::{Path, PathBuf};

use glommio::io::{BufferedFile, DmaFile, OpenOptions};
use rustix::fs::{OFlags, fcntl_getfl};
use sunstar_wal::SegmentId;

use super::directory::failed;
use crate::parts::StorageError;

/// An open segment, whose writes are durable when they complete.
pub(super) struct Segment {
    pub id: SegmentId,
    path: PathBuf,
    file: Handle,
}

enum Handle {
    Direct(DmaFile),
    Buffered(BufferedFile),
}

impl Segment {
    /// Opens the file for direct I/O, if that is wanted and its file system has it.
    pub(super) async fn open(
        id: SegmentId,
        path: PathBuf,
        wants_direct: bool,
    ) -> Result<Self, StorageError> {
        let file = open(&path, wants_direct).await.map_err(failed("open", &path))?;
        Ok(Self { id, path, file })
    }

    pub(super) fn is_direct(&self) -> bool {
        // On tmpfs, glommio leaves the flag out by itself.
        let has_flag = |file| fcntl_getfl(file).is_ok_and(|flags| flags.contains(OFlags::DIRECT));
        matches!(&self.file, Handle::Direct(file) if has_flag(file))
    }

    pub(super) async fn write(&self, bytes: Vec<u8>, offset: u64) -> Result<(), StorageError> {
        let length = bytes.len();
        let written = match &self.file {
            Handle::Direct(file) => {
                let mut buffer = file.alloc_dma_buffer(length);
                buffer.as_bytes_mut().copy_from_slice(&bytes);
                file.write_at(buffer, offset).await
            }
            Handle::Buffered(file) => file.write_at(bytes, offset).await,
        };
        let error = match written {
            Ok(count) if count == length => return Ok(()),
            Ok(count) => io::Error::other(format!("the disk took {count} of {length} bytes")),
            Err(error) => error.into(),
        };
        Err(failed("write", &self.path)(error))
    }

    /// Dropping would close the file only at the executor's next turn, which may never come.
    pub(super) async fn close(self) {
        // Every write was durable, so an error loses nothing.
        _ = match self.file {
            Handle::Direct(file) => file.close().await,
            Handle::Buffered(file) => file.close().await,
        };
    }
}

async fn open(path: &Path, wants_direct: bool) -> io::Result<Handle> {
    let mut options = OpenOptions::new();
    options.write(true).custom_flags(libc::O_DSYNC);
    if wants_direct {
        match options.dma_open(path).await.map_err(io::Error::from) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
            opened => return opened.map(Handle::Direct),
        }
    }
    Ok(Handle::Buffered(options.buffered_open(path).await?))
}

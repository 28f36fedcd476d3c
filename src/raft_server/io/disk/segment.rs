//! The segment file that the log is writing.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use glommio::io::{BufferedFile, DmaFile, OpenOptions};
use rustix::fs::{OFlags, fcntl_getfl};
use sunstar_wal::{BLOCK, SegmentId};

use super::directory::{Directory, io_error};
use super::worker::WorkerThread;
use crate::io::clock::record_io_poll;
use crate::io::runtime::is_on_epoll;
use crate::parts::StorageError;

/// An open segment, whose writes are durable when they complete.
pub(super) struct Segment {
    pub id: SegmentId,
    path: PathBuf,
    file: SegmentFile,
}

enum SegmentFile {
    Direct(DmaFile),
    Buffered(BufferedFile),
    /// The file and the worker thread that writes it on the `epoll` backend. The thread holds the file only per write.
    OnWorkerThread(Arc<File>, WorkerThread<()>),
}

impl Segment {
    /// Opens the segment file, with direct I/O if it is requested and the file system supports it.
    pub(super) async fn open(
        id: SegmentId,
        path: PathBuf,
        wants_direct: bool,
    ) -> Result<Self, StorageError> {
        let opened = if is_on_epoll() {
            let (worker, path) = (WorkerThread::start_beside_host("raft-log", ())?, path.clone());
            let opened = worker.run(move |()| open_blocking(&path, wants_direct)).await;
            opened.map(|file| SegmentFile::OnWorkerThread(file.into(), worker))
        } else {
            open_segment_file(&path, wants_direct).await
        };
        let file = opened.map_err(io_error("open", &path))?;
        Ok(Self { id, path, file })
    }

    pub(super) fn is_direct(&self) -> bool {
        // Check the actual flag, because glommio silently omits `O_DIRECT` on tmpfs.
        let has_flag = |file: BorrowedFd<'_>| {
            fcntl_getfl(file).is_ok_and(|flags| flags.contains(OFlags::DIRECT))
        };
        match &self.file {
            SegmentFile::Direct(file) => has_flag(file.as_fd()),
            SegmentFile::Buffered(_) => false,
            SegmentFile::OnWorkerThread(file, _) => has_flag(file.as_fd()),
        }
    }

    pub(super) async fn write(
        &self,
        directory: &Arc<Directory>,
        bytes: Vec<u8>,
        offset: u64,
    ) -> Result<(), StorageError> {
        let length = bytes.len();
        let written = match &self.file {
            SegmentFile::Direct(file) => {
                let mut buffer = file.alloc_dma_buffer(length);
                buffer.as_bytes_mut().copy_from_slice(&bytes);
                file.write_at(buffer, offset).await.map_err(io::Error::from)
            }
            SegmentFile::Buffered(file) => {
                file.write_at(bytes, offset).await.map_err(io::Error::from)
            }
            SegmentFile::OnWorkerThread(file, worker) => {
                let (file, locked) = (Arc::clone(file), Arc::clone(directory));
                // Move the directory lock into the job, so that it is held during the write even if the executor ends.
                let write = move |(): &mut ()| {
                    let _locked = locked;
                    write_aligned(&file, &bytes, offset)
                };
                worker.run(write).await
            }
        };
        if !matches!(self.file, SegmentFile::OnWorkerThread(..)) {
            record_io_poll();
        }
        let error = match written {
            Ok(count) if count == length => return Ok(()),
            Ok(count) => io::Error::other(format!("the disk took {count} of {length} bytes")),
            Err(error) => error,
        };
        Err(io_error("write", &self.path)(error))
    }

    /// Closes the file now. Dropping would defer that to the executor's next iteration, which may never happen.
    pub(super) async fn close(self) {
        // Ignore an error on close, because every write is already durable.
        _ = match self.file {
            SegmentFile::Direct(file) => file.close().await,
            SegmentFile::Buffered(file) => file.close().await,
            SegmentFile::OnWorkerThread(..) => Ok(()),
        };
    }
}

async fn open_segment_file(path: &Path, wants_direct: bool) -> io::Result<SegmentFile> {
    let mut options = OpenOptions::new();
    options.write(true).custom_flags(libc::O_DSYNC);
    if wants_direct {
        match options.dma_open(path).await.map_err(io::Error::from) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {}
            opened => return opened.map(SegmentFile::Direct),
        }
    }
    Ok(SegmentFile::Buffered(options.buffered_open(path).await?))
}

fn open_blocking(path: &Path, wants_direct: bool) -> io::Result<File> {
    let open = |flags| File::options().write(true).custom_flags(libc::O_DSYNC | flags).open(path);
    match open(if wants_direct { libc::O_DIRECT } else { 0 }) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => open(0),
        opened => opened,
    }
}

fn write_aligned(file: &File, bytes: &[u8], offset: u64) -> io::Result<usize> {
    let mut memory = Vec::<u8>::with_capacity(bytes.len() + BLOCK);
    let start = memory.as_ptr().align_offset(BLOCK);
    memory.resize(start, 0);
    memory.extend_from_slice(bytes);
    file.write_at(&memory[start..], offset)
}

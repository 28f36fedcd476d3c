//! Reads and writes a core's log through glommio.
//!
//! A `DmaFile` cannot adopt a descriptor. So each file is opened again through `/proc`, which gives the same inode, and
//! with the same flags, among them `O_DSYNC`. Completed writes are therefore as durable as on the other backends.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::{Arc, Weak};

use glommio::GlommioError;
use glommio::io::{BufferedFile, DmaFile, OpenOptions};
use glommio::sync::OnceCell;
use rustix::fs::{OFlags, fcntl_getfl};

use super::operations::{Completion, FileIo};

pub(super) struct DmaFiles {
    /// `/proc/PID/fd`. Some kernels do not resolve `/proc/self` for `io_uring`.
    descriptors: PathBuf,
    /// The few files that the core has open and has used.
    twins: Vec<Rc<Twin>>,
}

/// glommio's counterpart of a file. The first transfer opens it.
struct Twin {
    original: Weak<File>,
    path: PathBuf,
    opened: OnceCell<OpenFile>,
}

enum OpenFile {
    Direct(DmaFile),
    /// On a file system without direct I/O.
    Buffered(BufferedFile),
}

impl DmaFiles {
    pub(super) fn new() -> io::Result<Self> {
        let explain = |error| {
            io::Error::other(format!(
                "glommio must read /proc and /sys ({error}): mount them, and allow that"
            ))
        };
        check_disks_are_visible(Path::new("/sys/dev/block")).map_err(explain)?;
        let descriptors = std::fs::canonicalize("/proc/self/fd").map_err(explain)?;
        Ok(Self { descriptors, twins: Vec::new() })
    }

    /// Performs one read or write. A short or failed write is not retried; the log handles it.
    pub(super) fn transfer(&mut self, mut io: FileIo) -> impl Future<Output = Completion> + use<> {
        let twin = self.twin_of(&io.file);
        async move {
            let result = match twin.opened.get_or_try_init(|| open(&io.file, &twin.path)).await {
                Ok(file) if io.is_write => file.write(&io.buffer[..io.length], io.offset).await,
                Ok(file) => file.read(&mut io.buffer[..io.length], io.offset).await,
                Err(error) => Err(error),
            };
            Completion::FileIoDone(io, result.map_err(os_error))
        }
    }

    /// Closes the twins of the files that the core has closed.
    pub(super) fn close_unused(&mut self) {
        self.twins.retain(|twin| twin.original.strong_count() > 0);
    }

    pub(super) fn close_all(&mut self) {
        self.twins.clear();
    }

    fn twin_of(&mut self, file: &Arc<File>) -> Rc<Twin> {
        // The weak pointer keeps another file from getting the same address.
        let known = self.twins.iter().find(|twin| twin.original.as_ptr() == Arc::as_ptr(file));
        known.cloned().unwrap_or_else(|| {
            let path = self.descriptors.join(file.as_raw_fd().to_string());
            let twin = Twin { original: Arc::downgrade(file), path, opened: OnceCell::new() };
            self.twins.push_mut(Rc::new(twin)).clone()
        })
    }
}

/// glommio follows the disk's link at the first write. It accepts a missing one, but panics at any other error.
fn check_disks_are_visible(links: &Path) -> io::Result<()> {
    if links.try_exists()? {
        for link in links.read_dir()? {
            link?.path().try_exists()?;
        }
    }
    Ok(())
}

async fn open(original: &File, path: &Path) -> glommio::Result<OpenFile, ()> {
    let flags = fcntl_getfl(original).map_err(io::Error::from)?;
    let (mut options, access) = (OpenOptions::new(), flags & OFlags::RWMODE);
    options.read(access != OFlags::WRONLY).write(access != OFlags::RDONLY);
    options.custom_flags(flags.bits().cast_signed());
    if flags.contains(OFlags::DIRECT) {
        options.dma_open(path).await.map(OpenFile::Direct)
    } else {
        options.buffered_open(path).await.map(OpenFile::Buffered)
    }
}

impl OpenFile {
    async fn write(&self, bytes: &[u8], offset: u64) -> glommio::Result<usize, ()> {
        match self {
            Self::Direct(file) => {
                let mut buffer = file.alloc_dma_buffer(bytes.len());
                buffer.as_bytes_mut().copy_from_slice(bytes);
                file.write_at(buffer, offset).await
            }
            Self::Buffered(file) => file.write_at(bytes.to_vec(), offset).await,
        }
    }

    async fn read(&self, into: &mut [u8], offset: u64) -> glommio::Result<usize, ()> {
        let bytes = match self {
            Self::Direct(file) => file.read_at_aligned(offset, into.len()).await?,
            Self::Buffered(file) => file.read_at(offset, into.len()).await?,
        };
        into[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }
}

/// Keeps the system's error number, which glommio's own conversion drops. Callers tell a full disk by it.
pub(super) fn os_error(error: GlommioError<()>) -> io::Error {
    error.raw_os_error().map_or_else(|| error.into(), io::Error::from_raw_os_error)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn a_disk_may_be_missing_but_not_out_of_reach() {
        let links = tempfile::tempdir().unwrap();
        check_disks_are_visible(&links.path().join("missing")).unwrap();
        symlink("missing", links.path().join("8:0")).unwrap();
        check_disks_are_visible(links.path()).unwrap();
        // A loop fails for root too, as a forbidden directory would not.
        symlink("8:1", links.path().join("8:1")).unwrap();
        check_disks_are_visible(links.path()).unwrap_err();
    }
}

//! File-backed block devices that tests can fill, record and make fail.
//!
//! ```text
//!  a node's data directory
//!       │  ext4                     filesystem::Mounted
//!       ▼
//!  /dev/loopN                       loop_device::LoopDevice
//!       │  (for a full disk the image lies right here)
//!       ▼
//!  a file that is a block device    export::Export: qemu-storage-daemon, FUSE
//!       │  blkdebug: fails requests on command
//!       │  blklogwrites: notes every write and flush in order
//!       ▼
//!  the image, a sparse file
//! ```
//!
//! This tests the server's real direct I/O through `io_uring`. The kernel, the file system and the flushes
//! are real, and only the lowest layer is simulated.
//!
//! Everything here needs root, and is cleaned up on drop, in reverse order of declaration: nodes before
//! mounts, mounts before devices, devices before exports.

pub mod export;
pub mod filesystem;
pub mod loop_device;
pub mod network;
pub mod programs;
mod qmp;

use std::io;
use std::path::{Path, PathBuf};

pub use programs::{require, require_root};

/// The result of an operation on a disk.
pub type Result<T, E = DiskError> = std::result::Result<T, E>;

/// Why a disk could not be made.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// A program is not installed.
    #[error("`{program}` is missing: install the package {package} (Debian's name)")]
    Missing {
        /// The program's name.
        program: &'static str,
        /// The Debian package that provides the program.
        package: &'static str,
    },
    /// Mounts and loop devices are for root.
    #[error("loop devices and mounts need root: run this as root")]
    NotRoot,
    /// An external program failed.
    #[error("`{command}` failed ({status}): {said}")]
    Command {
        /// The program and its arguments.
        command: String,
        /// The program's exit status.
        status: std::process::ExitStatus,
        /// The program's output.
        said: String,
    },
    /// A system call failed.
    #[error("cannot {action} `{}`: {source}", path.display())]
    Io {
        /// The attempted action.
        action: &'static str,
        /// The affected path.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The storage daemon does not do what it should.
    #[error("qemu-storage-daemon: {0}")]
    Daemon(String),
}

/// Creates the image of a disk: `bytes` long, taking room only where it is written.
///
/// # Errors
/// If the file system refuses.
pub fn create_image(path: &Path, bytes: u64) -> Result<()> {
    std::fs::File::create(path)
        .and_then(|file| file.set_len(bytes))
        .map_err(at("create the image", path))
}

/// Returns a function that adds the attempted action and its path to an I/O error.
pub fn at(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DiskError {
    let path = path.to_path_buf();
    move |source| DiskError::Io { action, path, source }
}

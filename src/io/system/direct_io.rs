//! Direct I/O and preallocation, where the file system supports them. Both are only optimizations: durability comes
//! from `O_DSYNC` and flushes.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;

/// Opens a file with `flags`, plus `O_DIRECT` if supported. The file is created even if `O_DIRECT` is rejected, so
/// `options` must not use `create_new`.
pub(crate) fn open(options: &mut OpenOptions, flags: i32, path: &Path) -> io::Result<File> {
    match options.custom_flags(flags | libc::O_DIRECT).open(path) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
            options.custom_flags(flags).open(path)
        }
        opened => opened,
    }
}

/// Allocates a file's first `length` bytes. Returns `false` if its file system allocates blocks only when they are written.
pub(crate) fn try_fallocate(file: &File, length: u64) -> io::Result<bool> {
    match fallocate(file, FallocateFlags::empty(), 0, length) {
        Ok(()) => Ok(true),
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

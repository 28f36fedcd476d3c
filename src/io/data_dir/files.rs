//! Helpers that create directories and replace small files durably.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

use super::error::{DataDirError, io_error};

/// Reads the file at `path` with `read`. Returns `None` if the file does not exist.
pub(super) fn read_if_exists<'a, T>(
    path: &'a Path,
    read: fn(&'a Path) -> io::Result<T>,
) -> Result<Option<T>, DataDirError> {
    match read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some).map_err(io_error("read", path)),
    }
}

/// Creates the directory `path` and its missing parents, each durably.
pub(crate) fn create_directory(path: &Path) -> Result<(), DataDirError> {
    if path.is_dir() {
        return Ok(());
    }
    let parent = match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => Path::new("/"),
    };
    create_directory(parent)?;
    match fs::DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(io_error("create the directory", path)(error));
        }
        Err(_) => {}
        Ok(()) => {
            if let Ok(directory) = File::open(path) {
                disable_copy_on_write(&directory);
            }
        }
    }
    sync_directory(parent)
}

/// Disables copy-on-write (btrfs) for an empty file, or for a directory's future files, so that overwriting allocated
/// log blocks never needs free space. This also disables the file system's checksums, but a node's data has its own.
/// Other file systems ignore the request.
pub(crate) fn disable_copy_on_write(file: &File) {
    if let Ok(flags) = ioctl_getflags(file) {
        let _ = ioctl_setflags(file, flags | IFlags::NOCOW);
    }
}

/// Makes the entries of a directory durable.
pub(crate) fn sync_directory(path: &Path) -> Result<(), DataDirError> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(io_error("sync", path))
}

/// Replaces the file `name` in `directory` atomically and durably.
pub(crate) fn replace_file(directory: &Path, name: &str, bytes: &[u8]) -> Result<(), DataDirError> {
    replace_without_dir_sync(directory, name, bytes)?;
    sync_directory(directory)
}

/// Replaces the file `name` atomically without syncing the directory, so a crash may restore the old one. On error, the
/// old file is unchanged and the temporary file is removed.
pub(crate) fn replace_without_dir_sync(
    directory: &Path,
    name: &str,
    bytes: &[u8],
) -> Result<(), DataDirError> {
    let temporary = directory.join(format!("{name}.tmp"));
    let write = || -> io::Result<()> {
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()
    };
    let path = directory.join(name);
    let put = write()
        .map_err(io_error("write", &temporary))
        .and_then(|()| fs::rename(&temporary, &path).map_err(io_error("rename to", &path)));
    if put.is_err() {
        // A temporary file that cannot be removed is overwritten the next time.
        let _ = fs::remove_file(&temporary);
    }
    put
}

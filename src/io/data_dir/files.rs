//! Durable directories and small files.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};

use super::error::{DataDirError, at};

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
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            return Err(at("create the directory", path)(error));
        }
        Err(_) => {}
        Ok(()) => {
            if let Ok(directory) = File::open(path) {
                overwrite_in_place(&directory);
            }
        }
    }
    sync_directory(parent)
}

/// Turns off copy-on-write (btrfs) for an empty file, or for all that a directory will hold: a log
/// that has its blocks must never lack room to overwrite them. That also ends the file system's
/// checksums, but all that a node keeps has its own. Other file systems ignore the request.
pub(crate) fn overwrite_in_place(file: &File) {
    if let Ok(flags) = ioctl_getflags(file) {
        let _ = ioctl_setflags(file, flags | IFlags::NOCOW);
    }
}

/// Makes the entries of a directory durable.
pub(crate) fn sync_directory(path: &Path) -> Result<(), DataDirError> {
    File::open(path).and_then(|directory| directory.sync_all()).map_err(at("sync", path))
}

/// Replaces the file `name` in `directory` whole: after a crash it is the old one or the new one.
pub(crate) fn replace_file(directory: &Path, name: &str, bytes: &[u8]) -> Result<(), DataDirError> {
    put_file(directory, name, bytes)?;
    sync_directory(directory)
}

/// Replaces the file `name` whole, but does not sync the directory, so a crash may bring the old
/// one back. On error the old file is in its place, and the unfinished new one takes no room.
pub(crate) fn put_file(directory: &Path, name: &str, bytes: &[u8]) -> Result<(), DataDirError> {
    let temporary = directory.join(format!("{name}.tmp"));
    let write = || -> io::Result<()> {
        let mut file = File::create(&temporary)?;
        file.write_all(bytes)?;
        file.sync_all()
    };
    let path = directory.join(name);
    let put = write()
        .map_err(at("write", &temporary))
        .and_then(|()| fs::rename(&temporary, &path).map_err(at("rename to", &path)));
    if put.is_err() {
        // A temporary file that cannot be removed is overwritten the next time.
        let _ = fs::remove_file(&temporary);
    }
    put
}

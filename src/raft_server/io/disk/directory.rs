//! The storage's directory: its lock, the names in it, and durable changes of them. Every call here blocks.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use rustix::fs::{FlockOperation, IFlags, flock, ioctl_getflags, ioctl_setflags};
use rustix::io::Errno;
use sunstar_base::GroupId;
use sunstar_wal::{EndMark, SegmentId};

use crate::parts::StorageError;

pub(super) const MARKER_FILE_NAME: &str = "raft-host";
/// A file that only holds space. Freeing the log takes a new snapshot file or marker, even on a disk with no free byte.
const RESERVE_FILE_NAME: &str = "reserve";
const RESERVE_BYTES: usize = 256 << 10;
const TEMP_SUFFIX: &str = ".tmp";
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(10);

/// A locked directory. Each job that changes a file holds it in an `Arc`, so that the lock outlasts the job.
pub(super) struct Directory {
    path: PathBuf,
    lock_handle: File,
}

/// The files in a storage directory, ignoring `lost+found`.
#[derive(Default)]
pub(super) struct DirectoryListing {
    pub has_marker_file: bool,
    pub has_snapshots: bool,
    pub has_end_mark: bool,
    /// The segment files, sorted by id.
    pub segments: Vec<SegmentId>,
    /// Files that an earlier process did not finish.
    pub temp_files: Vec<PathBuf>,
    /// The sorted names of files that do not belong to the storage.
    pub foreign_files: Vec<String>,
}

impl Directory {
    /// Creates the directory if it is missing, and locks it. No lock file is used, so a failure leaves no trace.
    pub(super) fn lock(path: &Path, timeout: Duration) -> Result<Self, StorageError> {
        let path = std::path::absolute(path).map_err(io_error("find the directory", path))?;
        create_dir_durably(&path)?;
        if !path.is_dir() {
            let detail = "it is not a directory. Name a directory for this host";
            return Err(unusable_error(&path, detail));
        }
        let lock_handle = File::open(&path).map_err(io_error("open", &path))?;
        let mut waited = Duration::ZERO;
        loop {
            match flock(&lock_handle, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => return Ok(Self { path, lock_handle }),
                Err(Errno::WOULDBLOCK) if waited < timeout => waited += LOCK_RETRY_DELAY,
                Err(Errno::WOULDBLOCK) => {
                    let detail =
                        "another host is using it. Stop that host, or give each its own directory";
                    return Err(unusable_error(&path, detail));
                }
                Err(error) => return Err(io_error("lock", &path)(error.into())),
            }
            #[expect(clippy::disallowed_methods, reason = "flock has no timeout")]
            std::thread::sleep(LOCK_RETRY_DELAY);
        }
    }

    /// Upgrades a weak reference to the directory. Fails if the storage has been closed or dropped.
    pub(super) fn upgrade_weak(directory: &Weak<Self>) -> Result<Arc<Self>, StorageError> {
        directory.upgrade().ok_or_else(closed_error)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn marker_path(&self) -> PathBuf {
        self.path.join(MARKER_FILE_NAME)
    }

    pub(super) fn end_mark_path(&self) -> PathBuf {
        self.path.join(EndMark::FILE_NAME)
    }

    pub(super) fn segment_path(&self, segment: SegmentId) -> PathBuf {
        self.path.join(format!("{segment}.log"))
    }

    pub(super) fn snapshot_path(&self, group: GroupId) -> PathBuf {
        self.path.join(format!("snapshot-{}.snap", group.0))
    }

    /// Returns the path of a snapshot being written. `serial` avoids a clash with an abandoned writer's file.
    pub(super) fn temp_snapshot_path(&self, group: GroupId, serial: u64) -> PathBuf {
        temp_path(&self.path.join(format!("snapshot-{}-{serial}.snap", group.0)))
    }

    pub(super) fn list_files(&self) -> Result<DirectoryListing, StorageError> {
        let mut listing = DirectoryListing::default();
        for entry in fs::read_dir(&self.path).map_err(io_error("list", &self.path))? {
            let entry = entry.map_err(io_error("list", &self.path))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_data = |name| is_snapshot_name(name) || parse_segment_name(name).is_some();
            let is_ours = |name| name == MARKER_FILE_NAME || is_data(name);
            if name.strip_suffix(TEMP_SUFFIX).is_some_and(is_ours) {
                listing.temp_files.push(entry.path());
            } else if let Some(segment) = parse_segment_name(&name) {
                listing.segments.push(segment);
            } else if is_snapshot_name(&name) {
                listing.has_snapshots = true;
            } else if name == MARKER_FILE_NAME {
                listing.has_marker_file = true;
            } else if name == EndMark::FILE_NAME {
                listing.has_end_mark = true;
            } else if name != "lost+found" && name != RESERVE_FILE_NAME {
                listing.foreign_files.push(name);
            }
        }
        listing.segments.sort_unstable();
        listing.foreign_files.sort_unstable();
        Ok(listing)
    }

    /// Prepares an empty directory for its first file, as far as the file system and permissions allow.
    pub(super) fn prepare_for_first_file(&self) {
        // Disable copy-on-write. Otherwise btrfs would need free space for every overwrite of the log.
        if let Ok(flags) = ioctl_getflags(&self.lock_handle) {
            _ = ioctl_setflags(&self.lock_handle, flags | IFlags::NOCOW);
        }
        // Sync the ancestors, because the directory's creator may not have done so.
        for ancestor in self.path.ancestors().skip(1) {
            _ = sync_directory(ancestor);
        }
    }

    /// Replaces a small file durably: after a crash it is the old one or the new one.
    pub(super) fn replace_file(&self, path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
        let temporary = temp_path(path);
        let written = self.with_reserve(|| {
            create_file(&temporary)
                .and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()))
        });
        if let Err(error) = written {
            _ = fs::remove_file(&temporary);
            return Err(io_error("write", &temporary)(error));
        }
        self.rename(&temporary, path)
    }

    /// Runs `write`. If the disk is full, gives up the reserve and runs it again.
    pub(super) fn with_reserve<T>(&self, write: impl Fn() -> io::Result<T>) -> io::Result<T> {
        match write() {
            Err(error)
                if is_disk_full(&error)
                    && self.remove(&self.path.join(RESERVE_FILE_NAME)).is_ok() =>
            {
                write()
            }
            written => written,
        }
    }

    /// Takes as much of the reserve's space as the disk has.
    pub(super) fn refill_reserve(&self) {
        let path = self.path.join(RESERVE_FILE_NAME);
        if !fs::metadata(&path).is_ok_and(|it| it.len() >= RESERVE_BYTES as u64) {
            _ = fs::write(path, vec![0; RESERVE_BYTES]);
        }
    }

    /// Renames an already synced file, and syncs the directory.
    pub(super) fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        fs::rename(from, to).map_err(io_error("rename", from))?;
        self.sync()
    }

    /// Removes a file durably, if it exists.
    pub(super) fn remove(&self, path: &Path) -> Result<(), StorageError> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(io_error("remove", path)(error))
            }
            _ => self.sync(),
        }
    }

    pub(super) fn sync(&self) -> Result<(), StorageError> {
        self.lock_handle.sync_all().map_err(io_error("sync", &self.path))
    }
}

impl Drop for Directory {
    /// Unlocks explicitly rather than by closing, because a forked child shares the lock until it calls `exec`.
    fn drop(&mut self) {
        _ = flock(&self.lock_handle, FlockOperation::Unlock);
    }
}

pub(super) fn temp_path(path: &Path) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(TEMP_SUFFIX);
    path.into()
}

/// Returns a closure that adds the failed action and the file's path to an I/O error.
pub(super) fn io_error(action: &str, path: &Path) -> impl FnOnce(io::Error) -> StorageError {
    move |error| StorageError::io(format!("{action} {}", path.display()), error)
}

pub(super) fn damaged_error(path: &Path, detail: impl Into<String>) -> StorageError {
    StorageError::damaged(path.display().to_string(), detail)
}

pub(super) fn unusable_error(path: &Path, detail: impl Into<String>) -> StorageError {
    StorageError::Unusable { what: path.display().to_string(), detail: detail.into() }
}

pub(super) fn closed_error() -> StorageError {
    StorageError::io("use the storage", io::Error::other("it is closed"))
}

pub(super) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

pub(super) fn is_out_of_space(error: &StorageError) -> bool {
    matches!(error, StorageError::Io { source, .. } if is_disk_full(source))
}

/// Creates or empties a file that only this user can read. The umask belongs to the embedding program.
pub(super) fn create_file(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(path)
}

pub(super) fn create_dir_durably(path: &Path) -> Result<(), StorageError> {
    let Some(parent) = path.parent().filter(|_| !path.exists()) else { return Ok(()) };
    create_dir_durably(parent)?;
    match fs::DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(io_error("create the directory", path)(error))
        }
        _ => sync_directory(parent),
    }
}

pub(super) fn sync_directory(directory: &Path) -> Result<(), StorageError> {
    File::open(directory).and_then(|it| it.sync_all()).map_err(io_error("sync", directory))
}

fn parse_segment_name(name: &str) -> Option<SegmentId> {
    let digits = name.strip_prefix("segment-")?.strip_suffix(".log")?;
    let number = digits.parse().ok().filter(|&number| number < u32::MAX)?;
    (digits == u32::to_string(&number)).then_some(SegmentId(number))
}

fn is_snapshot_name(name: &str) -> bool {
    let numbers = name.strip_prefix("snapshot-").and_then(|rest| rest.strip_suffix(".snap"));
    numbers.is_some_and(|it| it.split('-').all(|number| number.parse::<u64>().is_ok()))
}

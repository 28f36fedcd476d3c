//! The storage's directory: its lock, the names in it, and durable changes of them. Every call here blocks.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use rustix::fs::{FlockOperation, IFlags, flock, ioctl_getflags, ioctl_setflags};
use rustix::io::Errno;
use sunstar_base::GroupId;
use sunstar_wal::{EndMark, SegmentId};

use crate::parts::StorageError;

pub(super) const MARKER: &str = "raft-host";
const TEMPORARY: &str = ".tmp";
const LOCK_RETRY: Duration = Duration::from_millis(10);

/// A locked directory. Each job that changes a file holds it in an `Arc`, so that the lock outlasts the job.
pub(super) struct Directory {
    path: PathBuf,
    handle: File,
}

/// What a directory holds, but for `lost+found`.
#[derive(Default)]
pub(super) struct Listing {
    pub has_marker: bool,
    pub has_snapshots: bool,
    pub has_end_mark: bool,
    /// Ascending.
    pub segments: Vec<SegmentId>,
    /// Files that an earlier process did not finish.
    pub temporaries: Vec<PathBuf>,
    /// Names that the storage never gives, in ascending order.
    pub foreign: Vec<String>,
}

impl Directory {
    /// Creates the directory if it is missing, and locks it. The lock needs no file, so a refusal changes nothing.
    pub(super) fn lock(path: &Path, timeout: Duration) -> Result<Self, StorageError> {
        let path = std::path::absolute(path).map_err(failed("find the directory", path))?;
        create_durably(&path)?;
        if !path.is_dir() {
            return Err(unusable(&path, "it is not a directory. Name a directory for this host"));
        }
        let handle = File::open(&path).map_err(failed("open", &path))?;
        let mut waited = Duration::ZERO;
        loop {
            match flock(&handle, FlockOperation::NonBlockingLockExclusive) {
                Ok(()) => return Ok(Self { path, handle }),
                Err(Errno::WOULDBLOCK) if waited < timeout => waited += LOCK_RETRY,
                Err(Errno::WOULDBLOCK) => {
                    let detail =
                        "another host is using it. Stop that host, or give each its own directory";
                    return Err(unusable(&path, detail));
                }
                Err(error) => return Err(failed("lock", &path)(error.into())),
            }
            #[expect(clippy::disallowed_methods, reason = "flock has no timeout")]
            std::thread::sleep(LOCK_RETRY);
        }
    }

    /// The directory, unless its storage has been closed or dropped.
    pub(super) fn hold(directory: &Weak<Self>) -> Result<Arc<Self>, StorageError> {
        directory.upgrade().ok_or_else(closed)
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn marker(&self) -> PathBuf {
        self.path.join(MARKER)
    }

    pub(super) fn end_mark(&self) -> PathBuf {
        self.path.join(EndMark::FILE)
    }

    pub(super) fn segment(&self, segment: SegmentId) -> PathBuf {
        self.path.join(format!("{segment}.log"))
    }

    pub(super) fn snapshot(&self, group: GroupId) -> PathBuf {
        self.path.join(format!("snapshot-{}.snap", group.0))
    }

    /// The file of a snapshot that is being written. `serial` keeps it apart from that of a writer that was given up.
    pub(super) fn unfinished_snapshot(&self, group: GroupId, serial: u64) -> PathBuf {
        temporary(&self.path.join(format!("snapshot-{}-{serial}.snap", group.0)))
    }

    pub(super) fn list(&self) -> Result<Listing, StorageError> {
        let mut listing = Listing::default();
        for entry in fs::read_dir(&self.path).map_err(failed("list", &self.path))? {
            let entry = entry.map_err(failed("list", &self.path))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_ours = |name| name == MARKER || is_snapshot(name) || segment_of(name).is_some();
            if name.strip_suffix(TEMPORARY).is_some_and(is_ours) {
                listing.temporaries.push(entry.path());
            } else if let Some(segment) = segment_of(&name) {
                listing.segments.push(segment);
            } else if is_snapshot(&name) {
                listing.has_snapshots = true;
            } else if name == MARKER {
                listing.has_marker = true;
            } else if name == EndMark::FILE {
                listing.has_end_mark = true;
            } else if name != "lost+found" {
                listing.foreign.push(name);
            }
        }
        listing.segments.sort_unstable();
        listing.foreign.sort_unstable();
        Ok(listing)
    }

    /// Prepares an empty directory for its first file, as far as the file system and our rights allow.
    pub(super) fn prepare(&self) {
        // btrfs would write elsewhere what is overwritten, and so need room for each write of the log.
        if let Ok(flags) = ioctl_getflags(&self.handle) {
            _ = ioctl_setflags(&self.handle, flags | IFlags::NOCOW);
        }
        // Whoever made the directory may not have made it durable.
        for ancestor in self.path.ancestors().skip(1) {
            _ = sync(ancestor);
        }
    }

    /// Replaces a small file durably: after a crash it is the old one or the new one.
    pub(super) fn replace(&self, path: &Path, bytes: &[u8]) -> Result<(), StorageError> {
        let temporary = temporary(path);
        let written = File::create(&temporary)
            .and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()));
        if let Err(error) = written {
            _ = fs::remove_file(&temporary);
            return Err(failed("write", &temporary)(error));
        }
        self.rename(&temporary, path)
    }

    /// Gives a durable file its name, durably.
    pub(super) fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        fs::rename(from, to).map_err(failed("rename", from))?;
        self.sync()
    }

    /// Removes a file durably, if it exists.
    pub(super) fn remove(&self, path: &Path) -> Result<(), StorageError> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(failed("remove", path)(error))
            }
            _ => self.sync(),
        }
    }

    pub(super) fn sync(&self) -> Result<(), StorageError> {
        self.handle.sync_all().map_err(failed("sync", &self.path))
    }
}

impl Drop for Directory {
    /// Closing would not do: a child process shares the lock until it has called `exec`.
    fn drop(&mut self) {
        _ = flock(&self.handle, FlockOperation::Unlock);
    }
}

/// The name under which the file at `path` is written.
pub(super) fn temporary(path: &Path) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(TEMPORARY);
    path.into()
}

/// Adds the action and its file to a system's error.
pub(super) fn failed(action: &str, path: &Path) -> impl FnOnce(io::Error) -> StorageError {
    move |error| StorageError::io(format!("{action} {}", path.display()), error)
}

pub(super) fn damaged(path: &Path, detail: impl Into<String>) -> StorageError {
    StorageError::damaged(path.display().to_string(), detail)
}

pub(super) fn unusable(path: &Path, detail: impl Into<String>) -> StorageError {
    StorageError::Unusable { what: path.display().to_string(), detail: detail.into() }
}

pub(super) fn closed() -> StorageError {
    StorageError::io("use the storage", io::Error::other("it is closed"))
}

pub(super) fn is_disk_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Whether the cause of a failure is a full disk.
pub(super) fn lacks_room(error: &StorageError) -> bool {
    matches!(error, StorageError::Io { source, .. } if is_disk_full(source))
}

fn create_durably(path: &Path) -> Result<(), StorageError> {
    let Some(parent) = path.parent().filter(|_| !path.exists()) else { return Ok(()) };
    create_durably(parent)?;
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => {
            Err(failed("create the directory", path)(error))
        }
        _ => sync(parent),
    }
}

fn sync(directory: &Path) -> Result<(), StorageError> {
    File::open(directory).and_then(|it| it.sync_all()).map_err(failed("sync", directory))
}

fn segment_of(name: &str) -> Option<SegmentId> {
    let digits = name.strip_prefix("segment-")?.strip_suffix(".log")?;
    let number = digits.parse().ok().filter(|&number| number < u32::MAX)?;
    (digits == u32::to_string(&number)).then_some(SegmentId(number))
}

fn is_snapshot(name: &str) -> bool {
    let numbers = name.strip_prefix("snapshot-").and_then(|rest| rest.strip_suffix(".snap"));
    numbers.is_some_and(|it| it.split('-').all(|number| number.parse::<u64>().is_ok()))
}

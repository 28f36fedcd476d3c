//! Probes whether the data directory's file system supports the log's writes.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

use rustix::io::{Errno, ReadWriteFlags, preadv2};
use sunstar_wal::BLOCK;

use super::preflight::PreflightError;
use crate::data_dir::{DataDirError, disable_copy_on_write};
use crate::system::{AlignedBuffer, direct_io, is_disk_full};

/// Whether log writes use direct I/O or the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteMode {
    Direct,
    /// The file system ignores or refuses `O_DIRECT`.
    PageCache,
    /// The disk is too full to probe for direct I/O.
    Unknown,
}

impl WriteMode {
    /// Returns how many log writes may be in flight. `saturating` gives the limit for direct I/O.
    pub(super) fn write_depth(self, saturating: impl FnOnce() -> usize) -> usize {
        match self {
            Self::Direct => saturating(),
            // Allow only one write in flight, because the page cache reports an error once per open file. A concurrent
            // write could consume the error, and the failed write would be acknowledged.
            Self::PageCache | Self::Unknown => 1,
        }
    }
}

/// The advice shown to operators for [`WriteMode::PageCache`].
pub(super) const PAGE_CACHE_ADVICE: &str = "The log is synced through the page cache, which is slower, and durable only \
    if a disk lies below this file system: prefer XFS, or ext4 without data=journal";

/// Checks that `directory` is not on an in-memory file system, and accepts a durable write.
pub(super) fn check_disk(directory: &Path) -> Result<WriteMode, PreflightError> {
    let in_memory = memory_fs_name(directory).map_err(|source| DataDirError::Io {
        action: "look at the file system of",
        path: directory.to_owned(),
        source,
    })?;
    if let Some(file_system) = in_memory {
        return Err(PreflightError::NotADisk { path: directory.to_owned(), file_system });
    }
    let path = directory.join("direct-io-check.tmp");
    let checked = probe_write_mode(&path);
    // A file that is left behind is replaced by the next check.
    let _ = fs::remove_file(&path);
    match checked {
        Ok(found) => Ok(found),
        // A node with a full disk can still restart, serve reads and vote. A new node fails later, when it writes its
        // superblock.
        Err(error) if is_disk_full(&error) => {
            tracing::warn!(directory = %directory.display(), "no room to try the disk: it is full");
            Ok(WriteMode::Unknown)
        }
        Err(source) => Err(PreflightError::NoDirectIo { path: directory.to_owned(), source }),
    }
}

/// Returns the file system's name if `directory` is on an in-memory one, where no node starts.
///
/// # Errors
/// If the file system of `directory` cannot be determined.
pub fn memory_fs_name(directory: &Path) -> io::Result<Option<&'static str>> {
    const TMPFS: u64 = 0x0102_1994;
    const RAMFS: u64 = 0x8584_58f6;
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let upper = directory.canonicalize().ok().and_then(|it| overlay_upper_dir(&mounts, &it));
    // Ignore errors, because a container cannot see the layers of its own overlay.
    let upper = upper.and_then(|it| rustix::fs::statfs(it).ok());
    let statuses = [rustix::fs::statfs(directory)?].into_iter().chain(upper);
    Ok(statuses.flat_map(|status| u64::try_from(status.f_type)).find_map(|kind| match kind {
        TMPFS => Some("tmpfs"),
        RAMFS => Some("ramfs"),
        _ => None,
    }))
}

/// Returns the upper (writable) layer if `directory` is on an overlay. See `proc_pid_mountinfo(5)`.
fn overlay_upper_dir<'a>(mounts: &'a str, directory: &Path) -> Option<&'a Path> {
    let points = mounts.lines().filter_map(|line| Some((line.split(' ').nth(4)?, line)));
    let above = points.filter(|(point, _)| directory.starts_with(point));
    let (_, innermost) = above.max_by_key(|(point, _)| point.len())?;
    let upper = innermost.split(',').find_map(|option| option.strip_prefix("upperdir="))?;
    Some(Path::new(upper)).filter(|path| path.is_absolute())
}

/// Creates an empty file whose writes are durable, like those to a log segment.
pub(super) fn create_durable_file(path: &Path) -> io::Result<File> {
    disable_copy_on_write(&File::create_new(path)?);
    direct_io::open(File::options().write(true), libc::O_DSYNC, path)
}

/// Detects whether direct I/O works. Success is confirmed by a second probe, because the first may load this program's
/// own code from disk, which `is_cached` mistakes for an uncached read of the test file.
fn probe_write_mode(path: &Path) -> io::Result<WriteMode> {
    match probe_direct_io_once(path)? {
        WriteMode::Direct => probe_direct_io_once(path),
        other => Ok(other),
    }
}

/// Allocates and writes a small file like a log segment, and checks whether the write bypassed the page cache.
fn probe_direct_io_once(path: &Path) -> io::Result<WriteMode> {
    // A crash may have left the probe file behind.
    let _ = fs::remove_file(path);
    let (mut file, mut memory) = (create_durable_file(path)?, AlignedBuffer::default());
    direct_io::try_fallocate(&file, 2 * BLOCK as u64)?;
    memory.ensure_len(BLOCK);
    file.write_all(&memory[..BLOCK])?;
    // Direct I/O works if the block just written is not in the page cache, or else if an unaligned write is rejected.
    // The second test alone would not do, because Btrfs accepts unaligned writes.
    let is_direct = is_cached(path) == Some(false)
        || file.write(&memory[..1]).is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput);
    Ok(if is_direct { WriteMode::Direct } else { WriteMode::PageCache })
}

/// Whether the beginning of a file is in the page cache, which direct writes bypass; `None` if unknown.
fn is_cached(path: &Path) -> Option<bool> {
    let (mut file, mut byte) = (File::open(path).ok()?, [0]);
    match preadv2(&file, &mut [io::IoSliceMut::new(&mut byte)], 0, ReadWriteFlags::NOWAIT) {
        Ok(_) => Some(true),
        Err(Errno::AGAIN) => Some(false),
        // Overlayfs rejects `NOWAIT`. Read normally instead: the file was cached if that reads no bytes from the disk.
        Err(_) => {
            let before = bytes_read_from_disks()?;
            file.read_exact(&mut byte).ok()?;
            Some(bytes_read_from_disks()? == before)
        }
    }
}

fn bytes_read_from_disks() -> Option<u64> {
    let counts = fs::read_to_string("/proc/thread-self/io").ok()?;
    counts.lines().find_map(|line| line.strip_prefix("read_bytes: "))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use sunstar_testbed::machine::directory_on_disk;

    use super::*;

    #[test]
    fn in_memory_directory_is_rejected_naming_the_file_system() {
        let error = check_disk(Path::new("/dev/shm")).expect_err("tmpfs");
        assert!(error.to_string().contains("tmpfs"), "{error}");
    }

    #[test]
    fn disk_check_fails_if_the_file_system_cannot_be_determined() {
        let error = check_disk(Path::new("/dev/null/data")).expect_err("no directory");
        assert!(error.to_string().contains("look at the file system"), "{error}");
    }

    #[test]
    fn overlay_upper_layer_applies_unless_a_volume_is_mounted() {
        let mounts = "21 1 0:9 / / rw - overlay overlay rw,lowerdir=/l,upperdir=/run/u,workdir=/run/w\n\
                      22 21 8:1 / /data rw - ext4 /dev/sda1 rw";
        assert_eq!(overlay_upper_dir(mounts, Path::new("/database")), Some(Path::new("/run/u")));
        assert_eq!(overlay_upper_dir(mounts, Path::new("/data/n1")), None);
    }

    /// Since Linux 6.6 tmpfs ignores `O_DIRECT`, and before that it refuses it.
    #[test]
    fn a_file_system_without_direct_io_is_written_through_the_page_cache() {
        let directory = tempfile::tempdir_in("/dev/shm").unwrap();
        assert_eq!(probe_write_mode(&directory.path().join("file")).unwrap(), WriteMode::PageCache);
    }

    #[test]
    fn disk_check_passes_and_leaves_no_files() {
        let directory = directory_on_disk();
        check_disk(directory.path()).expect("it lies on a disk");
        assert_eq!(fs::read_dir(directory.path()).expect("there").count(), 0);
    }
}

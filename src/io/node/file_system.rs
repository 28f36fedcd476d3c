//! Tries the file system of the data directory with the writes of a log.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

use rustix::io::{Errno, ReadWriteFlags, preadv2};
use sunstar_wal::BLOCK;

use super::preflight::PreflightError;
use crate::data_dir::{DataDirError, overwrite_in_place};
use crate::system::{BlockMemory, direct_io, is_disk_full};

/// The way that the log's writes take to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WritePath {
    Direct,
    /// The file system ignores or refuses `O_DIRECT`.
    PageCache,
    /// The disk is too full to find out.
    Unknown,
}

impl WritePath {
    /// How many writes of a log may be in flight, on a disk that would take `saturating` direct ones.
    pub(super) fn writes_in_flight(self, saturating: impl FnOnce() -> usize) -> usize {
        match self {
            Self::Direct => saturating(),
            // The page cache reports a failed write once for each open file. Another write in flight could take that error,
            // and the lost one would be acknowledged.
            Self::PageCache | Self::Unknown => 1,
        }
    }
}

/// What operators are told of [`WritePath::PageCache`].
pub(super) const PAGE_CACHE_ADVICE: &str = "The log is synced through the page cache, which is slower, and durable only \
    if a disk lies below this file system: prefer XFS, or ext4 without data=journal";

/// Checks that `directory` does not lie in memory, and takes a durable write.
pub(super) fn check_disk(directory: &Path) -> Result<WritePath, PreflightError> {
    let in_memory = memory_file_system(directory).map_err(|source| DataDirError::Io {
        action: "look at the file system of",
        path: directory.to_owned(),
        source,
    })?;
    if let Some(file_system) = in_memory {
        return Err(PreflightError::NotADisk { path: directory.to_owned(), file_system });
    }
    let path = directory.join("direct-io-check.tmp");
    let checked = try_disk(&path);
    // A file that is left behind is replaced by the next check.
    let _ = fs::remove_file(&path);
    match checked {
        Ok(found) => Ok(found),
        // A node whose disk is full serves reads and votes, a restarted one too; a new one will find
        // no room for its superblock.
        Err(error) if is_disk_full(&error) => {
            tracing::warn!(directory = %directory.display(), "no room to try the disk: it is full");
            Ok(WritePath::Unknown)
        }
        Err(source) => Err(PreflightError::NoDirectIo { path: directory.to_owned(), source }),
    }
}

/// The name of the file system that keeps the files of `directory` in memory, if one does. No node starts there.
///
/// # Errors
/// If the system does not say which file system has `directory`.
pub fn memory_file_system(directory: &Path) -> io::Result<Option<&'static str>> {
    const TMPFS: u64 = 0x0102_1994;
    const RAMFS: u64 = 0x8584_58f6;
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let upper = directory.canonicalize().ok().and_then(|it| upper_layer(&mounts, &it));
    // A container does not see the layers of its own overlay, so an error says nothing.
    let upper = upper.and_then(|it| rustix::fs::statfs(it).ok());
    let statuses = [rustix::fs::statfs(directory)?].into_iter().chain(upper);
    Ok(statuses.flat_map(|status| u64::try_from(status.f_type)).find_map(|kind| match kind {
        TMPFS => Some("tmpfs"),
        RAMFS => Some("ramfs"),
        _ => None,
    }))
}

/// Where the files of `directory` are really written, if it lies on an overlay. Source: `proc_pid_mountinfo(5)`.
fn upper_layer<'a>(mounts: &'a str, directory: &Path) -> Option<&'a Path> {
    let points = mounts.lines().filter_map(|line| Some((line.split(' ').nth(4)?, line)));
    let above = points.filter(|(point, _)| directory.starts_with(point));
    let (_, innermost) = above.max_by_key(|(point, _)| point.len())?;
    let upper = innermost.split(',').find_map(|option| option.strip_prefix("upperdir="))?;
    Some(Path::new(upper)).filter(|path| path.is_absolute())
}

/// Creates an empty file whose writes are durable, like those to a log segment.
pub(super) fn create_durable(path: &Path) -> io::Result<File> {
    overwrite_in_place(&File::create_new(path)?);
    direct_io::open(File::options().write(true), libc::O_DSYNC, path)
}

/// Does with a small file what is done with the log's segments.
fn try_disk(path: &Path) -> io::Result<WritePath> {
    // A crash may have left one behind.
    let _ = fs::remove_file(path);
    let (mut file, mut memory) = (create_durable(path)?, BlockMemory::default());
    direct_io::allocate(&file, 2 * BLOCK as u64)?;
    memory.make_room(BLOCK);
    file.write_all(&memory[..BLOCK])?;
    // Where the page cache cannot be asked, an unaligned write decides, since direct I/O refuses
    // one. Btrfs accepts such a write, but passes the check of the cache.
    let is_direct = is_cached(path) == Some(false)
        || file.write(&memory[..1]).is_err_and(|error| error.kind() == io::ErrorKind::InvalidInput);
    Ok(if is_direct { WritePath::Direct } else { WritePath::PageCache })
}

/// Whether the beginning of a file is in the page cache, which direct writes bypass; `None` if the
/// system does not say.
fn is_cached(path: &Path) -> Option<bool> {
    let (mut file, mut byte) = (File::open(path).ok()?, [0]);
    match preadv2(&file, &mut [io::IoSliceMut::new(&mut byte)], 0, ReadWriteFlags::NOWAIT) {
        Ok(_) => Some(true),
        Err(Errno::AGAIN) => Some(false),
        // An overlay refuses that flag.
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
    fn a_directory_in_memory_is_refused_by_name() {
        let error = check_disk(Path::new("/dev/shm")).expect_err("tmpfs");
        assert!(error.to_string().contains("tmpfs"), "{error}");
    }

    #[test]
    fn an_unknown_file_system_is_not_taken_for_a_disk() {
        let error = check_disk(Path::new("/dev/null/data")).expect_err("no directory");
        assert!(error.to_string().contains("look at the file system"), "{error}");
    }

    #[test]
    fn the_upper_layer_of_an_overlay_counts_unless_a_volume_is_mounted_on_it() {
        let mounts = "21 1 0:9 / / rw - overlay overlay rw,lowerdir=/l,upperdir=/run/u,workdir=/run/w\n\
                      22 21 8:1 / /data rw - ext4 /dev/sda1 rw";
        assert_eq!(upper_layer(mounts, Path::new("/database")), Some(Path::new("/run/u")));
        assert_eq!(upper_layer(mounts, Path::new("/data/n1")), None);
    }

    /// Since Linux 6.6 tmpfs ignores `O_DIRECT`, and before that it refuses it.
    #[test]
    fn a_file_system_without_direct_io_is_written_through_the_page_cache() {
        let directory = tempfile::tempdir_in("/dev/shm").unwrap();
        assert_eq!(try_disk(&directory.path().join("file")).unwrap(), WritePath::PageCache);
    }

    #[test]
    fn a_disk_passes_and_is_left_as_it_was() {
        let directory = directory_on_disk();
        check_disk(directory.path()).expect("it lies on a disk");
        assert_eq!(fs::read_dir(directory.path()).expect("there").count(), 0);
    }
}

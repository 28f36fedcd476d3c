//! The names of a core's files, and how they are opened.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use sunstar_base::{GroupId, Index};
use sunstar_wal::{EndMark, SegmentId};

use crate::system::direct_io;

/// The flag that makes each log write durable on completion. For previously written blocks, that is cheaper than a
/// write and a flush. The `DSYNC` flag of `rustix` is really `O_SYNC`, which would make ext4 commit its journal for the
/// timestamp of every write.
const DSYNC_FLAG: i32 = libc::O_DSYNC;

pub(crate) fn segment_name(segment: SegmentId) -> String {
    format!("segment-{}.log", segment.0)
}

/// Parses the segment ID from a file name.
pub fn parse_segment_name(name: &str) -> Option<SegmentId> {
    let number = name.strip_prefix("segment-")?.strip_suffix(".log")?;
    Some(SegmentId(number.parse().ok()?))
}

pub(crate) fn snapshot_name(group: GroupId, index: Index) -> String {
    format!("{}-{}.snap", group.0, index.0)
}

/// Parses the group and index from a snapshot's file name.
pub fn parse_snapshot_name(name: &str) -> Option<(GroupId, Index)> {
    let (group, index) = name.strip_suffix(".snap")?.split_once('-')?;
    Some((GroupId(group.parse().ok()?), Index(index.parse().ok()?)))
}

pub(super) fn open_segment(directory: &Path, segment: SegmentId) -> io::Result<File> {
    let path = directory.join(segment_name(segment));
    direct_io::open(File::options().read(true).write(true), DSYNC_FLAG, &path)
}

/// Opens the file that records the log's end, for durable writes. Creates an empty one if it is missing.
pub(super) fn open_end_mark(directory: &Path) -> io::Result<File> {
    let path = directory.join(EndMark::FILE_NAME);
    direct_io::open(File::options().write(true).create(true).truncate(false), DSYNC_FLAG, &path)
}

pub(super) fn create_direct(path: &Path) -> io::Result<File> {
    direct_io::open(File::options().write(true).create(true).truncate(true), 0, path)
}

/// Writes aligned blocks. A short write means that the disk is full.
pub(super) fn write_blocks(file: &File, blocks: &[u8], offset: u64) -> io::Result<()> {
    let is_complete = file.write_at(blocks, offset)? == blocks.len();
    if is_complete { Ok(()) } else { Err(io::ErrorKind::StorageFull.into()) }
}

pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

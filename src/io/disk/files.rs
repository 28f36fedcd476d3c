//! The names of a core's files, and how they are opened.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use sunstar_base::{GroupId, Index};
use sunstar_wal::{EndMark, SegmentId};

use crate::system::direct_io;

/// The flag that makes each log write durable when it completes. Into blocks written before, one
/// operation is cheaper than a write and a flush. Not `O_SYNC`, which `rustix` calls by this name:
/// it would have ext4 commit its journal for the timestamp of every write.
const SYNCING: i32 = libc::O_DSYNC;

/// The name of a segment's file.
pub(crate) fn segment_name(segment: SegmentId) -> String {
    format!("segment-{}.log", segment.0)
}

/// The segment that a file of this `name` holds.
pub fn segment_of(name: &str) -> Option<SegmentId> {
    let number = name.strip_prefix("segment-")?.strip_suffix(".log")?;
    Some(SegmentId(number.parse().ok()?))
}

/// The name of a snapshot's file.
pub(crate) fn snapshot_name(group: GroupId, index: Index) -> String {
    format!("{}-{}.snap", group.0, index.0)
}

/// The group and index of the snapshot that a file of this `name` holds.
pub fn snapshot_of(name: &str) -> Option<(GroupId, Index)> {
    let (group, index) = name.strip_suffix(".snap")?.split_once('-')?;
    Some((GroupId(group.parse().ok()?), Index(index.parse().ok()?)))
}

pub(super) fn open_segment(directory: &Path, segment: SegmentId) -> io::Result<File> {
    let path = directory.join(segment_name(segment));
    direct_io::open(File::options().read(true).write(true), SYNCING, &path)
}

/// Opens the log's end mark for durable writes, and creates it empty if it is missing.
pub(super) fn open_end_mark(directory: &Path) -> io::Result<File> {
    let path = directory.join(EndMark::FILE);
    direct_io::open(File::options().write(true).create(true).truncate(false), SYNCING, &path)
}

/// Creates an empty file for direct writes.
pub(super) fn create_direct(path: &Path) -> io::Result<File> {
    direct_io::open(File::options().write(true).create(true).truncate(true), 0, path)
}

/// Writes aligned blocks. A short write means that the disk is full.
pub(super) fn write_blocks(file: &File, blocks: &[u8], offset: u64) -> io::Result<()> {
    if file.write_at(blocks, offset)? == blocks.len() {
        Ok(())
    } else {
        Err(io::ErrorKind::StorageFull.into())
    }
}

pub(super) fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

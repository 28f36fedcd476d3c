//! Writes log files while the node is not running. Each write is durable before the next starts.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use sunstar_base::GroupId;
use sunstar_wal::SegmentId;

use super::error::{DataDirError, io_error};
use super::files::sync_directory;
use crate::disk::{parse_snapshot_name, segment_name};

const ZERO_CHUNK_BYTES: usize = 1 << 20;

/// Creates a zero-filled segment, and syncs the file and its directory.
///
/// # Errors
/// If the file system fails.
pub(crate) fn create_segment(
    directory: &Path,
    segment: SegmentId,
    length: u64,
) -> Result<(), DataDirError> {
    let name = segment_name(segment);
    let (temporary, path) = (directory.join(format!("{name}.tmp")), directory.join(name));
    write_zeroes(&temporary, length).map_err(io_error("write", &temporary))?;
    fs::rename(&temporary, &path).map_err(io_error("rename to", &path))?;
    sync_directory(directory)
}

fn write_zeroes(path: &Path, length: u64) -> io::Result<()> {
    let file = File::create(path)?;
    let zeroes = vec![0; ZERO_CHUNK_BYTES];
    for offset in (0..length).step_by(ZERO_CHUNK_BYTES) {
        let rest = usize::try_from(length - offset).unwrap_or(usize::MAX);
        file.write_all_at(&zeroes[..ZERO_CHUNK_BYTES.min(rest)], offset)?;
    }
    file.sync_all()
}

/// Removes the snapshot files of `group`.
///
/// # Errors
/// If the file system fails.
pub(crate) fn remove_snapshots(directory: &Path, group: GroupId) -> Result<(), DataDirError> {
    for entry in fs::read_dir(directory).map_err(io_error("list", directory))? {
        let entry = entry.map_err(io_error("list", directory))?;
        if entry.file_name().to_str().and_then(parse_snapshot_name).is_some_and(|it| it.0 == group)
        {
            fs::remove_file(entry.path()).map_err(io_error("remove", &entry.path()))?;
        }
    }
    sync_directory(directory)
}

/// Writes into a segment.
///
/// # Errors
/// If the file system fails.
pub(crate) fn write_durably(
    directory: &Path,
    segment: SegmentId,
    offset: u64,
    bytes: &[u8],
) -> Result<(), DataDirError> {
    let path = directory.join(segment_name(segment));
    let written = OpenOptions::new().write(true).open(&path).and_then(|file| {
        file.write_all_at(bytes, offset)?;
        file.sync_data()
    });
    written.map_err(io_error("write", &path))
}

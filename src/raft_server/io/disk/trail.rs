//! The files of the trailing logs: a folder for each group that has any, and a file for each part. Every call blocks.

use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;

use sunstar_base::GroupId;

use super::directory::{Directory, create_dir_durably, create_file, io_error, sync_directory};
use crate::parts::{StorageError, TrailPart};

/// The space that a trailing log leaves free. The state machine may share the disk, and stops if a write fails.
const FREE_BYTES_MIN: u64 = 256 << 20;
/// One thread writes all parts, so one name is enough, and the next write replaces what a crash has left.
const TEMP_NAME: &str = "part.tmp";

pub(super) fn write(
    directory: &Directory,
    part: TrailPart,
    bytes: &[u8],
) -> Result<(), StorageError> {
    let (folder, path) = (folder_of(directory, part.group()), path_of(directory, part));
    let space = rustix::fs::statvfs(directory.path());
    if space
        .is_ok_and(|it| it.f_blocks > 0 && it.f_bavail.saturating_mul(it.f_frsize) < FREE_BYTES_MIN)
    {
        return Err(io_error("write", &path)(io::ErrorKind::StorageFull.into()));
    }
    create_dir_durably(&folder)?;
    let temporary = folder.join(TEMP_NAME);
    create_file(&temporary)
        .and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_data()))
        .and_then(|()| fs::rename(&temporary, &path))
        .inspect_err(|_| _ = fs::remove_file(&temporary))
        .map_err(io_error("write", &path))?;
    sync_directory(&folder)
}

pub(super) fn read(directory: &Directory, part: TrailPart) -> Result<Vec<u8>, StorageError> {
    let path = path_of(directory, part);
    fs::read(&path).map_err(io_error("read", &path))
}

pub(super) fn list(directory: &Directory, group: GroupId) -> Result<Vec<TrailPart>, StorageError> {
    let folder = folder_of(directory, group);
    let files = match fs::read_dir(&folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        files => files.map_err(io_error("list", &folder))?,
    };
    _ = fs::remove_file(folder.join(TEMP_NAME));
    Ok(files
        .filter_map(|file| file.ok()?.file_name().to_str().and_then(TrailPart::from_name))
        .collect())
}

pub(super) fn remove(directory: &Directory, part: TrailPart) -> Result<(), StorageError> {
    let path = path_of(directory, part);
    fs::remove_file(&path).map_err(io_error("remove", &path))?;
    // This fails while the folder has other files.
    _ = fs::remove_dir(folder_of(directory, part.group()));
    Ok(())
}

fn folder_of(directory: &Directory, group: GroupId) -> PathBuf {
    directory.path().join(format!("trail-{}", group.0))
}

fn path_of(directory: &Directory, part: TrailPart) -> PathBuf {
    folder_of(directory, part.group()).join(part.name())
}

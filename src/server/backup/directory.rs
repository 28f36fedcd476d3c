//! Adds a part to a directory: whole or not at all, and never over another. `object_store` does that with a hard link,
//! which SMB shares, exFAT and mounted buckets do not have.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tempfile::{Builder, PathPersistError, TempPath};

/// Leaves a file that exists as it is. Either way the name is durable afterwards.
pub(super) fn add(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    add_with(directory, name, bytes, |staged, path| staged.persist_noclobber(path))
}

/// `publish` is the file system's way to name a file without replacing one: a rename with a flag, or else a link.
fn add_with(
    directory: &Path,
    name: &str,
    bytes: &[u8],
    publish: impl FnOnce(TempPath, &Path) -> Result<(), PathPersistError>,
) -> io::Result<()> {
    let (path, prefix) = (directory.join(name), format!("{name}#"));
    let mode = Permissions::from_mode(0o666);
    let mut staged = Builder::new().prefix(&prefix).permissions(mode).tempfile_in(directory)?;
    staged.write_all(bytes)?;
    staged.as_file().sync_all()?;
    match publish(staged.into_temp_path(), &path) {
        Ok(()) => {}
        Err(_) if fs::exists(&path)? => {}
        // There is no such way. Two commands that write one part at the same moment could now replace each other's,
        // which the chain of checksums shows when the backup is read.
        Err(failed) => failed.path.persist(&path)?,
    }
    sync(directory)
}

/// Removes the files whose names are parts', also half-written ones, and the directory if that empties it.
pub(super) fn remove(directory: &Path, is_part: impl Fn(&str) -> bool) -> io::Result<()> {
    let entries = match fs::read_dir(directory) {
        Err(error) if is_absent(&error) => return Ok(()),
        entries => entries?,
    };
    let mut names = entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| name.to_str().and_then(|it| it.split('#').next()).is_some_and(&is_part));
    names.sort_unstable();
    names.iter().rev().try_for_each(|name| fs::remove_file(directory.join(name)))?;
    fs::remove_dir(directory).or_else(|error| {
        if error.kind() == ErrorKind::DirectoryNotEmpty { Ok(()) } else { Err(error) }
    })
}

/// Whether the error says that there is no such directory.
pub(super) fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// Makes the names in a directory durable, unless its file system has no such operation.
pub(super) fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all().or_else(|error| match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::Unsupported => Ok(()),
        _ => Err(error),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_added_once_with_and_without_hard_links() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        for bytes in [b"first", b"later"] {
            add(directory, "with", bytes).unwrap();
            let refuse = |path, _: &Path| {
                Err(PathPersistError { error: ErrorKind::Unsupported.into(), path })
            };
            add_with(directory, "without", bytes, refuse).unwrap();
        }
        let read = |entry: io::Result<fs::DirEntry>| fs::read(entry.unwrap().path()).unwrap();
        assert_eq!(fs::read_dir(directory).unwrap().map(read).collect::<Vec<_>>(), [b"first"; 2]);
    }
}

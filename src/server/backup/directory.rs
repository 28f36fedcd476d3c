//! Stores backup parts in a local directory. `object_store` is unfit for two jobs here: it adds a file by a hard link,
//! which SMB shares, exFAT and mounted buckets do not have, and it leaves a file out of a listing if it cannot get its
//! size.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use tempfile::{Builder, PathPersistError, TempPath};

/// Creates a file atomically, leaving an existing file unchanged. Either way the name is durable afterwards.
pub(super) fn create_file_if_absent(directory: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    create_file_with(directory, name, bytes, |staged, path| staged.persist_noclobber(path))
}

/// Creates a file atomically. `publish` must name it without overwriting: by a no-replace rename or a hard link.
fn create_file_with(
    directory: &Path,
    name: &str,
    bytes: &[u8],
    publish: impl FnOnce(TempPath, &Path) -> Result<(), PathPersistError>,
) -> io::Result<()> {
    let (path, prefix) = (directory.join(name), format!("{name}#"));
    let mut staged = Builder::new().prefix(&prefix).tempfile_in(directory)?;
    staged.write_all(bytes)?;
    staged.as_file().sync_all()?;
    match publish(staged.into_temp_path(), &path) {
        Ok(()) => {}
        Err(_) if fs::exists(&path)? => {}
        // The file system supports only a plain rename. Two commands that write the same backup file concurrently could
        // overwrite each other, which the checksum chain detects when the backup is read.
        Err(failed) => failed.path.persist(&path)?,
    }
    sync_directory(directory)
}

/// Returns the sorted names of a directory's entries, and calls `on_entry` as each is read.
pub(super) fn list_names(directory: &Path, on_entry: &dyn Fn()) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        names.extend(entry?.file_name().into_string());
        on_entry();
    }
    names.sort_unstable();
    Ok(names)
}

/// Returns the size of a file, or `None` only if the directory no longer lists it.
pub(super) fn file_size(directory: &Path, name: &str) -> io::Result<Option<u64>> {
    match fs::metadata(directory.join(name)) {
        Ok(found) => Ok(Some(found.len())),
        Err(error)
            if is_missing_dir_error(&error)
                && !default_if_absent(list_names(directory, &|| ()))?
                    .iter()
                    .any(|it| it == name) =>
        {
            Ok(None)
        }
        Err(error) => Err(io::Error::other(format!("{name}: {error}"))),
    }
}

/// Turns the error of a file or directory that does not exist into an empty result.
pub(super) fn default_if_absent<T: Default>(result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| if is_missing_dir_error(&error) { Ok(T::default()) } else { Err(error) })
}

pub(super) fn remove_if_empty(directory: &Path) -> io::Result<()> {
    fs::remove_dir(directory).or_else(|error| {
        if error.kind() == ErrorKind::DirectoryNotEmpty { Ok(()) } else { Err(error) }
    })
}

/// Whether the error says that there is no such directory.
pub(super) fn is_missing_dir_error(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}

/// Fsyncs a directory so that its entries are durable. Succeeds if the file system does not support that.
pub(super) fn sync_directory(directory: &Path) -> io::Result<()> {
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
            create_file_if_absent(directory, "with", bytes).unwrap();
            let refuse = |path, _: &Path| {
                Err(PathPersistError { error: ErrorKind::Unsupported.into(), path })
            };
            create_file_with(directory, "without", bytes, refuse).unwrap();
        }
        let read = |entry: io::Result<fs::DirEntry>| fs::read(entry.unwrap().path()).unwrap();
        assert_eq!(fs::read_dir(directory).unwrap().map(read).collect::<Vec<_>>(), [b"first"; 2]);
    }
}

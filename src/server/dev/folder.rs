//! The development cluster's directory: either given by the user, or a temporary one on a disk.

use std::io;
use std::path::{Path, PathBuf};

use sunstar_io::memory_fs_name;
use tempfile::TempDir;

/// The folder that holds the nodes' configuration files, data and logs.
pub(crate) struct ClusterDir {
    path: PathBuf,
    /// The guard that deletes a temporary folder when dropped.
    temp_dir: Option<TempDir>,
}

impl ClusterDir {
    /// Opens the folder at `path`, creating it if necessary.
    ///
    /// # Errors
    /// If it cannot be created.
    pub(crate) fn open_or_create(path: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(path).map_err(|error| {
            let path = path.display();
            io::Error::other(format!("cannot create {path} ({error}): choose another --dir"))
        })?;
        Ok(Self { path: path.canonicalize()?, temp_dir: None })
    }

    /// Creates a folder in the first standard location that is writable and on a disk, which nodes require. The folder
    /// is removed on drop unless `keep` is set.
    ///
    /// # Errors
    /// If no location qualifies.
    pub(crate) fn temporary(keep: bool) -> io::Result<Self> {
        let candidates = [std::env::temp_dir(), ".".into(), "/var/tmp".into()];
        let create_in =
            |parent| tempfile::Builder::new().prefix("sunstar-dev-").tempdir_in(parent).ok();
        let on_disk = |parent: &&PathBuf| matches!(memory_fs_name(parent), Ok(None));
        let Some(created) = candidates.iter().filter(on_disk).find_map(create_in) else {
            return Err(io::Error::other(format!(
                "{}, the current directory and /var/tmp are in memory or not writable: name a directory \
                 on a disk with --dir",
                candidates[0].display()
            )));
        };
        let path = created.path().canonicalize()?;
        if keep {
            return Ok(Self { path: created.keep().canonicalize()?, temp_dir: None });
        }
        Ok(Self { path, temp_dir: Some(created) })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns whether the folder is removed on drop.
    pub(crate) fn is_temporary(&self) -> bool {
        self.temp_dir.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_folder_is_removed_unless_kept() {
        let removed = ClusterDir::temporary(false).expect("made");
        let path = removed.path().to_owned();
        assert!(path.is_dir() && removed.is_temporary());
        drop(removed);
        assert!(!path.exists());

        let kept = ClusterDir::temporary(true).expect("made");
        let path = kept.path().to_owned();
        drop(kept);
        std::fs::remove_dir(&path).expect("still there");
    }
}

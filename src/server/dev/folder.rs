//! Where the three nodes live: a folder given, or a temporary one on a file system that can do it.

use std::io;
use std::path::{Path, PathBuf};

use sunstar_io::memory_file_system;
use tempfile::TempDir;

/// The folder that holds the nodes' configuration files, data and logs.
pub(crate) struct Folder {
    path: PathBuf,
    /// Removes the folder when dropped.
    temporary: Option<TempDir>,
}

impl Folder {
    /// The folder at `path`, made if it is not there.
    ///
    /// # Errors
    /// If it cannot be made.
    pub(crate) fn given(path: &Path) -> io::Result<Self> {
        std::fs::create_dir_all(path).map_err(|error| {
            io::Error::other(format!(
                "cannot create {} ({error}): choose another --dir",
                path.display()
            ))
        })?;
        Ok(Self { path: path.canonicalize()?, temporary: None })
    }

    /// A new folder in the first usual place that is writable and not in memory, where nodes keep no data. Removed when
    /// dropped, unless `keep`.
    ///
    /// # Errors
    /// If there is no such place.
    pub(crate) fn temporary(keep: bool) -> io::Result<Self> {
        let places = [std::env::temp_dir(), ".".into(), "/var/tmp".into()];
        let create_in =
            |place| tempfile::Builder::new().prefix("sunstar-dev-").tempdir_in(place).ok();
        let Some(made) = places
            .iter()
            .filter(|place| matches!(memory_file_system(place), Ok(None)))
            .find_map(create_in)
        else {
            return Err(io::Error::other(format!(
                "{}, the current directory and /var/tmp are in memory or not writable: name a directory \
                 on a disk with --dir",
                places[0].display()
            )));
        };
        let path = made.path().canonicalize()?;
        if keep {
            return Ok(Self { path: made.keep().canonicalize()?, temporary: None });
        }
        Ok(Self { path, temporary: Some(made) })
    }

    /// Where it is.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether it goes when we go.
    pub(crate) fn is_temporary(&self) -> bool {
        self.temporary.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_folder_goes_and_a_kept_one_stays() {
        let gone = Folder::temporary(false).expect("made");
        let path = gone.path().to_owned();
        assert!(path.is_dir() && gone.is_temporary());
        drop(gone);
        assert!(!path.exists());

        let kept = Folder::temporary(true).expect("made");
        let path = kept.path().to_owned();
        drop(kept);
        std::fs::remove_dir(&path).expect("still there");
    }
}

//! The working directory of a check. It is removed unless the check fails.

use std::io;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

/// A directory for disk images and the write log.
#[derive(Debug)]
pub(crate) struct Room {
    directory: TempDir,
    /// The seed of the trials, from their start until they have all passed. While it is set, a drop keeps the files.
    pub(crate) unfinished_seed: Option<u64>,
}

impl Room {
    /// Creates an empty directory beside this program, so that it lies on a real disk.
    ///
    /// # Errors
    /// If the file system refuses.
    pub(crate) fn new() -> io::Result<Self> {
        let us = std::env::current_exe()?;
        let beside_us = us.parent().expect("a file is in a directory");
        let directory = tempfile::Builder::new().prefix("crash-images-").tempdir_in(beside_us)?;
        Ok(Self { directory, unfinished_seed: None })
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the path of the freshly formatted image.
    pub(crate) fn formatted(&self) -> PathBuf {
        self.path().join("formatted")
    }

    /// Where the nodes find their data.
    pub(crate) fn mounted(&self) -> PathBuf {
        self.path().join("mounted")
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        if let Some(seed) = self.unfinished_seed {
            self.directory.disable_cleanup(true);
            let kept = self.path().display();
            eprintln!("seed {seed}: the disk and its write log are kept in {kept}");
        }
    }
}

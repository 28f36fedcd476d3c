//! The files of one check: gone after it, unless something was lost.

use std::io;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

/// A directory for disks and what is known of them.
#[derive(Debug)]
pub(crate) struct Room {
    directory: TempDir,
    /// The seed of the trials, from their start until they have all passed. While it is set, a drop keeps the files.
    pub(crate) unfinished_seed: Option<u64>,
}

impl Room {
    /// An empty one, beside the server's binary: on a real disk.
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

    /// The disk before anything happened to it.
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

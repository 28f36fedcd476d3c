//! Gives each node its own ext4 disk on a loop device, so that it can be filled, slowed or wiped separately.

use std::fs::File;
use std::path::{Path, PathBuf};

use rustix::fs::{FallocateFlags, fallocate};
use sunstar_disks::filesystem::Mounted;

use crate::trouble::{Result, at};

/// A node's disk.
#[derive(Debug)]
pub(crate) struct Disk {
    mounted: Mounted,
}

/// The size of a disk: enough for a few log segments and snapshots.
const IMAGE_BYTES: u64 = 768 << 20;

impl Disk {
    /// Creates an empty disk called `name` in the directory `room`.
    ///
    /// # Errors
    /// If a system operation fails.
    pub(crate) fn make(room: &Path, name: &str) -> Result<Self> {
        let image = room.join(format!("{name}.image"));
        Ok(Self { mounted: Mounted::create(&image, IMAGE_BYTES, &room.join(name))? })
    }

    /// The data directory of its node.
    pub(crate) fn data(&self) -> PathBuf {
        self.mounted.directory().join("data")
    }

    /// Returns the path of the disk's loop device.
    pub(crate) fn device(&self) -> &Path {
        self.mounted.device()
    }

    /// Deletes the node's data directory.
    ///
    /// # Errors
    /// If a system operation fails. The node must not run.
    pub(crate) fn wipe(&self) -> Result<()> {
        let data = self.data();
        std::fs::remove_dir_all(&data).map_err(at("remove", &data))
    }

    /// Occupies all free space with a ballast file.
    ///
    /// # Errors
    /// If the ballast file cannot be created.
    pub(crate) fn fill(&self) -> Result<()> {
        let path = self.ballast();
        let mut options = File::options();
        let file = options.write(true).create(true).truncate(false).open(&path);
        let file = file.map_err(at("create", &path))?;
        // An existing ballast file is extended.
        let mut at_byte = file.metadata().map_err(at("look at", &path))?.len();
        let mut length = IMAGE_BYTES;
        while length >= BLOCK {
            match fallocate(&file, FallocateFlags::empty(), at_byte, length) {
                Ok(()) => at_byte += length,
                Err(_) => length /= 2,
            }
        }
        Ok(())
    }

    /// Frees space by removing the ballast file.
    ///
    /// # Errors
    /// If a system operation fails.
    pub(crate) fn empty(&self) -> Result<()> {
        let path = self.ballast();
        std::fs::remove_file(&path).map_err(at("remove", &path))
    }

    fn ballast(&self) -> PathBuf {
        self.mounted.directory().join("ballast")
    }
}

/// The smallest allocation of ext4, in bytes.
const BLOCK: u64 = 4 << 10;

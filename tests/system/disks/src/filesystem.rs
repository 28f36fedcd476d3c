//! Creates and mounts ext4 on a block device.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sunstar_testbed::wait::poll;

use super::loop_device::LoopDevice;
use super::{Result, at, create_image, programs};

/// A mounted file system; unmounted when dropped, its device detached after it.
#[derive(Debug)]
pub struct Mounted {
    directory: PathBuf,
    /// The device; `None` after `unmount`.
    device: Option<LoopDevice>,
}

/// Makes an empty ext4 of a device, without blocks that only root may use: full is full.
///
/// # Errors
/// If it fails.
pub fn format(device: &LoopDevice) -> Result<()> {
    let options = ["-q", "-m", "0", "-E", "lazy_itable_init=0,lazy_journal_init=0"];
    let arguments: Vec<_> =
        options.iter().map(OsStr::new).chain([device.path().as_os_str()]).collect();
    programs::run("mkfs.ext4", &arguments).map(drop)
}

impl Mounted {
    /// Creates an image of `bytes` with an empty ext4, and mounts it at `directory`.
    ///
    /// # Errors
    /// If any step fails.
    pub fn create(image: &Path, bytes: u64, directory: &Path) -> Result<Self> {
        create_image(image, bytes)?;
        let device = LoopDevice::attach(image)?;
        format(&device)?;
        Self::mount(device, directory)
    }

    /// Returns the path of the loop device.
    pub fn device(&self) -> &Path {
        self.device.as_ref().expect("only `unmount` takes it").path()
    }

    /// Mounts the file system of `device` at `directory`, which is created if need be.
    ///
    /// # Errors
    /// If it fails; the device is detached then.
    pub fn mount(device: LoopDevice, directory: &Path) -> Result<Self> {
        std::fs::create_dir_all(directory).map_err(at("create", directory))?;
        programs::run("mount", &[device.path(), directory])?;
        Ok(Self { directory: directory.into(), device: Some(device) })
    }

    /// Returns the mount point.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Unmounts it and leaves the device attached.
    ///
    /// # Errors
    /// If it is in use.
    pub fn unmount(mut self) -> Result<LoopDevice> {
        unmount(&self.directory)?;
        Ok(self.device.take().expect("only taken here"))
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if self.device.is_none() {
            return;
        }
        if let Err(error) = unmount(&self.directory) {
            eprintln!("{} stays mounted: {error}", self.directory.display());
        }
    }
}

/// Unmounts what is mounted at `directory`, once nobody uses it.
///
/// A killed process's `io_uring` outlives it and keeps its files open for a moment.
///
/// # Errors
/// If somebody uses it for long.
pub fn unmount(directory: &Path) -> Result<()> {
    let attempt = || programs::run("umount", &[directory]).map(drop);
    poll(BUSY_TIMEOUT, || attempt().ok()).map_or_else(attempt, Ok)
}

/// How long a file system may stay in use by processes that are gone.
const BUSY_TIMEOUT: Duration = Duration::from_secs(20);

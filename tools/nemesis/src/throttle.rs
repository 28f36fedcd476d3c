//! Slows disks by limiting a process's I/O requests per second with the cgroup block I/O controller.
//!
//! Both cgroup v1 and v2 are supported, whichever has the controller on this machine.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::trouble::{Result, Trouble, at};

/// A control group for each node; removed when dropped.
#[derive(Debug)]
pub(crate) struct Throttles {
    generation: Generation,
    /// The directory in which the control groups are created.
    root: PathBuf,
    prefix: String,
    groups: BTreeMap<usize, PathBuf>,
}

#[derive(Clone, Copy, Debug)]
enum Generation {
    /// Version 1, with a separate hierarchy for the controller.
    One,
    /// Version 2, with the unified hierarchy.
    Two,
}

/// The mount point of the cgroup v1 blkio controller.
pub(crate) const ONE: &str = "/sys/fs/cgroup/blkio";
/// The mount point of cgroup v2.
pub(crate) const TWO: &str = "/sys/fs/cgroup";

impl Throttles {
    /// Groups will be named with `prefix`.
    ///
    /// # Errors
    /// If this kernel has no such controller, or does not let us.
    pub(crate) fn make(prefix: &str) -> Result<Self> {
        let (generation, root) = find()?;
        Ok(Self { generation, root, prefix: prefix.to_owned(), groups: BTreeMap::new() })
    }

    /// Makes the group of a node.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub(crate) fn add(&mut self, position: usize) -> Result<()> {
        let group = self.root.join(format!("{}-n{}", self.prefix, position + 1));
        std::fs::create_dir(&group).map_err(at("make the control group", &group))?;
        self.groups.insert(position, group);
        Ok(())
    }

    /// Moves process `pid` into the control group of node `position`.
    ///
    /// # Errors
    /// If the process has exited.
    pub(crate) fn take_in(&self, position: usize, pid: u32) -> Result<()> {
        write(&self.groups[&position].join("cgroup.procs"), &pid.to_string())
    }

    /// Limits node `position` to `requests` per second on `device`. `None` removes the limit.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub(crate) fn limit(
        &self,
        position: usize,
        device: &Path,
        requests: Option<u32>,
    ) -> Result<()> {
        let group = &self.groups[&position];
        let name = device.file_name().unwrap_or_default();
        let path = Path::new("/sys/block").join(name).join("dev");
        let numbers = std::fs::read_to_string(&path).map_err(at("read", &path))?;
        let numbers = numbers.trim();
        match self.generation {
            Generation::One => {
                let limit = format!("{numbers} {}", requests.unwrap_or(0));
                write(&group.join("blkio.throttle.write_iops_device"), &limit)?;
                write(&group.join("blkio.throttle.read_iops_device"), &limit)
            }
            Generation::Two => {
                let limit = requests.map_or("max".to_owned(), |count| count.to_string());
                write(&group.join("io.max"), &format!("{numbers} riops={limit} wiops={limit}"))
            }
        }
    }
}

impl Drop for Throttles {
    fn drop(&mut self) {
        for group in self.groups.values() {
            remove(group);
        }
    }
}

/// Removes an empty group.
pub(crate) fn remove(group: &Path) {
    if let Err(error) = std::fs::remove_dir(group) {
        eprintln!("the control group {} stays: {error}", group.display());
    }
}

fn find() -> Result<(Generation, PathBuf)> {
    let unable = |why: &str| Trouble::Unable { kind: "slow-disk", why: why.to_owned() };
    if Path::new(ONE).join("blkio.throttle.write_iops_device").exists() {
        return Ok((Generation::One, ONE.into()));
    }
    let controllers = std::fs::read_to_string(Path::new(TWO).join("cgroup.controllers"));
    let controllers = controllers.map_err(|_| unable("no control groups are mounted"))?;
    if !controllers.split_whitespace().any(|name| name == "io") {
        return Err(unable("the kernel has no block I/O controller"));
    }
    write(&Path::new(TWO).join("cgroup.subtree_control"), "+io")?;
    Ok((Generation::Two, TWO.into()))
}

fn write(path: &Path, text: &str) -> Result<()> {
    std::fs::write(path, text).map_err(at("write", path))
}

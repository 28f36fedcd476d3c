//! Names a run's system resources, and cleans up those that a killed run left behind.
//!
//! The resources are a directory with images and logs, its mounts and loop devices, network namespaces and
//! control groups. All are named after the run's PID. Nodes exit with their run.

use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};
use sunstar_disks::{filesystem, programs};

use crate::throttle;
use crate::trouble::{Result, at};

/// The prefix of all resource names, followed by the run's PID.
const PREFIX: &str = "sunstar-nemesis-";

/// Returns the prefix of this run's resource names.
pub(crate) fn prefix() -> String {
    format!("{PREFIX}{}", std::process::id())
}

/// A folder for everything of a run; removed with all in it when dropped.
#[derive(Debug)]
pub(crate) struct Room(PathBuf);

impl Room {
    /// Creates the run's directory in `parent`.
    ///
    /// # Errors
    /// If a system operation fails.
    pub(crate) fn make(parent: &Path, prefix: &str) -> Result<Self> {
        let path = parent.join(prefix);
        std::fs::create_dir_all(&path).map_err(at("create", &path))?;
        Ok(Self(path))
    }

    /// Returns the directory's path.
    pub(crate) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        // A mount point that is still in use cannot be removed, and is reported.
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            eprintln!("{} stays: {error}", self.0.display());
        }
    }
}

/// Removes the resources of dead runs, and returns a description of each.
///
/// # Errors
/// If a system operation fails.
pub(crate) fn clean(parent: &Path) -> Result<Vec<String>> {
    let mut removed = Vec::new();
    let networks = entries("/run/netns");
    for name in networks.iter().filter_map(|path| path.file_name()?.to_str()) {
        // A node that was paused when its run ended may still exist.
        for process in programs::run("ip", &["netns", "pids", name])?.split_whitespace() {
            removed.extend(end(process).then(|| format!("ended the process {process}")));
        }
    }
    for directory in mounts() {
        filesystem::unmount(&directory)?;
        removed.push(format!("unmounted {}", directory.display()));
    }
    for device in loop_devices() {
        programs::run("losetup", &["--detach", &device])?;
        removed.push(format!("detached {device}"));
    }
    for name in networks.iter().filter_map(|path| path.file_name()?.to_str()) {
        programs::run("ip", &["netns", "delete", name])?;
        removed.push(format!("deleted the network {name}"));
    }
    for group in [throttle::ONE, throttle::TWO].into_iter().flat_map(entries) {
        throttle::remove(&group);
        removed.push(format!("removed {}", group.display()));
    }
    for path in entries(parent) {
        std::fs::remove_dir_all(&path).map_err(at("remove", &path))?;
        removed.push(format!("removed {}", path.display()));
    }
    Ok(removed)
}

/// Kills a process by PID, and returns whether it existed.
fn end(process: &str) -> bool {
    let process = process.parse().ok().and_then(Pid::from_raw);
    process.is_some_and(|process| kill_process(process, Signal::KILL).is_ok())
}

/// Returns the mount points that dead runs left behind.
fn mounts() -> Vec<PathBuf> {
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
    let disks = mounts.lines().filter(|line| line.starts_with("/dev/"));
    let directories = disks.filter_map(|line| line.split(' ').nth(1));
    directories.map(PathBuf::from).filter(|path| is_orphan(path)).collect()
}

/// Returns the loop devices that dead runs left behind.
fn loop_devices() -> Vec<String> {
    let devices = std::fs::read_dir("/sys/block").into_iter().flatten();
    let image = |path: &Path| std::fs::read_to_string(path.join("loop/backing_file"));
    devices
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| image(path).is_ok_and(|image| is_orphan(Path::new(image.trim()))))
        .filter_map(|path| Some(format!("/dev/{}", path.file_name()?.to_string_lossy())))
        .collect()
}

/// Returns the entries of `folder` that belong to dead runs.
fn entries(folder: impl AsRef<Path>) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten();
    entries.filter_map(|entry| Some(entry.ok()?.path())).filter(|path| is_orphan(path)).collect()
}

/// Returns whether a component of `path` is named after a dead run.
fn is_orphan(path: &Path) -> bool {
    let names = path.components().map(|part| part.as_os_str().to_string_lossy());
    names.into_iter().filter_map(|name| process_of(&name)).any(|process| !is_running(process))
}

/// The process in a name: `sunstar-nemesis-12`, `sunstar-nemesis-12-n1`.
fn process_of(name: &str) -> Option<u32> {
    let rest = name.strip_prefix(PREFIX)?;
    rest.split('-').next()?.parse().ok()
}

fn is_running(process: u32) -> bool {
    let name = std::fs::read_to_string(format!("/proc/{process}/comm"));
    name.is_ok_and(|name| PREFIX.starts_with(name.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_tell_whose_they_are() {
        assert_eq!(process_of("sunstar-nemesis-12"), Some(12));
        assert_eq!(process_of("sunstar-nemesis-12-n1"), Some(12));
        assert_eq!(process_of("sunstar"), None);
    }

    #[test]
    fn only_what_nobody_uses_is_an_orphan() {
        // No process has the number zero; ours has another name.
        assert!(is_orphan(Path::new("/tmp/sunstar-nemesis-0/n1")));
        assert!(!is_orphan(Path::new("/tmp/other/n1")));
    }
}

//! Slow cores: each core's thread gets a small share of a CPU, through a cgroup of its own.
//!
//! Many such cores and their client fit a few CPUs, and each is still a limit of its own.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::error::BenchError;

/// A thread gets its share anew so often, in µs.
const PERIOD_US: usize = 20_000;

const ROOT: &str = "/sys/fs/cgroup";

/// The cgroups of one process' cores. Dropping it gives the threads their speed back.
pub(super) struct Throttle {
    parent: PathBuf,
    /// The file that lists a cgroup's threads.
    members: &'static str,
    groups: Vec<PathBuf>,
}

impl Throttle {
    /// Gives each core of the process one `parts`th of a CPU.
    ///
    /// # Errors
    /// `Missing`, without the right to make cgroups that limit CPU time.
    pub(super) fn apply(pid: u32, parts: usize) -> Result<Self, BenchError> {
        Self::try_apply(pid, parts).map_err(|error| {
            BenchError::Missing(format!(
                "slow cores need root and the cgroup controller `cpu` ({error}); or measure fewer cores \
                 with --cores, on a machine with twice as many CPUs"
            ))
        })
    }

    fn try_apply(pid: u32, parts: usize) -> io::Result<Self> {
        let (parent, is_unified) = cgroup_in(&fs::read_to_string(format!("/proc/{pid}/cgroup"))?)
            .ok_or_else(|| io::Error::other("the server is in no cgroup"))?;
        let members = if is_unified { "cgroup.threads" } else { "tasks" };
        let (mut throttle, quota) =
            (Self { parent, members, groups: Vec::new() }, PERIOD_US / parts);
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            let thread = thread?;
            let name = fs::read_to_string(thread.path().join("comm")).unwrap_or_default();
            if name.trim().strip_prefix("core-").is_none_or(|it| it.parse::<u16>().is_err()) {
                continue;
            }
            let id = thread.file_name().to_string_lossy().into_owned();
            let group = throttle.parent.join(format!("sunstar-{id}"));
            fs::create_dir(&group)?;
            throttle.groups.push(group.clone());
            if is_unified {
                fs::write(group.join("cgroup.type"), "threaded")?;
                fs::write(throttle.parent.join("cgroup.subtree_control"), "+cpu")?;
                fs::write(group.join("cpu.max"), format!("{quota} {PERIOD_US}"))?;
            } else {
                fs::write(group.join("cpu.cfs_period_us"), PERIOD_US.to_string())?;
                fs::write(group.join("cpu.cfs_quota_us"), quota.to_string())?;
            }
            fs::write(group.join(members), id)?;
        }
        if throttle.groups.is_empty() {
            return Err(io::Error::other("the server has no thread named core-N"));
        }
        Ok(throttle)
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        for group in &self.groups {
            // The kernel's workers for a core's ring have joined it.
            let threads = fs::read_to_string(group.join(self.members)).unwrap_or_default();
            for thread in threads.lines() {
                _ = fs::write(self.parent.join(self.members), thread);
            }
            if let Err(error) = fs::remove_dir(group) {
                eprintln!("cannot remove {}: {error}", group.display());
            }
        }
    }
}

/// The directory of the cgroup that limits a process' CPU time, and whether that is of version 2.
fn cgroup_in(listing: &str) -> Option<(PathBuf, bool)> {
    let lines = || listing.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    let first = lines().find(|(controllers, _)| controllers.split(',').any(|it| it == "cpu"));
    let (controllers, path) = first.or_else(|| lines().find(|(it, _)| it.is_empty()))?;
    Some((Path::new(ROOT).join(controllers).join(path.trim_start_matches('/')), first.is_none()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cgroup_is_found_in_both_versions() {
        let first = cgroup_in("3:cpuset:/\n2:cpu,cpuacct:/job\n0::/other\n");
        assert_eq!(first, Some(("/sys/fs/cgroup/cpu,cpuacct/job".into(), false)));
        assert_eq!(cgroup_in("0::/user.slice\n"), Some(("/sys/fs/cgroup/user.slice".into(), true)));
    }
}

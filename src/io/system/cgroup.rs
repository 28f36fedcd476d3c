//! Reads the memory use and the limits of cgroups v1 and v2, including those of ancestor cgroups.
//!
//! ```text
//!  /proc/self/cgroup      in which group the process is, for each hierarchy
//!  /proc/self/mountinfo   where each hierarchy is mounted, and from which group on
//!  <mount>/…/a/b          the limits of b, of a, and so on up: the tightest counts
//! ```
//!
//! Source: cgroups(7), the kernel's `admin-guide/cgroup-v2` and `cgroup-v1`.

/// Version 1 shows the absence of a limit as a value above this.
const V1_UNLIMITED_BYTES: u64 = 1 << 62;

/// The tightest limits of a process's cgroups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CgroupLimits {
    /// The limit on memory, if there is one.
    pub memory_bytes: Option<u64>,
    /// The CPU quota in thousandths of a CPU, if there is one.
    pub millicpus: Option<u64>,
}

/// Returns the text of the file at a path, if it exists.
pub(crate) type ReadFile<'a> = &'a dyn Fn(&str) -> Option<String>;

/// The lines of `/proc/self/mountinfo` that describe cgroups. The whole file can be too long to read often.
pub(crate) struct CgroupMounts(Vec<String>);

/// The process's cgroup in one hierarchy, or an ancestor of it.
#[derive(Clone)]
pub(crate) struct Cgroup<'a> {
    directory: String,
    is_v2: bool,
    read: ReadFile<'a>,
}

struct CgroupMount<'a> {
    /// The cgroup v1 controllers. Empty for v2, whose single hierarchy has all controllers.
    controllers: Vec<&'a str>,
    /// The path of the cgroup that appears at the mount point.
    root: &'a str,
    mount_point: &'a str,
}

impl CgroupLimits {
    /// Detects this process's limits. `read` returns the text of the file at a path, if it exists.
    pub fn detect(read: impl Fn(&str) -> Option<String>) -> Self {
        let mounts = CgroupMounts::detect(&read);
        Self {
            memory_bytes: mounts.memory_limits(&read).iter().map(|&(_, bytes)| bytes).min(),
            millicpus: mounts.cgroups("cpu", &read).iter().filter_map(Cgroup::millicpus).min(),
        }
    }
}

impl CgroupMounts {
    pub(crate) fn detect(read: ReadFile<'_>) -> Self {
        let mounts = read("/proc/self/mountinfo").unwrap_or_default();
        let lines = mounts.lines().filter(|line| CgroupMount::parse(line).is_some());
        Self(lines.map(str::to_owned).collect())
    }

    /// Returns the cgroups that limit the process's memory now, each with its limit in bytes.
    pub(crate) fn memory_limits<'a>(&self, read: ReadFile<'a>) -> Vec<(Cgroup<'a>, u64)> {
        let cgroups = self.cgroups("memory", read);
        let with_limit = |it: &Cgroup<'a>| Some((it.clone(), it.memory_limit()?));
        let mut limits: Vec<_> = cgroups.iter().filter_map(with_limit).collect();
        // A container does not see the cgroups above its own, but version 1 tells their tightest limit. What is
        // charged there is unknown, and the highest visible cgroup comes closest.
        let mut visible = cgroups.iter().filter(|it| !it.is_v2);
        if let Some(own) = visible.next()
            && let Some(hidden) = own.inherited_memory_limit()
            && limits.iter().all(|&(_, bytes)| hidden < bytes)
        {
            limits.push((visible.next_back().unwrap_or(own).clone(), hidden));
        }
        limits
    }

    /// Returns the cgroups in which `controller` may limit the process now, from its own upwards. A running process
    /// can be moved.
    fn cgroups<'a>(&self, controller: &str, read: ReadFile<'a>) -> Vec<Cgroup<'a>> {
        let membership = read("/proc/self/cgroup").unwrap_or_default();
        let mut cgroups = Vec::new();
        for hierarchy in self.0.iter().filter_map(|line| CgroupMount::parse(line)) {
            let is_v2 = hierarchy.controllers.is_empty();
            if (is_v2 || hierarchy.controllers.contains(&controller))
                && let Some(group) = hierarchy.cgroup_path(&membership)
            {
                let directories = hierarchy.directories(group).into_iter();
                cgroups.extend(directories.map(|directory| Cgroup { directory, is_v2, read }));
            }
        }
        cgroups
    }
}

impl<'a> CgroupMount<'a> {
    /// Parses a mountinfo line if it is a cgroup mount: `36 35 0:31 ROOT POINT OPTIONS … - TYPE SOURCE SUPER`.
    fn parse(line: &'a str) -> Option<Self> {
        let (mount, system) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(3);
        let (root, mount_point) = (mount.next()?, mount.next()?);
        let mut system = system.split(' ');
        let controllers = match system.next()? {
            "cgroup2" => Vec::new(),
            // The last field lists the controllers, mixed with mount options (and a name if there are no controllers).
            "cgroup" => system.nth(1)?.split(',').collect(),
            _ => return None,
        };
        Some(Self { controllers, root, mount_point })
    }

    /// Finds the process's cgroup in this hierarchy, from lines such as `0::/a/b` or `4:cpu,cpuacct:/a/b`.
    fn cgroup_path<'b>(&self, membership: &'b str) -> Option<&'b str> {
        membership.lines().find_map(|line| {
            let (_, line) = line.split_once(':')?;
            let (controllers, group) = line.split_once(':')?;
            let is_here = if self.controllers.is_empty() {
                controllers.is_empty()
            } else {
                let ours = |controller| self.controllers.contains(&controller);
                !controllers.is_empty() && controllers.split(',').all(ours)
            };
            is_here.then_some(group)
        })
    }

    /// Returns the directories of `group` and of its ancestors, up to the mount point.
    fn directories(&self, group: &str) -> Vec<String> {
        // In a container, the process's cgroup may be mounted as the root while the reported path is the host's.
        let below = group.strip_prefix(self.root.trim_end_matches('/')).unwrap_or_default();
        let below = if below.starts_with("/..") { "" } else { below.trim_end_matches('/') };
        let mut directories = vec![format!("{}{below}", self.mount_point)];
        let ends = below.rmatch_indices('/').map(|(end, _)| &below[..end]);
        directories.extend(ends.map(|above| format!("{}{above}", self.mount_point)));
        directories
    }
}

impl Cgroup<'_> {
    fn memory_limit(&self) -> Option<u64> {
        if self.is_v2 {
            // Above `memory.high` the process is throttled, and it cannot free memory.
            ["memory.max", "memory.high"].into_iter().filter_map(|file| self.number(file)).min()
        } else {
            self.number("memory.limit_in_bytes").filter(|&bytes| bytes < V1_UNLIMITED_BYTES)
        }
    }

    /// Returns the tightest limit of a version 1 cgroup and all its ancestors.
    fn inherited_memory_limit(&self) -> Option<u64> {
        let limit = stat_field(&self.text("memory.stat")?, "hierarchical_memory_limit");
        limit.filter(|&bytes| bytes < V1_UNLIMITED_BYTES)
    }

    /// Returns the memory of the cgroup and its descendants that the kernel cannot reclaim without swapping.
    ///
    /// The total usage would include caches, and the freed parts of huge pages that are not split yet. Version 1 does
    /// not tell the kernel's caches from its other memory, so both are left out there.
    pub(crate) fn unreclaimable_bytes(&self) -> Option<u64> {
        let (anonymous, others): (_, &[_]) = if self.is_v2 {
            ("anon", &["shmem", "sock", "kernel_stack", "pagetables", "slab_unreclaimable"])
        } else {
            ("total_rss", &["total_shmem"])
        };
        let stat = self.text("memory.stat")?;
        let others = others.iter().filter_map(|name| stat_field(&stat, name));
        let held = others.fold(stat_field(&stat, anonymous)?, u64::saturating_add);
        Some(held.saturating_sub(self.lazily_freed_bytes(&stat).unwrap_or(0)))
    }

    /// Returns the memory that was given back with `MADV_FREE`. It still counts as anonymous, but the kernel has moved
    /// it to its lists of file pages, which are longer than the page cache by that much.
    fn lazily_freed_bytes(&self, stat: &str) -> Option<u64> {
        let names = if self.is_v2 {
            ["active_file", "inactive_file", "file", "shmem"]
        } else {
            ["total_active_file", "total_inactive_file", "total_cache", "total_shmem"]
        };
        let [active, inactive, cache, shared] = names.map(|name| stat_field(stat, name));
        active?.checked_add(inactive?)?.checked_sub(cache?.checked_sub(shared?)?)
    }

    /// Reads the CPU quota and its period, both in µs. A quota of `max` or -1 means unlimited.
    fn millicpus(&self) -> Option<u64> {
        let (quota, period): (u64, u64) = if self.is_v2 {
            let text = self.text("cpu.max")?;
            let (quota, period) = text.trim().split_once(' ')?;
            (quota.parse().ok()?, period.parse().ok()?)
        } else {
            (self.number("cpu.cfs_quota_us")?, self.number("cpu.cfs_period_us")?)
        };
        quota.saturating_mul(1_000).checked_div(period)
    }

    fn number(&self, file: &str) -> Option<u64> {
        self.text(file)?.trim().parse().ok()
    }

    fn text(&self, file: &str) -> Option<String> {
        (self.read)(&format!("{}/{file}", self.directory))
    }
}

/// Returns the last number on the line whose first word is `name`, in one of the kernel's tables of statistics.
pub(crate) fn stat_field(table: &str, name: &str) -> Option<u64> {
    let values = table.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
    values.rsplit(' ').find_map(|word| word.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits_from_files(files: &[(&str, &str)]) -> CgroupLimits {
        let find = |path: &str| files.iter().find(|(name, _)| *name == path);
        CgroupLimits::detect(|path| find(path).map(|(_, text)| (*text).to_owned()))
    }

    const V2_MOUNTINFO: &str = "22 1 0:5 / /proc rw - proc proc rw\n\
                           30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw\n";

    #[test]
    fn lowest_limit_of_all_ancestors_applies() {
        let limits = limits_from_files(&[
            ("/proc/self/cgroup", "0::/kubepods.slice/pod7/sunstar\n"),
            ("/proc/self/mountinfo", V2_MOUNTINFO),
            ("/sys/fs/cgroup/kubepods.slice/pod7/sunstar/memory.max", "max\n"),
            ("/sys/fs/cgroup/kubepods.slice/pod7/sunstar/cpu.max", "max 100000\n"),
            ("/sys/fs/cgroup/kubepods.slice/pod7/memory.max", "2147483648\n"),
            ("/sys/fs/cgroup/kubepods.slice/pod7/cpu.max", "150000 100000\n"),
            ("/sys/fs/cgroup/kubepods.slice/memory.max", "8589934592\n"),
            ("/sys/fs/cgroup/kubepods.slice/cpu.max", "400000 100000\n"),
        ]);
        assert_eq!(limits, CgroupLimits { memory_bytes: Some(2 << 30), millicpus: Some(1_500) });
    }

    #[test]
    fn a_container_sees_its_own_group_as_the_root() {
        let files = [
            ("/proc/self/cgroup", "0::/\n"),
            ("/proc/self/mountinfo", V2_MOUNTINFO),
            ("/sys/fs/cgroup/memory.max", "1073741824\n"),
            ("/sys/fs/cgroup/memory.high", "536870912\n"),
            ("/sys/fs/cgroup/cpu.max", "200000 100000\n"),
        ];
        let expected = CgroupLimits { memory_bytes: Some(512 << 20), millicpus: Some(2_000) };
        assert_eq!(limits_from_files(&files), expected);
        // The limits are also found by a process that entered the cgroup namespace from outside, and so sees a `/..` path.
        let mut files = files;
        files[0].1 = "0::/../../system.slice\n";
        assert_eq!(limits_from_files(&files), expected);
    }

    #[test]
    fn version_1_has_a_hierarchy_for_each_controller() {
        let limits = limits_from_files(&[
            (
                "/proc/self/cgroup",
                "12:memory:/docker/c0ffee\n5:cpu,cpuacct:/docker/c0ffee\n1:name=systemd:/docker/c0ffee\n0::/\n",
            ),
            (
                "/proc/self/mountinfo",
                "40 30 0:34 /docker/c0ffee /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n\
                 41 30 0:35 / /sys/fs/cgroup/cpu,cpuacct ro - cgroup cgroup rw,cpu,cpuacct\n\
                 42 30 0:36 / /sys/fs/cgroup/systemd ro - cgroup cgroup rw,xattr,name=systemd\n\
                 43 30 0:37 / /sys/fs/cgroup/unified ro - cgroup2 cgroup2 rw\n",
            ),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "268435456\n"),
            ("/sys/fs/cgroup/cpu,cpuacct/docker/c0ffee/cpu.cfs_quota_us", "50000\n"),
            ("/sys/fs/cgroup/cpu,cpuacct/docker/c0ffee/cpu.cfs_period_us", "100000\n"),
            ("/sys/fs/cgroup/cpu,cpuacct/cpu.cfs_quota_us", "-1\n"),
            ("/sys/fs/cgroup/cpu,cpuacct/cpu.cfs_period_us", "100000\n"),
        ]);
        assert_eq!(limits, CgroupLimits { memory_bytes: Some(256 << 20), millicpus: Some(500) });
    }

    #[test]
    fn version_1_tells_the_limit_of_a_hidden_parent() {
        for own in ["9223372036854771712\n", "2000\n", "1000\n"] {
            let limits = limits_from_files(&[
                ("/proc/self/cgroup", "4:memory:/task/box\n"),
                ("/proc/self/mountinfo", "40 30 0:34 /task/box /m rw - cgroup cgroup rw,memory\n"),
                ("/m/memory.limit_in_bytes", own),
                ("/m/memory.stat", "rss 5\nhierarchical_memory_limit 1000\n"),
            ]);
            assert_eq!(limits.memory_bytes, Some(1_000), "{own}");
        }
    }

    #[test]
    fn unlimited_cgroups_yield_no_limits() {
        assert_eq!(limits_from_files(&[]), CgroupLimits::default());
        let limits = limits_from_files(&[
            ("/proc/self/cgroup", "4:memory:/\n"),
            ("/proc/self/mountinfo", "40 30 0:34 / /m rw - cgroup cgroup rw,memory\n"),
            ("/m/memory.limit_in_bytes", "9223372036854771712\n"),
            ("/m/memory.stat", "hierarchical_memory_limit 9223372036854771712\n"),
        ]);
        assert_eq!(limits, CgroupLimits::default());
    }
}

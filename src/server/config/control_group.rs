//! What control groups leave of the machine: memory and CPU time, by either version, all levels counted.
//!
//! ```text
//!  /proc/self/cgroup      in which group the process is, for each hierarchy
//!  /proc/self/mountinfo   where each hierarchy is mounted, and from which group on
//!  <mount>/…/a/b          the limits of b, of a, and so on up: the tightest counts
//! ```
//!
//! Source: cgroups(7), the kernel's `admin-guide/cgroup-v2` and `cgroup-v1`.

/// What the control groups of a process allow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Allowance {
    /// Bytes of memory, if there is a limit.
    pub(crate) memory: Option<u64>,
    /// Thousandths of a CPU, on average, if there is a quota.
    pub(crate) millicpus: Option<u64>,
}

/// A hierarchy of groups, as it is mounted.
struct Hierarchy<'a> {
    /// The controllers of version 1; none: version 2, which has all.
    controllers: Vec<&'a str>,
    /// The group that is seen at `point`.
    root: &'a str,
    point: &'a str,
}

impl Allowance {
    /// Looks at files through `read`, which gives the text at a path, if there is one.
    pub(crate) fn look(read: impl Fn(&str) -> Option<String>) -> Self {
        let membership = read("/proc/self/cgroup").unwrap_or_default();
        let mounts = read("/proc/self/mountinfo").unwrap_or_default();
        let mut allowance = Self::default();
        for hierarchy in mounts.lines().filter_map(Hierarchy::parse) {
            let Some(group) = hierarchy.group_of(&membership) else { continue };
            for directory in hierarchy.directories(group) {
                let text = |file: &str| read(&format!("{directory}/{file}"));
                let level = if hierarchy.controllers.is_empty() {
                    Self { memory: memory_2(&text), millicpus: cpu_2(&text) }
                } else {
                    Self { memory: memory_1(&text), millicpus: cpu_1(&text) }
                };
                allowance.tighten(level);
            }
        }
        allowance
    }

    fn tighten(&mut self, other: Self) {
        let least = |one: Option<u64>, other: Option<u64>| one.into_iter().chain(other).min();
        self.memory = least(self.memory, other.memory);
        self.millicpus = least(self.millicpus, other.millicpus);
    }
}

impl<'a> Hierarchy<'a> {
    /// A line of mountinfo, if it is of control groups: `36 35 0:31 ROOT POINT OPTIONS … - TYPE SOURCE SUPER`.
    fn parse(line: &'a str) -> Option<Self> {
        let (mount, system) = line.split_once(" - ")?;
        let mut mount = mount.split(' ').skip(3);
        let (root, point) = (mount.next()?, mount.next()?);
        let mut system = system.split(' ');
        let controllers = match system.next()? {
            "cgroup2" => Vec::new(),
            // Beside them stand options, and a name for one without controllers.
            "cgroup" => system.nth(1)?.split(',').collect(),
            _ => return None,
        };
        Some(Self { controllers, root, point })
    }

    /// The group of the process here: `0::/a/b`, or `4:cpu,cpuacct:/a/b`.
    fn group_of<'b>(&self, membership: &'b str) -> Option<&'b str> {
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

    /// The directories of `group` and of those above it, as far as they are seen.
    fn directories(&self, group: &str) -> Vec<String> {
        // A container may see its own group at the mount's top, and be told the path outside of it.
        let below = group.strip_prefix(self.root.trim_end_matches('/')).unwrap_or_default();
        let below = if below.starts_with("/..") { "" } else { below.trim_end_matches('/') };
        let mut directories = vec![format!("{}{below}", self.point)];
        let ends = below.rmatch_indices('/').map(|(end, _)| &below[..end]);
        directories.extend(ends.map(|above| format!("{}{above}", self.point)));
        directories
    }
}

type Text<'a> = &'a dyn Fn(&str) -> Option<String>;

fn number(text: &str) -> Option<u64> {
    text.trim().parse().ok()
}

/// Past `memory.high` the kernel slows the process down until it gives memory back, which it cannot.
fn memory_2(text: Text<'_>) -> Option<u64> {
    let limits = ["memory.max", "memory.high"].map(|file| number(&text(file)?));
    limits.into_iter().flatten().min()
}

/// `max 100000` or `150000 100000`: µs of CPU time in a period, and the period.
fn cpu_2(text: Text<'_>) -> Option<u64> {
    let text = text("cpu.max")?;
    let (quota, period) = text.trim().split_once(' ')?;
    millicpus(number(quota)?, number(period)?)
}

/// Without a limit it is a number that no machine reaches.
fn memory_1(text: Text<'_>) -> Option<u64> {
    number(&text("memory.limit_in_bytes")?).filter(|&bytes| bytes < 1 << 62)
}

/// Without a quota it is -1.
fn cpu_1(text: Text<'_>) -> Option<u64> {
    millicpus(number(&text("cpu.cfs_quota_us")?)?, number(&text("cpu.cfs_period_us")?)?)
}

fn millicpus(quota: u64, period: u64) -> Option<u64> {
    quota.saturating_mul(1_000).checked_div(period)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn look(files: &[(&str, &str)]) -> Allowance {
        let find = |path: &str| files.iter().find(|(name, _)| *name == path);
        Allowance::look(|path| find(path).map(|(_, text)| (*text).to_owned()))
    }

    const UNIFIED: &str = "22 1 0:5 / /proc rw - proc proc rw\n\
                           30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw\n";

    #[test]
    fn the_tightest_level_counts() {
        let allowance = look(&[
            ("/proc/self/cgroup", "0::/kubepods.slice/pod7/sunstar\n"),
            ("/proc/self/mountinfo", UNIFIED),
            ("/sys/fs/cgroup/kubepods.slice/pod7/sunstar/memory.max", "max\n"),
            ("/sys/fs/cgroup/kubepods.slice/pod7/sunstar/cpu.max", "max 100000\n"),
            ("/sys/fs/cgroup/kubepods.slice/pod7/memory.max", "2147483648\n"),
            ("/sys/fs/cgroup/kubepods.slice/pod7/cpu.max", "150000 100000\n"),
            ("/sys/fs/cgroup/kubepods.slice/memory.max", "8589934592\n"),
            ("/sys/fs/cgroup/kubepods.slice/cpu.max", "400000 100000\n"),
        ]);
        assert_eq!(allowance, Allowance { memory: Some(2 << 30), millicpus: Some(1_500) });
    }

    #[test]
    fn a_container_sees_its_own_group_as_the_root() {
        let files = [
            ("/proc/self/cgroup", "0::/\n"),
            ("/proc/self/mountinfo", UNIFIED),
            ("/sys/fs/cgroup/memory.max", "1073741824\n"),
            ("/sys/fs/cgroup/memory.high", "536870912\n"),
            ("/sys/fs/cgroup/cpu.max", "200000 100000\n"),
        ];
        let expected = Allowance { memory: Some(512 << 20), millicpus: Some(2_000) };
        assert_eq!(look(&files), expected);
        // Joined from outside.
        let mut files = files;
        files[0].1 = "0::/../../system.slice\n";
        assert_eq!(look(&files), expected);
    }

    #[test]
    fn version_1_has_a_hierarchy_for_each_controller() {
        let allowance = look(&[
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
        assert_eq!(allowance, Allowance { memory: Some(256 << 20), millicpus: Some(500) });
    }

    #[test]
    fn without_limits_there_are_none() {
        assert_eq!(look(&[]), Allowance::default());
        let allowance = look(&[
            ("/proc/self/cgroup", "4:memory:/\n"),
            ("/proc/self/mountinfo", "40 30 0:34 / /m rw - cgroup cgroup rw,memory\n"),
            ("/m/memory.limit_in_bytes", "9223372036854771712\n"),
        ]);
        assert_eq!(allowance, Allowance::default());
    }
}

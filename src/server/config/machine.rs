//! Detects the CPUs and memory available to this process, from which defaults are derived.

use std::fs;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use super::cpu_list;
use crate::io::CgroupLimits;

/// The CPUs and memory available to this process.
#[derive(Clone, Debug)]
pub(crate) struct MachineResources {
    /// The CPUs the process may run on, ascending.
    pub(crate) cpus: Vec<usize>,
    /// The cgroup CPU quota in whole CPUs (at least 1), if it is less than the number of allowed CPUs.
    pub(crate) cpu_quota: Option<usize>,
    /// Bytes of memory: the machine's, or what its control groups allow if that is less.
    pub(crate) memory_bytes: u64,
}

impl MachineResources {
    /// Detects the available resources. If detection fails, assumes one CPU or no cgroup limit.
    pub(crate) fn detect() -> Self {
        let system = rustix::system::sysinfo();
        let physical = system.totalram.saturating_mul(u64::from(system.mem_unit.max(1)));
        // An LXC container may show its memory limit only in `/proc/meminfo`.
        let shown = fs::read_to_string("/proc/meminfo").ok().and_then(|text| total_memory(&text));
        let physical = shown.map_or(physical, |bytes| bytes.min(physical));
        let limits = CgroupLimits::detect(|path| fs::read_to_string(path).ok());
        Self::with_limits(allowed_cpus(), physical, limits)
    }

    pub(crate) fn check_cpus_allowed(&self, cpus: &[usize]) -> Result<(), String> {
        let Some(cpu) = cpus.iter().find(|cpu| !self.cpus.contains(cpu)) else { return Ok(()) };
        let allowed = cpu_list::format(&self.cpus);
        Err(format!("CPU {cpu} is not allowed to this process: it may use {allowed}"))
    }

    /// Restricts this thread, and all threads that it later spawns, to `cpus`.
    ///
    /// # Errors
    /// If `sched_setaffinity` fails. The call is skipped if it would change nothing, since some containers forbid it.
    pub(crate) fn set_affinity(&self, cpus: &[usize]) -> Result<(), String> {
        if self.cpus.iter().all(|cpu| cpus.contains(cpu)) {
            return Ok(());
        }
        let mut set = CpuSet::new();
        for &cpu in cpus {
            set.set(cpu);
        }
        sched_setaffinity(None, &set).map_err(|error| {
            format!("--cpuset needs sched_setaffinity, which fails ({error}): allow that call, or drop --cpuset")
        })
    }

    fn with_limits(cpus: Vec<usize>, physical: u64, limits: CgroupLimits) -> Self {
        // Round the CPU quota down, because a core with only part of a CPU would be throttled within its event loop.
        let whole = limits.millicpus.and_then(|cpus| usize::try_from(cpus / 1_000).ok());
        let cpu_quota = whole.map(|whole| whole.max(1)).filter(|&whole| whole < cpus.len());
        let memory_bytes = limits.memory_bytes.map_or(physical, |it| it.min(physical));
        Self { cpus, cpu_quota, memory_bytes }
    }
}

/// The bytes of `MemTotal` in the text of `/proc/meminfo`.
fn total_memory(meminfo: &str) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kibibytes: u64 = total.trim().strip_suffix(" kB")?.parse().ok()?;
    kibibytes.checked_mul(1 << 10).filter(|&bytes| bytes > 0)
}

fn allowed_cpus() -> Vec<usize> {
    let Ok(set) = sched_getaffinity(None) else { return vec![0] };
    let cpus: Vec<usize> = (0..CpuSet::MAX_CPU).filter(|&cpu| set.is_set(cpu)).collect();
    if cpus.is_empty() { vec![0] } else { cpus }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detection_finds_cpus_and_memory() {
        let machine = MachineResources::detect();
        assert!(!machine.cpus.is_empty() && machine.memory_bytes > 1 << 20, "{machine:?}");
    }

    #[test]
    fn the_memory_of_a_system_container_is_read_from_meminfo() {
        assert_eq!(total_memory("MemTotal:  1048576 kB\nMemFree:  7 kB\n"), Some(1 << 30));
        assert_eq!([total_memory(""), total_memory("MemTotal: 0 kB")], [None; 2]);
    }

    #[test]
    fn cgroup_limits_reduce_cpus_and_memory() {
        let machine = |millicpus, memory| {
            let limits = CgroupLimits { millicpus: Some(millicpus), memory_bytes: Some(memory) };
            MachineResources::with_limits((0..8).collect(), 1 << 34, limits)
        };
        for (millicpus, quota) in
            [(500, Some(1)), (1_500, Some(1)), (7_999, Some(7)), (8_000, None), (64_000, None)]
        {
            assert_eq!(machine(millicpus, 1).cpu_quota, quota, "{millicpus}");
        }
        assert_eq!(machine(1, 1 << 30).memory_bytes, 1 << 30);
        assert_eq!(machine(1, 1 << 40).memory_bytes, 1 << 34);
    }
}

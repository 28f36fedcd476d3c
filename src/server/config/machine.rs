//! What the machine gives this process: the bounds that defaults are taken from.

use std::fs;

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use super::control_group::Allowance;
use super::cpu_list;

/// What the machine gives this process.
#[derive(Clone, Debug)]
pub(crate) struct Machine {
    /// The CPUs the process may run on, ascending.
    pub(crate) cpus: Vec<usize>,
    /// How many of them it may keep busy, if its control groups allow fewer; at least one.
    pub(crate) quota: Option<usize>,
    /// Bytes of memory: the machine's, or what its control groups allow if that is less.
    pub(crate) memory: u64,
}

impl Machine {
    /// Looks. What cannot be found out counts as one CPU, or as no bound by control groups.
    pub(crate) fn look() -> Self {
        let system = rustix::system::sysinfo();
        let physical = system.totalram.saturating_mul(u64::from(system.mem_unit.max(1)));
        // An LXC container may show its limit only here.
        let shown = fs::read_to_string("/proc/meminfo").ok().and_then(|text| total_memory(&text));
        let physical = shown.map_or(physical, |bytes| bytes.min(physical));
        let allowance = Allowance::look(|path| fs::read_to_string(path).ok());
        Self::with(allowed_cpus(), physical, allowance)
    }

    /// Checks that this process may run on all of `cpus`.
    pub(crate) fn check_allowed(&self, cpus: &[usize]) -> Result<(), String> {
        let Some(cpu) = cpus.iter().find(|cpu| !self.cpus.contains(cpu)) else { return Ok(()) };
        let allowed = cpu_list::format(&self.cpus);
        Err(format!("CPU {cpu} is not allowed to this process: it may use {allowed}"))
    }

    /// Keeps this thread, and all that it starts from now on, on `cpus`.
    ///
    /// # Errors
    /// If the system refuses. It is not asked if that would change nothing, since some containers forbid the call.
    pub(crate) fn confine_to(&self, cpus: &[usize]) -> Result<(), String> {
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

    fn with(cpus: Vec<usize>, physical: u64, allowance: Allowance) -> Self {
        // A core that is begun and not paid for would be stopped in the middle of its turns.
        let whole = allowance.millicpus.and_then(|cpus| usize::try_from(cpus / 1_000).ok());
        let quota = whole.map(|whole| whole.max(1)).filter(|&whole| whole < cpus.len());
        Self { quota, memory: allowance.memory.map_or(physical, |it| it.min(physical)), cpus }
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
    fn this_machine_has_something() {
        let machine = Machine::look();
        assert!(!machine.cpus.is_empty() && machine.memory > 1 << 20, "{machine:?}");
    }

    #[test]
    fn the_memory_of_a_system_container_is_read_from_meminfo() {
        assert_eq!(total_memory("MemTotal:  1048576 kB\nMemFree:  7 kB\n"), Some(1 << 30));
        assert_eq!([total_memory(""), total_memory("MemTotal: 0 kB")], [None; 2]);
    }

    #[test]
    fn control_groups_leave_less_of_it() {
        let machine = |millicpus, memory| {
            let allowance = Allowance { millicpus: Some(millicpus), memory: Some(memory) };
            Machine::with((0..8).collect(), 1 << 34, allowance)
        };
        for (millicpus, quota) in
            [(500, Some(1)), (1_500, Some(1)), (7_999, Some(7)), (8_000, None), (64_000, None)]
        {
            assert_eq!(machine(millicpus, 1).quota, quota, "{millicpus}");
        }
        assert_eq!(machine(1, 1 << 30).memory, 1 << 30);
        assert_eq!(machine(1, 1 << 40).memory, 1 << 34);
    }
}

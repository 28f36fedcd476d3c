//! CPU load statistics from `/proc`. Each function returns `None` if the data is unavailable.

use std::fs::read_to_string;

use sunstar_base::Micros;

/// Returns the total time that this thread was runnable but waiting, because of contention or its CPU quota.
///
/// Source: the kernel's `scheduler/sched-stats`.
pub(crate) fn run_queue_time() -> Option<Micros> {
    let text = read_to_string("/proc/thread-self/schedstat").ok()?;
    Some(Micros(text.split(' ').nth(1)?.parse::<u64>().ok()? / 1_000))
}

/// How long these CPUs have been idle, in sum.
pub(crate) fn idle_time(cpus: &[usize]) -> Option<Micros> {
    let ticks = idle_ticks_in(&read_to_string("/proc/stat").ok()?, cpus);
    Some(Micros(ticks * 1_000_000 / rustix::param::clock_ticks_per_second()))
}

/// Returns an ID derived from the kernel's boot ID, which containers on one machine share.
pub(crate) fn machine_id() -> Option<u32> {
    u32::from_str_radix(read_to_string("/proc/sys/kernel/random/boot_id").ok()?.get(..8)?, 16).ok()
}

/// Adds up the idle ticks of `cpus` in the text of `/proc/stat`. Source: `idle` and `iowait` in
/// `proc_stat(5)`.
fn idle_ticks_in(text: &str, cpus: &[usize]) -> u64 {
    let idle = |line: &str| -> Option<u64> {
        let (cpu, times) = line.strip_prefix("cpu")?.split_once(' ')?;
        cpus.contains(&cpu.parse().ok()?).then_some(())?;
        times.split(' ').skip(3).take(2).map(|ticks| ticks.parse::<u64>().ok()).sum()
    };
    text.lines().filter_map(idle).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_cpus_count() {
        let text = "cpu  9 9 9 700 70 9\ncpu0 3 3 3 100 10 3\ncpu1 3 3 3 200 20 3\ncpu2 3 3 3 400 40 3\nintr 5";
        assert_eq!(idle_ticks_in(text, &[0, 2]), 550);
    }
}

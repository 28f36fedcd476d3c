//! CPU time, user and system, of this process and of others.
//!
//! Seconds of CPU per million operations are the steadiest figure on a shared machine, and they
//! decide throughput on a busy one.

use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_getcpuclockid};
use nix::unistd::Pid;

use crate::error::BenchError;

/// Returns the CPU time that this process has used.
pub(crate) fn own() -> Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::try_from(time).expect("CPU time is not negative")
}

/// Returns the CPU time that the processes have used together, all threads included.
///
/// # Errors
/// If one of them is gone: its time would be missing from the sum.
pub(crate) fn of(processes: &[u32]) -> Result<Duration, BenchError> {
    processes.iter().map(|pid| of_one(*pid)).sum()
}

/// Returns the result of `work`, and the CPU seconds that the processes used meanwhile.
///
/// # Errors
/// If `work` fails, or one of them is gone.
pub(crate) fn during<T>(
    processes: &[u32],
    work: impl FnOnce() -> Result<T, BenchError>,
) -> Result<(T, f64), BenchError> {
    during_each(processes, work).map(|(result, seconds)| (result, seconds.iter().sum()))
}

/// Returns the result of `work`, and the CPU seconds that each of the processes used meanwhile.
///
/// # Errors
/// If `work` fails, or one of them is gone.
pub(crate) fn during_each<T>(
    processes: &[u32],
    work: impl FnOnce() -> Result<T, BenchError>,
) -> Result<(T, Vec<f64>), BenchError> {
    let times = || processes.iter().copied().map(of_one).collect::<Result<Vec<_>, _>>();
    let (before, result, after) = (times()?, work()?, times()?);
    let used = after.into_iter().zip(before).map(|(after, before)| after.saturating_sub(before));
    Ok((result, used.map(|time| time.as_secs_f64()).collect()))
}

/// Waits until the processes are nearly idle, but at most `timeout`: a snapshot or a lagging replica would
/// otherwise disturb the next measurement.
///
/// # Errors
/// If one of them is gone.
pub(crate) fn await_idle(processes: &[u32], timeout: Duration) -> Result<(), BenchError> {
    await_idle_for(processes, Duration::from_millis(50), timeout)
}

/// Like `await_idle`, for processes that need to be nearly idle only for `window`.
///
/// # Errors
/// If one of them is gone.
pub(crate) fn await_idle_for(
    processes: &[u32],
    window: Duration,
    timeout: Duration,
) -> Result<(), BenchError> {
    let began = Instant::now();
    loop {
        let before = of(processes)?;
        std::thread::sleep(window);
        if of(processes)?.saturating_sub(before) < window / 5 || began.elapsed() >= timeout {
            return Ok(());
        }
    }
}

/// Returns the CPU time that children of this process have used who have ended and were waited for.
///
/// # Errors
/// If the system does not say.
pub(crate) fn of_ended_children() -> Result<Duration, BenchError> {
    let path = "/proc/self/stat";
    let stat = std::fs::read_to_string(path).map_err(BenchError::io(path))?;
    let ticks = ticks(&stat)
        .ok_or_else(|| BenchError::Failed(format!("{path}: not understood: {stat}")))?;
    Ok(Duration::from_millis(ticks * 1_000 / rustix::param::clock_ticks_per_second()))
}

fn of_one(pid: u32) -> Result<Duration, BenchError> {
    let clock = clock_getcpuclockid(Pid::from_raw(pid.cast_signed()));
    clock.and_then(ClockId::now).map(Duration::from).map_err(|error| {
        BenchError::Failed(format!("CPU time of process {pid}: {error}: did it end?"))
    })
}

/// Where the children's user time lies in `/proc/PID/stat` behind the program's name; their system time
/// follows (proc(5), fields 16 and 17).
const CHILDREN: usize = 13;

/// Returns the children's user plus system time, in clock ticks.
///
/// The second field is the program's name in parentheses and may itself hold spaces and parentheses.
fn ticks(stat: &str) -> Option<u64> {
    let (_, after_name) = stat.rsplit_once(')')?;
    let mut fields = after_name.split_ascii_whitespace().skip(CHILDREN);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_user_plus_system_whatever_the_name() {
        let stat = "4711 (a b) c) S 1 4711 4711 0 -1 4194560 1 0 0 0 250 31 7 9 20 0 9 0 1 2 3";
        assert_eq!(ticks(stat), Some(16));
        assert_eq!(ticks("4711 (etcd) S 1 2"), None);
        assert_eq!(ticks(""), None);
    }

    #[test]
    fn this_process_has_used_some_time() {
        let before = own();
        let mut sum = 0_u64;
        while own() == before {
            sum = std::hint::black_box(sum.wrapping_add(1));
        }
        assert!(own() > before);
        assert!(of(&[std::process::id()]).expect("it runs") > before);
    }

    #[test]
    fn a_process_that_is_gone_is_an_error() {
        // Larger than any pid the kernel gives out.
        assert!(of(&[1 << 23]).is_err());
    }
}

//! What `/proc` says of a process.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use crate::error::BenchError;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// Lowers the peak of a process to its present memory.
pub(crate) fn reset_peak(pid: u32) -> Result<(), BenchError> {
    // Source: proc_pid_clear_refs(5).
    let path = format!("/proc/{pid}/clear_refs");
    std::fs::write(&path, "5").map_err(BenchError::io(&path))
}

/// Runs `work`, and returns the most KiB that a process and its children held meanwhile. Shared pages count once.
pub(crate) fn peak_with_children<T>(
    pid: u32,
    work: impl FnOnce() -> Result<T, BenchError>,
) -> Result<(T, u64), BenchError> {
    reset_peak(pid)?;
    thread::scope(|scope| {
        let (running, ended) = channel::<()>();
        let sampler = scope.spawn(move || {
            let mut peak = resident_with_children(pid);
            while ended.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                peak = peak.max(resident_with_children(pid));
            }
            peak
        });
        let result = work()?;
        drop(running);
        let peak = sampler.join().expect("sampling does not panic");
        Ok((result, peak.max(counter(pid, "status", "VmHWM")?)))
    })
}

/// A process that has just ended counts as nothing.
fn resident_with_children(pid: u32) -> u64 {
    counter(pid, "status", "VmRSS").unwrap_or(0) + private_to_children(pid)
}

fn private_to_children(pid: u32) -> u64 {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|&other| counter(other, "status", "PPid").is_ok_and(|it| it == u64::from(pid)))
        .filter_map(|child| counter(child, "smaps_rollup", "Private_Dirty").ok())
        .sum()
}

/// The number after `name` in a file of `/proc/PID`.
pub(crate) fn counter(pid: u32, file: &str, name: &str) -> Result<u64, BenchError> {
    let path = format!("/proc/{pid}/{file}");
    let text = std::fs::read_to_string(&path).map_err(BenchError::io(&path))?;
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let number = value.map(|it| it.trim().trim_end_matches(" kB").parse());
    number.and_then(Result::ok).ok_or_else(|| BenchError::Failed(format!("{path} has no {name}")))
}

/// How many descriptors a process has open.
pub(crate) fn descriptors(pid: u32) -> Result<u64, BenchError> {
    let path = format!("/proc/{pid}/fd");
    Ok(std::fs::read_dir(&path).map_err(BenchError::io(&path))?.count() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_of_a_process_are_read_with_or_without_a_unit() {
        let pid = std::process::id();
        assert!(counter(pid, "status", "VmHWM").unwrap() > 0);
        assert_eq!(counter(pid, "status", "Tgid").unwrap(), u64::from(pid));
        assert!(counter(pid, "status", "Nothing").is_err());
    }

    #[test]
    fn the_pages_of_a_child_count_for_its_parent() {
        assert!(private_to_children(std::os::unix::process::parent_id()) > 0);
        assert_eq!(private_to_children(u32::MAX), 0);
    }
}

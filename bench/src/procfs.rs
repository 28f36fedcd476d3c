//! What `/proc` says of a process.

use crate::error::BenchError;

/// Lowers the peak of a process to its present memory.
pub(crate) fn reset_peak(pid: u32) -> Result<(), BenchError> {
    // Source: proc_pid_clear_refs(5).
    let path = format!("/proc/{pid}/clear_refs");
    std::fs::write(&path, "5").map_err(BenchError::io(&path))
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
}

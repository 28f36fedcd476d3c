//! The process's use of CPU and memory, and the system's source of secret random bytes.

use std::fs::{File, read_to_string};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::LazyLock;

use rustix::io::retry_on_intr;
use rustix::rand::{GetRandomFlags, getrandom};
use sunstar_base::Micros;

/// The CPU time that the process has used so far, and its memory now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProcessUsage {
    pub(crate) cpu_user: Micros,
    pub(crate) cpu_system: Micros,
    pub(crate) resident_bytes: u64,
}

/// Returns the process's CPU time and memory usage, or zeros if they are unavailable.
pub(crate) fn resource_usage() -> ProcessUsage {
    let text = read_to_string("/proc/self/stat").unwrap_or_default();
    parse_usage(&text).unwrap_or_default()
}

/// Returns the resident memory, or 0. Unlike [`resource_usage`], this does not make the kernel visit every thread.
pub(crate) fn resident_bytes() -> u64 {
    // The file stays open, because opening it costs several times as much as reading it.
    static STATM: LazyLock<io::Result<File>> = LazyLock::new(|| File::open("/proc/self/statm"));
    let mut bytes = [0; 64];
    let length = STATM.as_ref().map_or(0, |file| file.read_at(&mut bytes, 0).unwrap_or(0));
    let text = str::from_utf8(&bytes[..length]).unwrap_or_default();
    let pages = text.split(' ').nth(1).and_then(|it| it.parse::<u64>().ok());
    pages.unwrap_or(0) * rustix::param::page_size() as u64
}

/// Parses the text of `/proc/self/stat`. Source: `proc_pid_stat(5)`.
fn parse_usage(text: &str) -> Option<ProcessUsage> {
    // Skip the parenthesized process name, which may contain any character.
    let (_, after_name) = text.rsplit_once(')')?;
    let field = |number: usize| after_name.split_whitespace().nth(number - 3)?.parse::<u64>().ok();
    let time = |ticks: u64| Micros(ticks * 1_000_000 / rustix::param::clock_ticks_per_second());
    Some(ProcessUsage {
        cpu_user: time(field(14)?),
        cpu_system: time(field(15)?),
        resident_bytes: field(24)? * rustix::param::page_size() as u64,
    })
}

/// Fills `bytes` from the kernel. It opens no file, so it works without `/dev` and at the limit of open files.
pub(crate) fn fill_secure_random(mut bytes: &mut [u8]) {
    while !bytes.is_empty() {
        let filled = retry_on_intr(|| getrandom(&mut *bytes, GetRandomFlags::empty()));
        bytes = &mut bytes[filled.expect("Linux has had `getrandom` since 3.17")..];
    }
}

/// Returns a random number above 0.
pub(crate) fn random_nonzero() -> u64 {
    let mut bytes = [0; 8];
    fill_secure_random(&mut bytes);
    u64::from_le_bytes(bytes).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_is_parsed_with_any_process_name() {
        assert!(resource_usage().resident_bytes > 100_000, "{:?}", resource_usage());
        let text = "7 (a) b) S 1 7 7 0 -1 4194560 90 0 0 0 300 200 0 0 20 0 1 0 5 9999 25 1 1";
        let ticks = rustix::param::clock_ticks_per_second();
        let usage = parse_usage(text).expect("all fields");
        assert_eq!(usage.cpu_user.0 * ticks, 300_000_000);
        assert_eq!(usage.cpu_system.0 * ticks, 200_000_000);
        assert_eq!(usage.resident_bytes, 25 * rustix::param::page_size() as u64);
    }
}

//! Checks of the file system and the disk under the data directory.

use std::path::Path;

use sunstar_base::Micros;

use super::Finding;
use crate::config::NodeConfig;
use crate::node::core_start::LIVE_SEGMENTS_MAX;
use crate::node::disk_profile::DiskProfile;
use crate::node::file_system::{PAGE_CACHE_ADVICE, WriteMode, check_disk};

/// The number of empty log segments that a core creates in advance.
const SPARE_SEGMENTS: u64 = 2;
/// The p99 latency of durable writes above which the check warns.
const P99_WARN_THRESHOLD: Micros = Micros::from_millis(10);
/// The lowest plausible median latency of a durable write. Even the fastest disks are slower.
const PLAUSIBLE_LATENCY_MIN: Micros = Micros(6);
/// The number of durable writes that should fit in an election timeout. An election needs several in a row.
const WRITES_PER_ELECTION_TIMEOUT: u64 = 10;

pub(super) fn run_checks(
    config: &NodeConfig,
    duration: Micros,
) -> (Vec<Finding>, Option<DiskProfile>) {
    // Check the nearest existing ancestor, on whose file system startup would create the directory.
    let directory = config.data_dir.ancestors().find(|path| path.exists());
    let directory = directory.unwrap_or(&config.data_dir);
    let write_path = match check_file_system(directory) {
        Ok(write_path) => write_path,
        Err(error) => return (vec![Finding::failed("file_system", error)], None),
    };
    let file_system = match write_path {
        WriteMode::Direct => Finding::ok("file_system", "supports O_DIRECT"),
        WriteMode::Unknown => {
            Finding::ok("file_system", "too full to be tried").warn_if(true, "Free some space")
        }
        WriteMode::PageCache => {
            Finding::ok("file_system", "has no direct I/O").warn_if(true, PAGE_CACHE_ADVICE)
        }
    };
    let profile = DiskProfile::measure(directory, duration);
    let space = match rustix::fs::statvfs(directory) {
        Ok(status) => check_space(config, status.f_bavail.saturating_mul(status.f_frsize)),
        Err(error) => Finding::failed("disk_space", error),
    };
    let speed = match &profile {
        Ok(profile) => check_speed(profile, write_path, config.election_timeout),
        Err(error) => {
            Finding::failed("disk_speed", format!("{error}: free space, or use another disk"))
        }
    };
    (vec![file_system, space, speed], profile.ok())
}

fn check_file_system(directory: &Path) -> Result<WriteMode, String> {
    tempfile::tempfile_in(directory).map_err(|error| {
        format!(
            "cannot create a file in `{}` ({}): make it writable for this user, or choose another --data-dir",
            directory.display(),
            error.kind()
        )
    })?;
    check_disk(directory).map_err(|error| error.to_string())
}

fn check_space(config: &NodeConfig, free: u64) -> Finding {
    let found = format!("{} MiB free", free >> 20);
    let one_segment_each = config.smp as u64 * config.segment_bytes;
    let remedy = |bytes: u64| format!("{} MiB: free space, or use a larger disk", bytes >> 20);
    let needed = SPARE_SEGMENTS * one_segment_each;
    if free < needed {
        return Finding::failed("disk_space", format!("{found}. The logs need {}", remedy(needed)));
    }
    // Count the memory size twice, because the old snapshot remains until the new one is complete.
    let advised = needed + LIVE_SEGMENTS_MAX as u64 * one_segment_each + 2 * config.memory_bytes;
    let advice = format!("With --memory used up, logs and snapshots take {}", remedy(advised));
    Finding::ok("disk_space", found).warn_if(free < advised, &advice)
}

fn check_speed(profile: &DiskProfile, write_path: WriteMode, election_timeout: Micros) -> Finding {
    let [one, .., most] = profile.durable_writes;
    let found = format!(
        "{} durable writes/s (p50 {} µs, p99 {} µs), {}/s with {} in flight; {} in flight advised",
        one.per_second,
        one.p50_us,
        one.p99_us,
        most.per_second,
        most.in_flight,
        write_path.write_depth(|| profile.saturating_depth()),
    );
    let advised_us = one.p99_us * WRITES_PER_ELECTION_TIMEOUT;
    let timeout_ms = advised_us.div_ceil(1_000);
    Finding::ok("disk_speed", found)
        .warn_if(
            one.p50_us < PLAUSIBLE_LATENCY_MIN.0,
            "No disk is that fast: the file system probably ignores syncs, or lies in memory",
        )
        .warn_if(
            one.p99_us > P99_WARN_THRESHOLD.0,
            "Every write waits for the disk: use a dedicated SSD",
        )
        .warn_if(
            advised_us > election_timeout.0,
            &format!("Elections may time out: set --election-timeout-ms {timeout_ms} on all nodes"),
        )
}

#[cfg(test)]
mod tests {
    use super::super::CheckStatus;
    use super::*;
    use crate::node::disk_profile::WriteBenchmarkResult;

    #[test]
    fn a_slow_disk_draws_a_warning_and_a_very_slow_one_a_longer_timeout() {
        let with_p99 = |p99_us| {
            let sample =
                WriteBenchmarkResult { in_flight: 1, per_second: 9, p50_us: p99_us, p99_us };
            let profile = DiskProfile { durable_writes: [sample; 3] };
            check_speed(&profile, WriteMode::Direct, Micros::from_secs(1))
        };
        assert_eq!(with_p99(900).grade, CheckStatus::Ok);
        assert_eq!(with_p99(20_000).grade, CheckStatus::Warn);
        assert!(with_p99(2).message.contains("ignores syncs"));
        assert!(!with_p99(20_000).message.contains("--election-timeout-ms"));
        assert!(with_p99(250_000).message.contains("--election-timeout-ms 2500 "));
    }
}

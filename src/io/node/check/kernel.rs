//! Checks of `io_uring`, the limits of the process, and the clocks.

use std::fs;

use sunstar_admin::EXECUTOR_MEMLOCK;

use super::Finding;
use crate::config::{IoBackend, NodeConfig};
use crate::node::backend::{memlock_limit, open_glommio, open_io_uring, raise_memlock};
use crate::node::preflight::{check_syscalls, raise_descriptor_limit};
use crate::system::{Features, is_clock_synchronized};

/// The recommended descriptor limit. Ordinary connection pools can exhaust a lower one.
const DESCRIPTORS_ADVISED: u64 = 10_000;
const CLOCK_SOURCE_PATH: &str = "/sys/devices/system/clocksource/clocksource0/current_clocksource";

pub(super) fn run_checks(config: &NodeConfig) -> Vec<Finding> {
    let calls = check_syscalls(config.overprovisioned).map(|()| "allowed");
    vec![
        // Check open files and locked memory first, because those checks raise the rlimits as startup does.
        check_open_files(config.smp),
        check_locked_memory(config.io_backend),
        check_io_uring(config),
        Finding::from_result("system_calls", calls),
        check_clock(
            fs::read_to_string(CLOCK_SOURCE_PATH).ok().as_deref(),
            is_clock_synchronized().ok(),
        ),
    ]
}

fn check_open_files(cores: usize) -> Finding {
    let limit = raise_descriptor_limit(cores);
    Finding::from_result("open_files", limit.as_ref()).warn_if(
        limit.is_ok_and(|limit| limit < DESCRIPTORS_ADVISED),
        "Each connection takes one: raise the limit with `ulimit -n` or LimitNOFILE=",
    )
}

fn check_locked_memory(backend: IoBackend) -> Finding {
    raise_memlock();
    let found = match memlock_limit() {
        u64::MAX => "unlimited".to_owned(),
        bytes => format!("{} KiB", bytes >> 10),
    };
    Finding::ok("locked_memory", found).warn_if(
        memlock_limit() < EXECUTOR_MEMLOCK && backend != IoBackend::Epoll,
        "Rings may not fit: raise the limit with `ulimit -l` or LimitMEMLOCK=",
    )
}

fn check_io_uring(config: &NodeConfig) -> Finding {
    if config.io_backend == IoBackend::Epoll {
        return Finding::ok("io_uring", "not used: the node runs on epoll, as --io-backend says");
    }
    let ring = open_io_uring(config, Features::ALL);
    if let Err(error) = &ring
        && config.io_backend.may_fall_back()
    {
        let found =
            Finding::ok("io_uring", "not available: the node runs on epoll, which is slower");
        return found.warn_if(true, &error.to_string());
    }
    if config.io_backend.is_glommio() {
        return match open_glommio(config.io_backend, config.smp) {
            Err(error) if config.io_backend.may_fall_back() => {
                Finding::ok("io_uring", "available, but the node falls back from glommio")
                    .warn_if(true, &error.to_string())
            }
            opened => Finding::from_result(
                "io_uring",
                opened.map(|_| "available: the cores run on glommio".to_owned()),
            ),
        };
    }
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    Finding::from_result("io_uring", ring.as_ref().map(|_| format!("available in Linux {release}")))
        .warn_if(
            ring.is_ok_and(|ring| ring.features() != Features::ALL),
            "Some features are missing, so requests cost more CPU time: use Linux 6.1 or later",
        )
}

/// Grades the clock's source and synchronization, either of which a container may hide.
fn check_clock(source: Option<&str>, is_synchronized: Option<bool>) -> Finding {
    let source = source.map_or("unknown", str::trim);
    let state = match is_synchronized {
        Some(true) => "synchronized",
        Some(false) => "not synchronized",
        None => "synchronization unknown",
    };
    Finding::ok("clock", format!("source {source}, {state}"))
        .warn_if(
            is_synchronized == Some(false),
            "EXPIREAT and certificates need the right date: run chrony or systemd-timesyncd",
        )
        .warn_if(
            ["hpet", "acpi_pm", "jiffies", "refined-jiffies"].contains(&source),
            "This source is slow or coarse: boot with clocksource=tsc if the CPU supports it",
        )
}

#[cfg(test)]
mod tests {
    use super::super::CheckStatus;
    use super::*;

    #[test]
    fn only_a_clock_known_to_be_bad_draws_a_warning() {
        assert_eq!(check_clock(Some("tsc\n"), Some(true)).grade, CheckStatus::Ok);
        assert_eq!(check_clock(None, None).grade, CheckStatus::Ok);
        assert_eq!(check_clock(Some("hpet\n"), Some(true)).grade, CheckStatus::Warn);
        assert_eq!(check_clock(Some("tsc\n"), Some(false)).grade, CheckStatus::Warn);
    }
}

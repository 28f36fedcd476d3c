//! Chooses between `io_uring` and `epoll`, and opens each core's ring.

use std::io;

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use sunstar_admin::EXECUTOR_MEMLOCK;

use super::preflight::{PreflightError, RETRY_ATTEMPTS, with_retries};
use crate::config::{IoBackend, NodeConfig, ReactorBackend};
use crate::system::{Features, Ring, probe_io_uring};

/// The attempts (half a second in total) to get locked memory before falling back to `epoll`. The previous run's rings
/// are freed with a delay, and other processes may never free theirs.
const MEMLOCK_ATTEMPTS: u32 = 25;

/// Returns the I/O backend to use, falling back to `Epoll` if `io_uring` is unavailable.
///
/// # Errors
/// If `io_uring` is required but unavailable.
pub(super) fn choose_backend(wanted: IoBackend) -> Result<IoBackend, PreflightError> {
    raise_memlock();
    if wanted == IoBackend::Epoll {
        tracing::info!("running on epoll, as --io-backend says");
    }
    let probed = try_io_uring(wanted, || retry_on_memlock(wanted, probe_io_uring))?;
    Ok(probed.map_or(IoBackend::Epoll, |()| wanted))
}

/// Opens the `io_uring` of this thread's core. Returns `None` if the core must use `epoll`, which can happen even if
/// other cores had enough locked memory.
pub(super) fn core_io_uring(config: &NodeConfig) -> Result<Option<Ring>, PreflightError> {
    let features = match config.reactor_backend {
        ReactorBackend::IoUring => Features::ALL,
        ReactorBackend::IoUringBasic => Features::NONE,
    };
    try_io_uring(config.io_backend, || open_io_uring(config, features))
}

pub(super) fn open_io_uring(config: &NodeConfig, wanted: Features) -> Result<Ring, PreflightError> {
    // Some kernels count a ring as locked memory: 12 KiB for a small one, 40 KiB for a large.
    let entries = if memlock_limit() / config.smp as u64 >= 128 << 10 { 256 } else { 32 };
    retry_on_memlock(config.io_backend, || Ring::io_uring(entries, wanted))
}

/// Runs the `io_uring` setup `attempt` unless `epoll` is configured. Returns `None` if `epoll` is to be used.
fn try_io_uring<T>(
    wanted: IoBackend,
    attempt: impl FnOnce() -> Result<T, PreflightError>,
) -> Result<Option<T>, PreflightError> {
    let warn =
        |error: &PreflightError| tracing::warn!("running on epoll, which is slower: {error}");
    match wanted {
        IoBackend::Auto => Ok(attempt().inspect_err(warn).ok()),
        IoBackend::IoUring => attempt().map(Some),
        IoBackend::Epoll => Ok(None),
    }
}

/// Retries `open` while locked memory is short, and converts its error to a cause and a remedy.
fn retry_on_memlock<T>(
    wanted: IoBackend,
    open: impl Fn() -> io::Result<T>,
) -> Result<T, PreflightError> {
    let explain = |error| match Errno::from_io_error(&error) {
        Some(Errno::NOSYS) => PreflightError::IoUringMissing,
        Some(Errno::PERM | Errno::ACCESS) => PreflightError::IoUringForbidden,
        Some(Errno::NOMEM) => PreflightError::MemlockLimit { limit: memlock_limit() },
        _ => PreflightError::IoUring(error),
    };
    let attempts = if wanted == IoBackend::Auto { MEMLOCK_ATTEMPTS } else { RETRY_ATTEMPTS };
    with_retries(attempts, || open().map_err(explain))
}

/// Bytes that may be locked; `u64::MAX` without a limit.
pub(super) fn memlock_limit() -> u64 {
    getrlimit(Resource::Memlock).current.unwrap_or(u64::MAX)
}

/// Raises a low limit of locked memory as far as is allowed: to the hard limit, and beyond it for a privileged process.
/// Failure is not fatal.
pub(super) fn raise_memlock() {
    if memlock_limit() < EXECUTOR_MEMLOCK {
        let hard = getrlimit(Resource::Memlock).maximum;
        let set = |limit| setrlimit(Resource::Memlock, Rlimit { current: limit, maximum: limit });
        let _ = set(hard.map(|hard| hard.max(EXECUTOR_MEMLOCK))).or_else(|_| set(hard));
    }
}

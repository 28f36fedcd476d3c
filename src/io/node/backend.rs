//! Chooses between `io_uring` and `epoll`, and opens each core's ring.

use std::io;

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use sunstar_admin::EXECUTOR_MEMLOCK;

use super::preflight::{ATTEMPTS, PreflightError, with_retries};
use crate::config::{IoBackend, NodeConfig, ReactorBackend};
use crate::system::{Features, Ring, probe_io_uring};

/// How often a node that may use `epoll` asks for locked memory: for half a second. The memory of its last run's rings
/// comes back with some delay, and that of other processes perhaps never.
const AUTO_ATTEMPTS: u32 = 25;

/// Returns the setting for the node's cores, which is `Epoll` if the machine refuses `io_uring`.
///
/// # Errors
/// If `io_uring` is demanded and refused.
pub(super) fn choose(wanted: IoBackend) -> Result<IoBackend, PreflightError> {
    raise_memlock();
    if wanted == IoBackend::Epoll {
        tracing::info!("running on epoll, as --io-backend says");
    }
    let probed = try_io_uring(wanted, || await_memory(wanted, probe_io_uring))?;
    Ok(probed.map_or(IoBackend::Epoll, |()| wanted))
}

/// Opens the `io_uring` of this thread's core. `None`: the core is to use `epoll`, though locked memory may have been
/// enough for other cores.
pub(super) fn core_io_uring(config: &NodeConfig) -> Result<Option<Ring>, PreflightError> {
    let features = match config.reactor_backend {
        ReactorBackend::IoUring => Features::ALL,
        ReactorBackend::IoUringBasic => Features::NONE,
    };
    try_io_uring(config.io_backend, || open_io_uring(config, features))
}

pub(super) fn open_io_uring(config: &NodeConfig, wanted: Features) -> Result<Ring, PreflightError> {
    // Some kernels count a ring as locked memory: 12 KiB for a small one, 40 KiB for a large.
    let entries = if memlock() / config.smp as u64 >= 128 << 10 { 256 } else { 32 };
    await_memory(config.io_backend, || Ring::io_uring(entries, wanted))
}

/// Returns `None` if `epoll` is demanded, or if `attempt` fails and `epoll` is allowed.
fn try_io_uring<T>(
    wanted: IoBackend,
    attempt: impl FnOnce() -> Result<T, PreflightError>,
) -> Result<Option<T>, PreflightError> {
    let warn = |why: &PreflightError| tracing::warn!("running on epoll, which is slower: {why}");
    match wanted {
        IoBackend::Auto => Ok(attempt().inspect_err(warn).ok()),
        IoBackend::IoUring => attempt().map(Some),
        IoBackend::Epoll => Ok(None),
    }
}

/// Retries `open` while locked memory is short, and converts its error to a cause and a remedy.
fn await_memory<T>(
    wanted: IoBackend,
    open: impl Fn() -> io::Result<T>,
) -> Result<T, PreflightError> {
    let explain = |error| match Errno::from_io_error(&error) {
        Some(Errno::NOSYS) => PreflightError::IoUringMissing,
        Some(Errno::PERM | Errno::ACCESS) => PreflightError::IoUringForbidden,
        Some(Errno::NOMEM) => PreflightError::Memlock { limit: memlock() },
        _ => PreflightError::IoUring(error),
    };
    let attempts = if wanted == IoBackend::Auto { AUTO_ATTEMPTS } else { ATTEMPTS };
    with_retries(attempts, || open().map_err(explain))
}

/// Bytes that may be locked; `u64::MAX` without a limit.
pub(super) fn memlock() -> u64 {
    getrlimit(Resource::Memlock).current.unwrap_or(u64::MAX)
}

/// Raises a low limit of locked memory as far as is allowed: to the hard limit, and beyond it for a
/// privileged process. A node can do with less.
pub(super) fn raise_memlock() {
    if memlock() < EXECUTOR_MEMLOCK {
        let hard = getrlimit(Resource::Memlock).maximum;
        let set = |limit| setrlimit(Resource::Memlock, Rlimit { current: limit, maximum: limit });
        let _ = set(hard.map(|hard| hard.max(EXECUTOR_MEMLOCK))).or_else(|_| set(hard));
    }
}

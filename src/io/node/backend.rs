//! Chooses among `io_uring`, glommio and `epoll`, and opens each core's ring.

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

const ON_EPOLL: &str = "running on epoll, which is slower";
const NOT_ON_GLOMMIO: &str = "falling back from glommio";

/// Returns the I/O backend to use: `wanted`, or what it falls back to on this machine.
///
/// # Errors
/// If `io_uring` or glommio is required but unavailable.
pub(super) fn choose_backend(wanted: IoBackend, cores: usize) -> Result<IoBackend, PreflightError> {
    raise_memlock();
    if wanted == IoBackend::Epoll {
        tracing::info!("running on epoll, as --io-backend says");
        return Ok(wanted);
    }
    if wanted.is_glommio() {
        let opened = or_fall_back(wanted, NOT_ON_GLOMMIO, open_glommio(wanted, cores))?;
        return if opened.is_some() { Ok(wanted) } else { choose_backend(IoBackend::Auto, cores) };
    }
    let probed = or_fall_back(wanted, ON_EPOLL, retry_on_memlock(wanted, probe_io_uring))?;
    Ok(probed.map_or(IoBackend::Epoll, |()| wanted))
}

/// Opens the ring of this thread's core. Returns `None` if the core must use `epoll`. A core may have to fall back even
/// if other cores had enough locked memory.
pub(super) fn open_core_ring(config: &NodeConfig) -> Result<Option<Ring>, PreflightError> {
    let wanted = config.io_backend;
    if wanted.is_glommio()
        && let Some(ring) = or_fall_back(wanted, NOT_ON_GLOMMIO, open_glommio(wanted, config.smp))?
    {
        tracing::info!("a core runs on glommio");
        return Ok(Some(ring));
    }
    let features = match (wanted, config.reactor_backend) {
        (IoBackend::Epoll, _) => return Ok(None),
        (IoBackend::IoUringBasic, _) | (_, ReactorBackend::IoUringBasic) => Features::NONE,
        (_, ReactorBackend::IoUring) => Features::ALL,
    };
    or_fall_back(wanted, ON_EPOLL, open_io_uring(config, features))
}

pub(super) fn open_glommio(wanted: IoBackend, cores: usize) -> Result<Ring, PreflightError> {
    // glommio reports a refusal and a low limit only as text.
    retry_on_memlock(wanted, probe_io_uring)?;
    // Under a mere preference, the first cores must not take the locked memory that the others need for any ring.
    let executors = if wanted.may_fall_back() { cores as u64 } else { 1 };
    if memlock_limit() < executors * EXECUTOR_MEMLOCK {
        return Err(PreflightError::MemlockLimit { limit: memlock_limit() });
    }
    retry_on_memlock(wanted, Ring::glommio)
}

pub(super) fn open_io_uring(config: &NodeConfig, wanted: Features) -> Result<Ring, PreflightError> {
    // Some kernels count a ring as locked memory: 12 KiB for a small one, 40 KiB for a large.
    let entries = if memlock_limit() / config.smp as u64 >= 128 << 10 { 256 } else { 32 };
    retry_on_memlock(config.io_backend, || Ring::io_uring(entries, wanted))
}

/// Turns a failure into `warning` and `None`, if `wanted` allows another backend.
fn or_fall_back<T>(
    wanted: IoBackend,
    warning: &str,
    opened: Result<T, PreflightError>,
) -> Result<Option<T>, PreflightError> {
    if wanted.may_fall_back() {
        return Ok(opened.inspect_err(|error| tracing::warn!("{warning}: {error}")).ok());
    }
    opened.map(Some)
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
    let attempts = if wanted.may_fall_back() { MEMLOCK_ATTEMPTS } else { RETRY_ATTEMPTS };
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

//! Checks that must pass before a node starts. Each error names its cause and remedy.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use rustix::buffer::spare_capacity;
use rustix::event::{EventfdFlags, Timespec, epoll, eventfd};
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{sched_getaffinity, sched_setaffinity};
use sunstar_base::CoreId;
use sunstar_base::limits::CORES_MAX;
use sunstar_wal::{BLOCK, SEGMENT_BYTES_MIN};

use crate::config::NodeConfig;
use crate::data_dir::DataDirError;
use crate::ring::Listeners;

/// Why a node cannot start here.
#[derive(Debug, thiserror::Error)]
pub enum PreflightError {
    /// The kernel has no `io_uring`.
    #[error(
        "io_uring is missing: it needs Linux 5.11 or later, built with CONFIG_IO_URING. In a \
         container a seccomp profile may hide it: use one that allows it, such as Sunstar's seccomp.json"
    )]
    IoUringMissing,
    /// A seccomp profile or a sysctl forbids `io_uring`.
    #[error(
        "io_uring is forbidden here. In a container: Docker's and containerd's default seccomp \
         profiles block it; run with `--security-opt seccomp=unconfined` or a profile that allows \
         io_uring_setup, io_uring_enter and io_uring_register, such as Sunstar's seccomp.json. On the host: check `sysctl \
         kernel.io_uring_disabled`, it must be 0 (or 1 for members of kernel.io_uring_group)"
    )]
    IoUringForbidden,
    /// The locked memory limit is too low even for a small ring.
    #[error(
        "io_uring cannot lock the memory it needs ({limit} bytes are allowed): raise the limit with \
         `ulimit -l unlimited`, LimitMEMLOCK=infinity in a systemd unit, or `--ulimit memlock=-1` \
         for a container"
    )]
    MemlockLimit {
        /// The bytes that may be locked.
        limit: u64,
    },
    /// A required system call other than `io_uring` is forbidden.
    #[error(
        "the system call {call} fails here ({source}). In a container a seccomp profile blocks it: allow it, or \
         run with `--security-opt seccomp=unconfined`{instead}"
    )]
    SyscallForbidden {
        /// The system call's name.
        call: &'static str,
        /// Advice on how to run without the forbidden system call, for the error message; may be empty.
        instead: &'static str,
        /// The system's error.
        source: io::Error,
    },
    /// The file descriptor limit is too low.
    #[error(
        "{cores} cores need at least {needed} open files and sockets, and {limit} are allowed: raise the limit \
         with `ulimit -n`, LimitNOFILE= in a systemd unit, or `--ulimit nofile=` for a container; or lower --smp"
    )]
    DescriptorLimit {
        /// The node's number of cores.
        cores: usize,
        /// The descriptors that the node needs to serve at all.
        needed: u64,
        /// The descriptors that the node may open.
        limit: u64,
    },
    /// `io_uring` fails for another reason.
    #[error("io_uring cannot be set up: {0}")]
    IoUring(io::Error),
    /// The data directory is on an in-memory file system.
    #[error(
        "`{}` lies on {file_system}, which keeps nothing through a power loss: choose a directory \
         on a disk with --data-dir (ext4 and xfs are tested)", path.display()
    )]
    NotADisk {
        /// The data directory.
        path: PathBuf,
        /// The file system's name.
        file_system: &'static str,
    },
    /// A durable test write in the data directory failed.
    #[error(
        "cannot write a file in `{}` ({source}): make it writable for this user, or choose another \
         with --data-dir", path.display()
    )]
    NoDirectIo {
        /// The data directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Another process listens on the address.
    #[error(
        "{flag} {address} is in use by another process (another sunstar?): stop it, or choose \
         another port with {flag}"
    )]
    AddressInUse {
        /// The flag that sets the address.
        flag: &'static str,
        /// The listen address.
        address: SocketAddr,
    },
    /// The address cannot be listened on.
    #[error("cannot listen on {flag} {address}: {source}")]
    ListenFailed {
        /// The flag that sets the address.
        flag: &'static str,
        /// The listen address.
        address: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// A setting is invalid.
    #[error("{0}")]
    InvalidSetting(String),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
}

/// Checks the required resource limits and system calls, raising limits where allowed.
///
/// # Errors
/// If a requirement is not met. Retrying would not help.
pub(super) fn check_system(config: &NodeConfig) -> Result<(), PreflightError> {
    raise_descriptor_limit(config.smp)?;
    check_syscalls(config.overprovisioned)
}

/// Binds the listening sockets of a node, without `SO_REUSEPORT`, so that a second server fails.
pub(super) fn bind(config: &NodeConfig) -> Result<Listeners, PreflightError> {
    let listeners = config.resp.iter().flat_map(|resp| {
        let cores = (0..if resp.has_core_ports { config.core_count() } else { 1 }).map(CoreId);
        let of_core = move |core| {
            let owner = resp.has_core_ports.then_some(core);
            let flag =
                if core == CoreId(0) { "--resp-addr" } else { "--resp-addr and --resp-core-ports" };
            resp.addresses_on_core(core).map(move |address| (flag, address, owner))
        };
        let plain = resp.proxy_listeners.iter().map(|it| ("--resp-plain-addr", it.addr, None));
        cores.flat_map(of_core).chain(plain)
    });
    let listen_for_clients = |flag, address| {
        listen(flag, address)
            .inspect(|it| _ = crate::system::socket_buffers::begin_with_small_input(it))
    };
    let resp =
        listeners.map(|(flag, address, owner)| Ok((listen_for_clients(flag, address)?, owner)));
    Ok(Listeners {
        native_client: Some(listen_for_clients("--client-addr", config.client_addr)?),
        resp: resp.collect::<Result<_, PreflightError>>()?,
        peer: Some(listen("--peer-addr", config.peer_addr)?),
        admin: config.admin_addr.map(|address| listen("--admin-addr", address)).transpose()?,
    })
}

/// How often, and how far apart, to retry while a port is in use or lockable memory is short: 3 s in total.
pub(super) const RETRY_ATTEMPTS: u32 = 150;
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Connections that may wait to be accepted; the system may allow fewer (`net.core.somaxconn`).
const LISTEN_BACKLOG: i32 = 4_096;

fn listen(flag: &'static str, address: SocketAddr) -> Result<TcpListener, PreflightError> {
    with_retries(RETRY_ATTEMPTS, || try_listen(flag, address))
}

/// Retries `attempt` while a port or locked memory is busy. The kernel frees those only a while
/// after a process has ended, and a killed node may be restarted at once.
#[expect(clippy::disallowed_methods, reason = "nothing runs yet, and the kernel tells nobody")]
pub(super) fn with_retries<T>(
    attempts: u32,
    attempt: impl Fn() -> Result<T, PreflightError>,
) -> Result<T, PreflightError> {
    for _ in 1..attempts {
        match attempt() {
            Err(PreflightError::AddressInUse { .. } | PreflightError::MemlockLimit { .. }) => {
                std::thread::sleep(RETRY_DELAY);
            }
            result => return result,
        }
    }
    attempt()
}

fn try_listen(flag: &'static str, address: SocketAddr) -> Result<TcpListener, PreflightError> {
    let listener = TcpListener::bind(address).and_then(|listener| {
        listener.set_nonblocking(true)?;
        // The standard library's backlog is 128, and further clients would retry only a second
        // later.
        rustix::net::listen(&listener, LISTEN_BACKLOG)?;
        Ok(listener)
    });
    listener.map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => PreflightError::AddressInUse { flag, address },
        _ => PreflightError::ListenFailed { flag, address, source },
    })
}

pub(super) fn check_settings(config: &NodeConfig) -> Result<(), PreflightError> {
    let wrong = |text: String| Err(PreflightError::InvalidSetting(text));
    if config.smp == 0 || config.smp > CORES_MAX {
        return wrong(format!("--smp {}: between 1 and {CORES_MAX} cores", config.smp));
    }
    if !config.overprovisioned && config.cpuset.len() < config.smp {
        return wrong(format!(
            "--smp {} needs as many CPUs, but --cpuset has {}: lower --smp, or share CPUs with \
             --overprovisioned",
            config.smp,
            config.cpuset.len()
        ));
    }
    let NodeConfig { segment_bytes, node, .. } = *config;
    if segment_bytes < SEGMENT_BYTES_MIN || !segment_bytes.is_multiple_of(BLOCK as u64) {
        return wrong(format!(
            "--log-segment-bytes {segment_bytes}: a multiple of {BLOCK}, at least {SEGMENT_BYTES_MIN}"
        ));
    }
    if config.shard_map.node(node).is_none() {
        return wrong(format!(
            "--node-id {node} is not among the initial nodes: check --initial-nodes"
        ));
    }
    Ok(())
}

/// Tries the system calls, other than `io_uring`, that container profiles are known to block.
pub(super) fn check_syscalls(overprovisioned: bool) -> Result<(), PreflightError> {
    let forbidden = |call, instead| {
        move |error: Errno| PreflightError::SyscallForbidden { call, instead, source: error.into() }
    };
    if !overprovisioned {
        let instead = "; or share the CPUs with others, --overprovisioned";
        let cpus = sched_getaffinity(None).map_err(forbidden("sched_getaffinity", instead))?;
        sched_setaffinity(None, &cpus).map_err(forbidden("sched_setaffinity", instead))?;
    }
    eventfd(0, EventfdFlags::CLOEXEC).map_err(forbidden("eventfd2", ""))?;
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC);
    let epoll = epoll.map_err(forbidden("epoll_create1", ""))?;
    let mut events: Vec<epoll::Event> = Vec::with_capacity(1);
    epoll::wait(&epoll, spare_capacity(&mut events), Some(&Timespec::default()))
        .map_err(forbidden("epoll_pwait", ""))?;
    Ok(())
}

/// The file descriptors needed regardless of core count: files, listeners and a few connections.
const BASE_DESCRIPTORS: u64 = 64;
/// Descriptors that a core takes before any client connects: its rings, its log, its share of the
/// listeners.
const DESCRIPTORS_PER_CORE: u64 = 32;

/// Raises the limit of descriptors as far as is allowed, and returns it. Fails if that is too few
/// to serve clients.
pub(super) fn raise_descriptor_limit(cores: usize) -> Result<u64, PreflightError> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    if let Err(error) = raised {
        tracing::warn!(%error, "cannot raise the limit of open descriptors");
    }
    let limit = if raised.is_ok() { maximum } else { current }.unwrap_or(u64::MAX);
    let needed = BASE_DESCRIPTORS + DESCRIPTORS_PER_CORE * cores as u64;
    if limit < needed {
        return Err(PreflightError::DescriptorLimit { cores, needed, limit });
    }
    Ok(limit)
}

#[cfg(test)]
mod tests;

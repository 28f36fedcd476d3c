//! What must hold before a node starts: each failure names its cause and its remedy.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use io_uring::{IoUring, Probe};
use rustix::buffer::spare_capacity;
use rustix::event::{EventfdFlags, Timespec, epoll, eventfd};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::thread::{sched_getaffinity, sched_setaffinity};
use sunstar_admin::EXECUTOR_MEMLOCK;
use sunstar_base::limits::CORES_MAX;
use sunstar_wal::{BLOCK, SEGMENT_BYTES_MIN};

use crate::config::NodeConfig;
use crate::data_dir::{DataDir, DataDirError, create_directory, overwrite_in_place};
use crate::ring::Listeners;
use crate::system::{Features, Ring, is_disk_full};

/// Why a node cannot start here.
#[derive(Debug, thiserror::Error)]
pub enum PreflightError {
    /// The kernel has no `io_uring`.
    #[error(
        "this kernel has no io_uring: Sunstar needs Linux 5.11 or later, built with CONFIG_IO_URING. In a \
         container a seccomp profile may hide it: run with `--security-opt seccomp=unconfined`"
    )]
    IoUringMissing,
    /// Something forbids `io_uring`.
    #[error(
        "io_uring is forbidden here. In a container: Docker's and containerd's default seccomp \
         profiles block it; run with `--security-opt seccomp=unconfined` or a profile that allows \
         io_uring_setup, io_uring_enter and io_uring_register, such as Sunstar's seccomp.json. On the host: check `sysctl \
         kernel.io_uring_disabled`, it must be 0 (or 1 for members of kernel.io_uring_group)"
    )]
    IoUringForbidden,
    /// The memory that may be locked is too little even for a small ring.
    #[error(
        "io_uring cannot lock the memory it needs ({limit} bytes are allowed): raise the limit with \
         `ulimit -l unlimited`, LimitMEMLOCK=infinity in a systemd unit, or `--ulimit memlock=-1` \
         for a container"
    )]
    Memlock {
        /// The bytes that may be locked.
        limit: u64,
    },
    /// Something forbids another system call that a node cannot do without.
    #[error(
        "the system call {call} fails here ({source}). In a container a seccomp profile blocks it: allow it, or \
         run with `--security-opt seccomp=unconfined`{instead}"
    )]
    CallForbidden {
        /// The system call's name.
        call: &'static str,
        /// Another remedy, if there is one.
        instead: &'static str,
        /// The system's error.
        source: io::Error,
    },
    /// Too few files and sockets may be open at once.
    #[error(
        "{cores} cores need at least {needed} open files and sockets, and {limit} are allowed: raise the limit \
         with `ulimit -n`, LimitNOFILE= in a systemd unit, or `--ulimit nofile=` for a container; or lower --smp"
    )]
    Descriptors {
        /// Cores of the node.
        cores: usize,
        /// The descriptors that the node needs to serve at all.
        needed: u64,
        /// The descriptors that the node may open.
        limit: u64,
    },
    /// `io_uring` fails for another reason.
    #[error("io_uring cannot be set up: {0}")]
    IoUring(io::Error),
    /// The data directory lies in memory.
    #[error(
        "`{}` lies on {file_system}, which keeps nothing through a power loss: choose a directory \
         on a disk with --data-dir (ext4 and xfs are tested)", path.display()
    )]
    NotADisk {
        /// The directory.
        path: PathBuf,
        /// The file system's name.
        file_system: &'static str,
    },
    /// Direct I/O is not possible.
    #[error(
        "the file system of `{}` has no direct I/O ({source}): choose a directory on ext4 or xfs \
         with --data-dir", path.display()
    )]
    NoDirectIo {
        /// The directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Blocks cannot be allocated ahead.
    #[error(
        "the file system of `{}` cannot allocate the log's blocks ahead, fallocate(2) ({source}): choose a \
         directory on ext4, xfs or btrfs with --data-dir", path.display()
    )]
    NoAllocation {
        /// The directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Direct I/O is accepted but not performed.
    #[error(
        "the file system of `{}` accepts O_DIRECT but ignores it (it took a write that no disk can \
         take): choose a directory on ext4 or xfs with --data-dir", path.display()
    )]
    DirectIoIgnored {
        /// The directory.
        path: PathBuf,
    },
    /// Another process listens on the address.
    #[error(
        "{flag} {address} is in use by another process (another sunstar?): stop it, or choose \
         another port with {flag}"
    )]
    AddressInUse {
        /// The flag that sets the address.
        flag: &'static str,
        /// The address.
        address: SocketAddr,
    },
    /// The address cannot be listened on.
    #[error("cannot listen on {flag} {address}: {source}")]
    Address {
        /// The flag that sets the address.
        flag: &'static str,
        /// The address.
        address: SocketAddr,
        /// The system's error.
        source: io::Error,
    },
    /// A setting is invalid.
    #[error("{0}")]
    Setting(String),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
}

/// Checks that a node could start with `config`. Changes nothing but the existence of the data
/// directory.
///
/// # Errors
/// If the node could not start.
pub fn preflight(config: &NodeConfig) -> Result<(), PreflightError> {
    check_settings(config)?;
    check_system(config)?;
    create_directory(&config.data_dir)?;
    check_disk(&config.data_dir)?;
    DataDir::check(config)?;
    bind(config).map(drop)
}

/// Checks that the system gives what the cores need, raising limits as far as that is allowed.
///
/// # Errors
/// Names what the system refuses. Trying again would not help.
pub(super) fn check_system(config: &NodeConfig) -> Result<(), PreflightError> {
    raise_descriptor_limit(config.smp)?;
    raise_memlock();
    check_io_uring()?;
    check_calls(config.overprovisioned)
}

/// Binds the listening sockets of a node, without `SO_REUSEPORT`, so that a second server fails.
pub(super) fn bind(config: &NodeConfig) -> Result<Listeners, PreflightError> {
    let listeners = config.resp.iter().flat_map(|resp| {
        let plain = resp.plain_listeners.iter().map(|listener| ("--resp-plain-addr", listener));
        resp.listeners.iter().map(|listener| ("--resp-addr", listener)).chain(plain)
    });
    Ok(Listeners {
        client: Some(listen("--client-addr", config.client_addr)?),
        resp: listeners
            .map(|(flag, listener)| listen(flag, listener.addr))
            .collect::<Result<_, _>>()?,
        peer: Some(listen("--peer-addr", config.peer_addr)?),
        admin: config.admin_addr.map(|address| listen("--admin-addr", address)).transpose()?,
    })
}

/// How often a busy port or locked memory is tried, and the pause between attempts: three seconds
/// in all.
const ATTEMPTS: u32 = 150;
const PAUSE: Duration = Duration::from_millis(20);
/// Connections that may wait to be accepted; the system may allow fewer (`net.core.somaxconn`).
const BACKLOG: i32 = 4_096;

fn listen(flag: &'static str, address: SocketAddr) -> Result<TcpListener, PreflightError> {
    with_retries(|| listen_now(flag, address))
}

/// Retries `attempt` while a port or locked memory is busy. The kernel frees those only a while
/// after a process has ended, and a killed node may be restarted at once.
fn with_retries<T>(attempt: impl Fn() -> Result<T, PreflightError>) -> Result<T, PreflightError> {
    for _ in 1..ATTEMPTS {
        match attempt() {
            Err(PreflightError::AddressInUse { .. } | PreflightError::Memlock { .. }) => pause(),
            settled => return settled,
        }
    }
    attempt()
}

#[expect(clippy::disallowed_methods, reason = "nothing runs yet, and the kernel tells nobody")]
fn pause() {
    std::thread::sleep(PAUSE);
}

fn listen_now(flag: &'static str, address: SocketAddr) -> Result<TcpListener, PreflightError> {
    let listener = TcpListener::bind(address).and_then(|listener| {
        listener.set_nonblocking(true)?;
        // The standard library's backlog is 128, and further clients would retry only a second
        // later.
        rustix::net::listen(&listener, BACKLOG)?;
        Ok(listener)
    });
    listener.map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => PreflightError::AddressInUse { flag, address },
        _ => PreflightError::Address { flag, address, source },
    })
}

/// Checks that the settings make sense together.
pub(super) fn check_settings(config: &NodeConfig) -> Result<(), PreflightError> {
    let wrong = |text: String| Err(PreflightError::Setting(text));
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
    if config.segment_bytes < SEGMENT_BYTES_MIN
        || !config.segment_bytes.is_multiple_of(BLOCK as u64)
    {
        return wrong(format!(
            "--log-segment-bytes {}: a multiple of {BLOCK}, at least {SEGMENT_BYTES_MIN}",
            config.segment_bytes
        ));
    }
    if config.shard_map.node(config.node).is_none() {
        return wrong(format!(
            "--node-id {} is not among the initial nodes: check --initial-nodes",
            config.node
        ));
    }
    Ok(())
}

/// The size of each core's ring. Some kernels count a ring as locked memory: 12 KiB for a small one, 40 KiB for a large.
pub(super) fn ring_entries(cores: usize) -> u32 {
    if memlock() / cores as u64 >= 128 << 10 { 256 } else { 32 }
}

/// Opens a core's ring. It retries, because the locked memory of the last run's ring comes back
/// with some delay.
pub(super) fn open_ring(entries: u32, wanted: Features) -> Result<Ring, PreflightError> {
    with_retries(|| Ring::new(entries, wanted).map_err(why_no_ring))
}

/// Checks that a ring can be made, probed and entered.
pub(super) fn check_io_uring() -> Result<(), PreflightError> {
    let ring = with_retries(|| IoUring::new(1).map_err(why_no_ring))?;
    let used = ring.submitter().register_probe(&mut Probe::new()).and_then(|()| ring.submit());
    used.map(drop).map_err(|error| match why_no_ring(error) {
        // The kernel has `io_uring`, since the ring was made.
        PreflightError::IoUringMissing => PreflightError::IoUringForbidden,
        why => why,
    })
}

/// Converts the error of making a ring to its cause and remedy.
fn why_no_ring(error: io::Error) -> PreflightError {
    match Errno::from_io_error(&error) {
        Some(Errno::NOSYS) => PreflightError::IoUringMissing,
        Some(Errno::PERM | Errno::ACCESS) => PreflightError::IoUringForbidden,
        Some(Errno::NOMEM) => PreflightError::Memlock { limit: memlock() },
        _ => PreflightError::IoUring(error),
    }
}

/// Tries the other calls that profiles of containers are known to block, as the cores make them.
pub(super) fn check_calls(overprovisioned: bool) -> Result<(), PreflightError> {
    let forbidden = |call, instead| {
        move |error: Errno| PreflightError::CallForbidden { call, instead, source: error.into() }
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
        .map_err(forbidden("epoll_pwait2", ""))?;
    Ok(())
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

/// Descriptors that a node takes beside those of its cores: files, listeners, and a few
/// connections.
const DESCRIPTORS: u64 = 64;
/// Descriptors that a core takes before any client connects: its rings, its log, its share of the
/// listeners.
const DESCRIPTORS_OF_CORE: u64 = 32;

/// Raises the limit of descriptors as far as is allowed, and returns it. Fails if that is too few
/// to serve clients.
pub(super) fn raise_descriptor_limit(cores: usize) -> Result<u64, PreflightError> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    if let Err(error) = raised {
        tracing::warn!(%error, "cannot raise the limit of open descriptors");
    }
    let limit = if raised.is_ok() { maximum } else { current }.unwrap_or(u64::MAX);
    let needed = DESCRIPTORS + DESCRIPTORS_OF_CORE * cores as u64;
    if limit < needed {
        return Err(PreflightError::Descriptors { cores, needed, limit });
    }
    Ok(limit)
}

/// Checks that `directory` lies on a disk with direct I/O and `fallocate`.
pub(super) fn check_disk(directory: &Path) -> Result<(), PreflightError> {
    refuse_memory(directory)?;
    let path = directory.join("direct-io-check.tmp");
    let checked = try_disk(&path);
    // A file that is left behind is replaced by the next check.
    let _ = std::fs::remove_file(&path);
    let path = directory.to_path_buf();
    match checked {
        Ok(()) => Ok(()),
        // A node whose disk is full serves reads and votes, a restarted one too; a new one will find
        // no room for its superblock.
        Err(Refused::Room(source) | Refused::DirectIo(source)) if is_disk_full(&source) => {
            tracing::warn!(directory = %path.display(), "no room to try the disk: it is full");
            Ok(())
        }
        Err(Refused::DirectIo(source)) => Err(PreflightError::NoDirectIo { path, source }),
        Err(Refused::Ignored) => Err(PreflightError::DirectIoIgnored { path }),
        Err(Refused::Room(source)) => Err(PreflightError::NoAllocation { path, source }),
    }
}

/// What a file system cannot do that a log needs.
enum Refused {
    DirectIo(io::Error),
    /// The file system accepts direct writes, but passes them through the page cache.
    Ignored,
    /// Blocks are not allocated ahead.
    Room(io::Error),
}

fn refuse_memory(directory: &Path) -> Result<(), PreflightError> {
    const TMPFS: u64 = 0x0102_1994;
    const RAMFS: u64 = 0x8584_58f6;
    let path = directory.to_path_buf();
    let status = rustix::fs::statfs(directory).map_err(|error| DataDirError::Io {
        action: "look at the file system of",
        path: path.clone(),
        source: error.into(),
    })?;
    match u64::try_from(status.f_type) {
        Ok(TMPFS) => Err(PreflightError::NotADisk { path, file_system: "tmpfs" }),
        Ok(RAMFS) => Err(PreflightError::NotADisk { path, file_system: "ramfs" }),
        _ => Ok(()),
    }
}

/// Creates an empty file whose writes are direct and durable, like those to a log segment.
pub(super) fn create_durable(path: &Path) -> io::Result<File> {
    let flags = libc::O_DIRECT | libc::O_DSYNC;
    let file = OpenOptions::new().create_new(true).write(true).custom_flags(flags).open(path)?;
    overwrite_in_place(&file);
    Ok(file)
}

/// Does with a small file what is done with the log's segments.
fn try_disk(path: &Path) -> Result<(), Refused> {
    // A crash may have left one behind.
    let _ = std::fs::remove_file(path);
    let mut file = create_durable(path).map_err(Refused::DirectIo)?;
    fallocate(&file, FallocateFlags::empty(), 0, 2 * BLOCK as u64)
        .map_err(|error| Refused::Room(error.into()))?;
    let memory = vec![0; 2 * BLOCK];
    let aligned = &memory[memory.as_ptr().align_offset(BLOCK)..][..BLOCK];
    file.write_all(aligned).map_err(Refused::DirectIo)?;
    if is_cached(path) == Some(false) {
        return Ok(());
    }
    // Where the page cache cannot be asked, an unaligned write decides, since direct I/O refuses
    // one. Btrfs accepts such a write, but has passed the check of the cache above.
    if file.write(&aligned[..1]).is_ok() { Err(Refused::Ignored) } else { Ok(()) }
}

/// Whether the beginning of a file is in the page cache, which direct writes bypass; `None` if the
/// file system does not say.
fn is_cached(path: &Path) -> Option<bool> {
    let file = File::open(path).ok()?;
    let mut byte = [0];
    match preadv2(&file, &mut [io::IoSliceMut::new(&mut byte)], 0, ReadWriteFlags::NOWAIT) {
        Ok(_) => Some(true),
        Err(Errno::AGAIN) => Some(false),
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests;

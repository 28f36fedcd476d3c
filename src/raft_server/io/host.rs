//! Builds a host with the bundled storage and transport, in the caller's executor or on its own thread.

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread;

use rustix::thread::{CpuSet, sched_setaffinity};

use super::clock::{SystemClock, run_time_sliced};
use super::disk::DiskStorage;
use super::os_error::os_error;
use super::runtime::{IoBackend, spawn_detached};
use super::tcp::TcpTransport;
#[cfg(feature = "tls")]
use super::tls::TlsConfig;
use crate::api::config::HostConfig;
use crate::api::error::{ConfigError, Error};
use crate::driver::handle::HostHandle;
use crate::driver::host::Host;
use crate::parts::{Clock, FailureDetector, Parts, Storage, TimeoutDetector, Transport};

/// Where a host keeps its data, listens and runs. A path converts into one.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct IoConfig {
    /// The directory of the log and the snapshots, which is this host's alone. It is created if it is missing.
    pub directory: PathBuf,
    /// The `host:port` to listen on, if that is not the host's address: `0.0.0.0:7000` in a container, for example.
    pub listen: Option<String>,
    /// The CPU to which [`HostHandle::spawn`] pins its thread. [`Host::open`] leaves the caller's thread as it is.
    ///
    /// The threads for snapshot files, new log files and `unblock` use the main thread's other CPUs, if it has any.
    pub cpu: Option<usize>,
    /// The I/O backend of the thread that [`HostHandle::spawn`] starts. [`Host::open`] uses the caller's executor.
    pub backend: IoBackend,
    /// Mutual TLS with the other hosts, which must all have it too. It needs the feature `tls`.
    #[cfg(feature = "tls")]
    pub tls: Option<TlsConfig>,
}

impl IoConfig {
    /// Keeps the data in `directory`, listens on the host's address, and runs on any CPU.
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self {
            directory: directory.into(),
            listen: None,
            cpu: None,
            backend: IoBackend::Auto,
            #[cfg(feature = "tls")]
            tls: None,
        }
    }
}

impl<P: AsRef<Path> + ?Sized> From<&P> for IoConfig {
    fn from(directory: &P) -> Self {
        Self::new(directory.as_ref())
    }
}

impl From<PathBuf> for IoConfig {
    fn from(directory: PathBuf) -> Self {
        Self::new(directory)
    }
}

impl From<String> for IoConfig {
    fn from(directory: String) -> Self {
        Self::new(directory)
    }
}

impl Host {
    /// Opens a host with a log on disk and TCP, as a task of this thread's executor.
    ///
    /// Await [`stop`](Self::stop) before the executor ends. Ending without it is like a crash.
    ///
    /// # Errors
    /// If a setting is out of range, the port cannot be bound, or the directory is in use, another node's or damaged.
    ///
    /// # Panics
    /// Outside a glommio executor or [`IoBackend::run`]. [`HostHandle::spawn`] works anywhere.
    pub async fn open(config: HostConfig, io: impl Into<IoConfig>) -> Result<Self, Error> {
        let (host, work) = build_host(config, io.into()).await?;
        spawn_detached(work);
        Ok(host)
    }

    /// Starts a host on your own parts, as a task of the executor that calls it. Unlike a plain task with the
    /// future of [`Host::new`], it lets the executor poll its I/O however busy the host is.
    ///
    /// # Errors
    /// If a setting is out of range.
    ///
    /// # Panics
    /// Outside a glommio executor or [`IoBackend::run`].
    pub fn open_with<S: Storage, T: Transport, D: FailureDetector, C: Clock>(
        config: HostConfig,
        parts: Parts<S, T, D, C>,
    ) -> Result<Self, Error> {
        let (host, work) = Self::new(config, parts)?;
        spawn_detached(run_time_sliced(work));
        Ok(host)
    }
}

impl HostHandle {
    /// Starts a thread that runs a host with a log on disk and TCP. Blocks until the port is bound and the storage is
    /// open. The thread ends when the host has stopped.
    ///
    /// # Errors
    /// Those of [`Host::open`], or if the system refuses the thread, the CPU or an `io_uring` that is demanded.
    pub fn spawn(config: HostConfig, io: impl Into<IoConfig>) -> Result<Self, Error> {
        let (io, (opened, opening)) = (io.into(), mpsc::channel());
        let thread = thread::Builder::new()
            .name(format!("raft-host-{}", config.node.0))
            .spawn(move || {
                io.cpu.map_or(Ok(()), pin_to_cpu)?;
                io.backend.run(async {
                    let (host, work) = build_host(config, io).await?;
                    _ = opened.send(host.handle());
                    work.await
                })?
            })
            .map_err(|error| os_error(format!("cannot start the host's thread: {error}")))?;
        opening.recv().map_err(|_| match thread.join() {
            Ok(result) => result.expect_err("a host that has opened sends its handle"),
            Err(_) => os_error("the host's thread has panicked while it started".to_owned()),
        })
    }
}

/// Returns a host and the future that runs it. Opens the disk last, so that an invalid setting creates no files.
async fn build_host(
    config: HostConfig,
    io: IoConfig,
) -> Result<(Host, impl Future<Output = Result<(), Error>>), Error> {
    config.check()?;
    if io.directory.as_os_str().is_empty() {
        return Err(ConfigError::Setting { setting: "directory", rule: "a path, not empty" }.into());
    }
    let transport = bind_transport(&config, &io).await?;
    let storage = match DiskStorage::open(&io.directory, config.node).await {
        Ok(storage) => storage,
        Err(error) => {
            transport.close().await;
            return Err(error.into());
        }
    };
    let detector = TimeoutDetector::new(config.election_timeout);
    let (host, work) = Host::new(config, Parts::new(storage, transport, detector, SystemClock))?;
    Ok((host, run_time_sliced(work)))
}

async fn bind_transport(config: &HostConfig, io: &IoConfig) -> Result<TcpTransport, Error> {
    let listen = io.listen.as_deref().unwrap_or(config.address.as_str());
    #[cfg(feature = "tls")]
    if let Some(tls) = &io.tls {
        return TcpTransport::bind_tls(listen, &config.address, tls).await;
    }
    TcpTransport::bind(listen, &config.address).await
}

fn pin_to_cpu(cpu: usize) -> Result<(), Error> {
    let mut cpus = CpuSet::new();
    if cpu < CpuSet::MAX_CPU {
        cpus.set(cpu);
    }
    sched_setaffinity(None, &cpus).map_err(|_| {
            os_error(format!(
                "cannot pin the host to CPU {cpu}: set IoConfig::cpu to a CPU that this process may use, or to None"
            ))
})
}

#[cfg(test)]
mod tests;

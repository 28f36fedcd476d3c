//! Frames over TCP, on one connection for each pair of hosts.
//!
//! The host writes a frame to its socket itself. Each connection has a task that reads, and one that writes what the
//! socket did not take at once.
//!
//! # Deliberately absent
//! Retries: the protocol retransmits important messages itself.

mod address;
mod channel;
mod connection;
mod faults;
mod pool;
mod queues;
mod socket;
#[cfg(test)]
mod tests;
mod wire;

use std::fmt;
use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::io::Errno;

use self::pool::{ConnectionPool, SWEEP_INTERVAL};
use self::socket::ListeningPort;
use self::wire::Greeting;
use super::clock::SystemClock;
use super::os_error::os_error;
use super::runtime::{SpawnedTask, executor_stall_watchdog, spawn};
use super::timers::sleep;
#[cfg(feature = "tls")]
use super::tls::{Certificates, TlsConfig};
use crate::api::error::Error;
use crate::api::members::Address;
use crate::parts::{Arrival, Clock, Transport};

/// How many 1 ms pauses a closing transport waits for its last frames to be written.
const CLOSE_WAIT_MILLIS: u32 = 200;

/// Carries frames over TCP. An address is `host:port`, with a name, an IPv4 address or an
/// IPv6 address in brackets.
///
/// After [`bind`](Self::bind) it neither encrypts nor authenticates, so keep its port in a network that you trust. With
/// the feature `tls`, `bind_tls` does both.
pub struct TcpTransport {
    pool: Rc<ConnectionPool>,
    ports: Vec<ListeningPort>,
    /// The accept tasks and the timeout sweep, which run until dropped.
    tasks: Vec<SpawnedTask>,
}

impl TcpTransport {
    /// Listens on `listen`, and tells other hosts that this one is at `advertised`.
    ///
    /// # Errors
    /// If an address has no port, or `listen` is not this machine's or stays in use for a second.
    ///
    /// # Panics
    /// Outside a glommio executor or [`IoBackend::run`](crate::IoBackend::run).
    pub async fn bind(listen: &str, advertised: &Address) -> Result<Self, Error> {
        Self::listen(listen, ConnectionPool::new(build_greeting(advertised)?)).await
    }

    /// As [`bind`](Self::bind), but with mutual TLS on every connection.
    ///
    /// # Errors
    /// Those of `bind` and of [`TlsConfig::from_pem_files`], or if the certificate does not name the host of `advertised`.
    ///
    /// # Panics
    /// Outside a glommio executor or [`IoBackend::run`](crate::IoBackend::run).
    #[cfg(feature = "tls")]
    pub async fn bind_tls(
        listen: &str,
        advertised: &Address,
        tls: &TlsConfig,
    ) -> Result<Self, Error> {
        let mut links = ConnectionPool::new(build_greeting(advertised)?);
        links.certificates = Some(Certificates::watch(tls, advertised)?);
        Self::listen(listen, links).await
    }

    async fn listen(listen: &str, links: ConnectionPool) -> Result<Self, Error> {
        check_port(listen, "IoConfig::listen")?;
        let _watchdog = executor_stall_watchdog();
        let refused = |error| listen_error(listen, &error);
        let ports = ListeningPort::bind_all(listen).await.map_err(refused)?;
        let links = Rc::new(links);
        let mut transport = Self { pool: links.clone(), ports, tasks: Vec::new() };
        for port in &transport.ports {
            let listener = port.listener().map_err(refused)?;
            transport.tasks.push(spawn(links.clone().accept_loop(listener)));
        }
        transport.tasks.push(spawn(async move {
            loop {
                sleep(SWEEP_INTERVAL).await;
                links.sweep_timeouts();
            }
        }));
        Ok(transport)
    }
}

impl Transport for TcpTransport {
    fn send(&mut self, to: &Address, frame: Vec<u8>) {
        self.pool.send(to, frame);
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Arrival> {
        self.pool.inbox.borrow_mut().poll_pop(context)
    }

    fn check_address(address: &Address) -> Result<(), String> {
        address::check_syntax(address.as_str())
    }

    async fn close(mut self) {
        self.pool.is_closing.set(true);
        self.ports.clear();
        for _ in 0..CLOSE_WAIT_MILLIS {
            // Sleep at least once, so that an already completed accept delivers its socket instead of leaking it.
            sleep(Duration::from_millis(1)).await;
            if self.pool.connections.borrow().iter().all(|it| it.send_queue.borrow().is_empty()) {
                break;
            }
        }
        drop(self);
        // Yield once, so that the executor drops the cancelled tasks and closes their sockets.
        sleep(Duration::ZERO).await;
    }
}

impl Drop for TcpTransport {
    fn drop(&mut self) {
        self.pool.close_all();
    }
}

impl fmt::Debug for TcpTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpTransport").finish_non_exhaustive()
    }
}

fn build_greeting(advertised: &Address) -> Result<Greeting, Error> {
    advertised.check()?;
    check_port(advertised.as_str(), "the host's address")?;
    Ok(Greeting { boot_id: SystemClock.seed(), address: advertised.clone() })
}

fn check_port(address: &str, what: &str) -> Result<(), Error> {
    let is_host = |host: &str| !host.is_empty() && (!host.contains(':') || host.starts_with('['));
    match address.rsplit_once(':') {
        Some((host, port)) if is_host(host) && port.parse::<u16>().is_ok() => Ok(()),
        _ => Err(os_error(format!(
            "{what} is {address:?}, but must be a host and a port, such as 10.0.0.1:7000 or [::1]:7000"
        ))),
    }
}

fn listen_error(listen: &str, error: &io::Error) -> Error {
    let is_out_of_files = matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE));
    let remedy = match error.kind() {
        _ if is_out_of_files => "raise the limit of open files (ulimit -n)",
        ErrorKind::AddrInUse => "stop the program that listens there, or take another port",
        ErrorKind::PermissionDenied => "take a port above 1023",
        _ => {
            "if other hosts reach this one at an address that is not this machine's, set IoConfig::listen to \
             one that is, such as 0.0.0.0 with the port"
        }
    };
    os_error(format!("cannot listen on {listen}: {error}; {remedy}"))
}

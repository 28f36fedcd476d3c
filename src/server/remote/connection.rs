//! Connections to nodes, as the user and with the certificates that the command was given.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::OnceLock;
use std::time::Duration;

use crate::client::Access;
use crate::tls::Stream;

/// A process runs one command, as one user.
static ACCESS: OnceLock<Access> = OnceLock::new();

/// Sets the user and TLS of all connections that the command makes.
pub(crate) fn use_access(access: Access) {
    ACCESS.set(access).expect("it is set before the first connection");
}

/// What was set.
pub(crate) fn access() -> &'static Access {
    ACCESS.get_or_init(Access::default)
}

/// Connects to the first address of a name where somebody listens, with TLS if the command uses it. Each read and
/// write may take `timeout` too.
///
/// # Errors
/// If nobody does at any.
pub(crate) fn connect(address: &str, timeout: Duration) -> io::Result<Box<dyn Stream>> {
    let stream = connect_plain(address, timeout)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    Ok(match &access().tls {
        Some(tls) => tls.connect(address)?.over(stream),
        None => Box::new(stream),
    })
}

fn connect_plain(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let targets: Vec<SocketAddr> = address.to_socket_addrs()?.collect();
    let mut failed = io::Error::other(format!("{address} names no address"));
    // One that is silent leaves time for the others.
    let share = timeout / u32::try_from(targets.len().max(1)).unwrap_or(u32::MAX);
    for target in targets {
        match TcpStream::connect_timeout(&target, share) {
            Ok(stream) => return Ok(stream),
            Err(error) => failed = error,
        }
    }
    Err(failed)
}

//! Connections to nodes, as the user and with the certificates that the command was given.

use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use sunstar_cli::ports;
use sunstar_client::Access;
use sunstar_tls::Stream;

/// A process runs one command, as one user.
static ACCESS: OnceLock<Access> = OnceLock::new();

/// Sets the user and TLS of all connections that the command makes.
pub fn use_access(access: Access) {
    ACCESS.set(access).expect("it is set before the first connection");
}

/// What was set.
pub fn access() -> &'static Access {
    ACCESS.get_or_init(Access::default)
}

/// [`ports::connect`], with TLS if the command uses it.
///
/// # Errors
/// If nobody accepts the connection within `timeout`.
pub fn connect(address: &str, timeout: Duration) -> io::Result<Box<dyn Stream>> {
    ports::connect(address, access(), timeout)
}

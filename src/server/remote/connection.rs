//! Opens connections to nodes, with the credentials and certificates from the command line.

use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use sunstar_cli::ports;
use sunstar_client::Access;
use sunstar_tls::Stream;

/// The credentials and TLS settings. They are global because a process runs one command as one user.
static AUTH_AND_TLS: OnceLock<Access> = OnceLock::new();

/// Sets the user and TLS of all connections that the command makes.
pub fn set_auth_and_tls(access: Access) {
    AUTH_AND_TLS.set(access).expect("it is set before the first connection");
}

/// Returns the credentials and TLS settings set by `set_auth_and_tls`, or the defaults.
pub fn auth_and_tls() -> &'static Access {
    AUTH_AND_TLS.get_or_init(Access::default)
}

/// Connects to `address`, with TLS if the command uses it.
///
/// # Errors
/// If the connection is not accepted within `timeout`.
pub fn connect(address: &str, timeout: Duration) -> io::Result<Box<dyn Stream>> {
    ports::connect(address, auth_and_tls(), timeout)
}

//! Connections to nodes, as the user and with the certificates that the command was given.

use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use crate::client::Access;
use crate::load::ports;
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

/// [`ports::connect`], with TLS if the command uses it.
pub(crate) fn connect(address: &str, timeout: Duration) -> io::Result<Box<dyn Stream>> {
    ports::connect(address, access(), timeout)
}

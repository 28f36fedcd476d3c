//! Connection errors and the close timeout, shared by the blocking client and the tokio client.

use std::io;

use sunstar_base::Micros;

/// Why the client could not connect to a cluster.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// No address was given.
    #[error("no address was given: name at least one node as host:port")]
    NoAddress,
    /// The operating system could not provide a resource that the client needs.
    #[error("cannot wait for sockets: {0} (is the limit of open files reached?)")]
    System(#[from] io::Error),
    /// No node answered before the timeout.
    #[error(
        "none of {addresses} answered as a Sunstar node within {seconds} s: are the addresses \
         those given to --client-addr, and do the nodes run?"
    )]
    Unreachable {
        /// The addresses that were tried.
        addresses: String,
        /// How long the client tried, in seconds.
        seconds: u64,
    },
    /// The credentials or a certificate are missing or wrong, or no address has the form `host:port`.
    #[error("the connection is refused: {0}")]
    Refused(String),
}

/// Copies the addresses that a client begins with. Fails if none of them could ever answer.
pub(super) fn seed_addresses<A: AsRef<str>>(addresses: &[A]) -> Result<Vec<String>, ConnectError> {
    let addresses: Vec<String> = addresses.iter().map(|text| text.as_ref().into()).collect();
    let has_port = |address: &String| {
        let parts = address.rsplit_once(':');
        parts.is_some_and(|(host, port)| !host.contains('/') && port.parse::<u16>().is_ok())
    };
    match addresses.first() {
        None => Err(ConnectError::NoAddress),
        Some(first) if !addresses.iter().any(has_port) => Err(ConnectError::Refused(format!(
            "`{first}` is not host:port; write a node's --client-addr, such as localhost:7400"
        ))),
        Some(_) => Ok(addresses),
    }
}

/// How long a client that is dropped waits for its sessions to be closed.
pub(super) const CLOSE_TIMEOUT: Micros = Micros::from_millis(200);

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
    /// The credentials or a certificate are missing or wrong.
    #[error("the connection is refused: {0}")]
    Refused(String),
}

/// How long a client that is dropped waits for its sessions to be closed.
pub(super) const CLOSE_TIMEOUT: Micros = Micros::from_millis(200);

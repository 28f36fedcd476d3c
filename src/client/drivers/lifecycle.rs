//! How the blocking client and the tokio client begin and end.

use std::io;

use sunstar_base::Micros;

/// No cluster was reached.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// No address was given.
    #[error("no address was given: name at least one node as host:port")]
    NoAddress,
    /// The system refuses to give what a client needs.
    #[error("cannot wait for sockets: {0} (is the limit of open files reached?)")]
    System(#[from] io::Error),
    /// Nobody answered.
    #[error(
        "none of {addresses} answered as a Sunstar node within {seconds} s: are the addresses \
         those given to --client-addr, and do the nodes run?"
    )]
    Unreachable {
        /// Who was asked.
        addresses: String,
        /// For how long.
        seconds: u64,
    },
    /// The credentials or a certificate are missing or wrong.
    #[error("the connection is refused: {0}")]
    Refused(String),
}

/// How long a client that is dropped waits for its sessions to be closed.
pub(super) const FAREWELL: Micros = Micros::from_millis(200);

//! What the core asks of its driver.

use sunstar_base::ConnectionId;

/// What the driver is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Begin a connection; report `handle_connected` or `handle_closed`.
    Connect {
        /// Names the connection from now on.
        connection: ConnectionId,
        /// `host:port`.
        address: String,
    },
    /// There are bytes in `unsent`.
    Send {
        /// On which connection.
        connection: ConnectionId,
    },
    /// Close the connection, without reporting it.
    Close {
        /// Which.
        connection: ConnectionId,
    },
}

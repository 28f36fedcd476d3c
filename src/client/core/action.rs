//! The I/O actions that the client core requests from its driver.

use sunstar_base::ConnectionId;

/// An I/O action for the driver to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Open a connection, then call `handle_connected` or `handle_closed`.
    Connect {
        /// The ID that identifies the connection in later events and actions.
        connection: ConnectionId,
        /// The node's address, as `host:port`.
        address: String,
    },
    /// Write the bytes that `Core::unsent` returns for the connection.
    Send {
        /// The connection to write to.
        connection: ConnectionId,
    },
    /// Close the connection, without calling `handle_closed`.
    Close {
        /// The connection to close.
        connection: ConnectionId,
    },
}

//! Clients' requests that await an answer, and the connections that they came from.

use sunstar_base::{AlignedBuf, ConnectionId, CoreId};

/// Identifies a client request that awaits its reply: where it came from, and its request ID.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiter {
    pub origin: ClientOrigin,
    /// The client's own number for the frame.
    pub request_id: u64,
}

/// A log entry that is not proposed yet: `waiters[i]` awaits the outcome of the i-th frame of `payload`.
#[derive(Debug, Default)]
pub(crate) struct Proposal {
    pub payload: AlignedBuf,
    pub waiters: Vec<Waiter>,
}

/// The connection that awaits an answer, and its core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ClientOrigin {
    /// The core that holds the connection, unless it is this one.
    pub core: Option<CoreId>,
    /// The client's connection on the core that holds it.
    pub connection: ConnectionId,
}

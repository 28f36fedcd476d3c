//! Clients' requests that await an answer, and the connections that they came from.

use sunstar_base::{AlignedBuf, ConnectionId, CoreId};

/// A client's request that awaits the outcome of one frame.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiting {
    pub origin: Origin,
    /// The client's own number for the frame.
    pub request: u64,
}

/// The next entry of a log, before it is proposed: `waiting[i]` awaits the outcome of the i-th
/// frame of `payload`.
#[derive(Debug, Default)]
pub(crate) struct Proposal {
    pub payload: AlignedBuf,
    pub waiting: Vec<Waiting>,
}

/// The connection that awaits an answer, and its core.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    /// The core that holds the connection, unless it is this one.
    pub core: Option<CoreId>,
    /// The connection on that core.
    pub connection: ConnectionId,
}

//! Who awaits a client's request, on whichever core it is.

use sunstar_base::{AlignedBuf, ConnectionId, CoreId};

/// Who awaits the fate of one frame.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiting {
    pub origin: Origin,
    /// The client's own number for the frame.
    pub request: u64,
}

/// An entry in the making: `waiting[i]` awaits the fate of the i-th frame of `payload`.
#[derive(Debug, Default)]
pub(crate) struct Draft {
    pub payload: AlignedBuf,
    pub waiting: Vec<Waiting>,
}

/// Who awaits an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    /// The core that holds the connection, if it is another one than ours.
    pub core: Option<CoreId>,
    /// The connection there.
    pub connection: ConnectionId,
}

//! The reply to a transaction, or to its first part.

use crate::protocol::{Failure, Rope};

/// What a client is sent when a call has its outcome: the whole reply, or the next piece of the reply to `EXEC`.
#[derive(Debug)]
pub(crate) enum ExecReply {
    /// The head of the array that answers `EXEC`, with the number of replies that follow.
    Count(usize),
    Reply(Rope),
    /// Nothing was done: a watched key had changed.
    Nothing,
    Error(Failure),
}

impl ExecReply {
    /// A reply in RESP3, as a group would encode it.
    pub(crate) fn encoded(reply: impl Into<Vec<u8>>) -> Self {
        Self::Reply(reply.into().into())
    }

    pub(crate) fn ok() -> Self {
        Self::encoded("+OK\r\n")
    }
}

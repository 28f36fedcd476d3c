//! The reply to a transaction, or to its first part.

use crate::protocol::{Failure, Rope};

/// The output for a client when a call completes: the whole reply, or the next part of the reply to `EXEC`.
#[derive(Debug)]
pub(crate) enum ExecReply {
    /// The head of the array that answers `EXEC`, with the number of replies that follow.
    ArrayHeader(usize),
    Reply(Rope),
    /// Nothing was done: a watched key had changed.
    Aborted,
    Error(Failure),
}

impl ExecReply {
    pub(crate) fn from_resp3(reply: impl Into<Vec<u8>>) -> Self {
        Self::Reply(reply.into().into())
    }

    pub(crate) fn ok() -> Self {
        Self::from_resp3("+OK\r\n")
    }
}

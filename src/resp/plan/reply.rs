//! The reply to a transaction, or to its first part.

use crate::protocol::{Failure, Rope};

/// What `EXEC` is answered when the outcome of its call is known, or the first command of that call.
#[derive(Debug)]
pub(crate) enum ExecReply {
    /// So many replies follow.
    Count(usize),
    Reply(Rope),
    /// Nothing was done: a watched key had changed.
    Nothing,
    Error(Failure),
}

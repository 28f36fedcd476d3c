//! The reply to a transaction, or to its first part.

use sunstar_wire::resp::Writer;

use crate::protocol::write_encoded;

/// What `EXEC` is answered when the outcome of its call is known, or the first command of that call.
#[derive(Debug)]
pub(crate) enum ExecReply {
    /// So many replies follow.
    Count(usize),
    Reply(Vec<u8>),
    /// Nothing was done: a watched key had changed.
    Nothing,
    Error(String),
}

impl ExecReply {
    pub(crate) fn tell(&self, writer: &mut Writer<'_>) {
        match self {
            Self::Count(count) => writer.array(*count),
            Self::Reply(reply) => write_encoded(reply, writer),
            Self::Nothing => writer.null_array(),
            Self::Error(error) => writer.error(error),
        }
    }
}

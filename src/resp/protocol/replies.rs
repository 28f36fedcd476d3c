//! Converts a group's reply into what a client is sent.

use sunstar_wire::resp::{Writer, elements_of};

use super::failure::{BAD_REPLY, Failure};
use super::rope::{Rope, SharedBytes};

/// The replies to a transaction's commands; `None` if a watched key had changed.
pub(crate) fn split_exec_reply(reply: &SharedBytes) -> Option<Vec<Rope>> {
    Some(elements_of(reply)?.into_iter().map(|element| reply.slice_ref(element).into()).collect())
}

/// Writes the reply to a call in the connection's protocol.
#[inline]
pub(crate) fn write_encoded(reply: &[u8], writer: &mut Writer<'_>) {
    if writer.resp3(reply).is_err() {
        write_failure(&BAD_REPLY, writer);
    }
}

#[cold]
pub(crate) fn write_failure(failure: &Failure, writer: &mut Writer<'_>) {
    writer.error(&failure.to_string());
}

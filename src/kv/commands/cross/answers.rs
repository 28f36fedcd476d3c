//! What the steps share as they end: answering the coordinator, and accounting for their records.

use sunstar_base::Slot;
use sunstar_txn::Answer;

use crate::calls::Outcome;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;

pub(super) fn tell(reply: &mut Reply, answer: &Answer<'_>) -> Outcome {
    reply.encoded(&answer.to_bytes());
    Ok(())
}

/// Writes what precedes the call's own reply, and returns its length. It does not count towards that reply's limit.
pub(super) fn begin_committed(
    space: &mut Keyspace<'_>,
    slots: Vec<Slot>,
    reply: &mut Reply,
) -> usize {
    reply.encoded(&Answer::Committed(slots, &[]).to_bytes());
    space.reply_head = reply.len();
    reply.len()
}

/// The record that was just stored is accepted however full the memory is.
pub(super) fn exempt_record(space: &mut Keyspace<'_>) {
    let tables = space.tables().bytes();
    space.room.exempt(tables);
}

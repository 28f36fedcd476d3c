//! Encodes the answers of transaction steps to the coordinator.

use sunstar_base::Slot;
use sunstar_txn::Answer;

use crate::calls::{Keyspace, Outcome, Reply};
use crate::locks::conflicts::Conflict;
use crate::locks::queue::WantedLocks;

pub(crate) fn write_answer(reply: &mut Reply, answer: &Answer<'_>) -> Outcome {
    reply.push_raw(&answer.to_bytes());
    Ok(())
}

/// Writes the `Committed` header that precedes the call's own reply, and returns its length. The header does not count
/// towards the reply's size limit.
pub(crate) fn write_commit_header(
    space: &mut Keyspace<'_>,
    slots: Vec<Slot>,
    reply: &mut Reply,
) -> usize {
    reply.push_raw(&Answer::Committed(slots, &[]).to_bytes());
    space.txn_header_len = reply.len();
    reply.len()
}

/// Replies `Busy` or `Draining` (`answer`) to a transaction's coordinator, and names the lock that it must wait for.
pub(crate) fn reply_lock_conflict(
    space: &Keyspace<'_>,
    answer: &Answer<'_>,
    conflict: Conflict,
    reply: &mut Reply,
) -> Outcome {
    write_answer(reply, answer)?;
    let wanted = WantedLocks { awaited_owner: conflict.owner, keys: vec![conflict.key] };
    reply.push_raw(&wanted.into_bytes(space.tables()));
    Ok(())
}

//! How the steps answer the coordinator.

use sunstar_base::Slot;
use sunstar_txn::Answer;

use crate::calls::Outcome;
use crate::calls::keyspace::Keyspace;
use crate::calls::reply::Reply;
use crate::locks::conflicts::Conflict;
use crate::locks::queue::WantedKeys;

pub(crate) fn write_answer(reply: &mut Reply, answer: &Answer<'_>) -> Outcome {
    reply.encoded(&answer.to_bytes());
    Ok(())
}

/// Writes the head of `Committed`, which precedes the call's own reply, and returns its length. The head does not count
/// towards the reply's limit.
pub(crate) fn begin_committed(
    space: &mut Keyspace<'_>,
    slots: Vec<Slot>,
    reply: &mut Reply,
) -> usize {
    reply.encoded(&Answer::Committed(slots, &[]).to_bytes());
    space.reply_head = reply.len();
    reply.len()
}

/// Writes `Busy` or `Draining`, followed by what the coordinator must wait for.
pub(crate) fn refuse(
    space: &Keyspace<'_>,
    answer: &Answer<'_>,
    conflict: Conflict,
    reply: &mut Reply,
) -> Outcome {
    write_answer(reply, answer)?;
    reply.encoded(
        &WantedKeys { behind: conflict.owner, keys: vec![conflict.key] }.into_bytes(space.tables()),
    );
    Ok(())
}

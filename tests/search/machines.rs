//! What the scopes with real state machines share. A machine cannot be copied, so a node keeps its inputs, and is built
//! anew for each step.

use std::fmt::{self, Debug, Formatter};

use sunstar_base::{Sequence, Slot, Term, WallTime};
use sunstar_kv::{Command, LogPosition, Machine, Operation, Status};

/// What a node is built from. It is no part of the node's identity.
#[derive(Clone, Default)]
pub(crate) struct Unprinted<T>(pub(crate) T);

impl<T> Debug for Unprinted<T> {
    fn fmt(&self, _: &mut Formatter<'_>) -> fmt::Result {
        Ok(())
    }
}

/// Tells long messages apart in a script.
pub(crate) fn digest(bytes: &[u8]) -> String {
    format!("#{:08x}", crc32c::crc32c(bytes))
}

/// Applies a log entry with one call. Returns its reply, unless the machine refuses it.
pub(crate) fn apply_call(
    machine: &mut Machine,
    now: WallTime,
    slot: Slot,
    args: &[u8],
) -> Option<Vec<u8>> {
    let (index, sequence) = (machine.applied().0.next(), Sequence(1));
    machine.begin_entry(index, Term(1), now);
    let session = machine.open_session(0).expect("it is the only one");
    let command = Command { sequence, operation: Operation::Call { slot, args } };
    let mut batch = machine.begin_batch(session, sequence).expect("it was just opened");
    let answer = batch.apply(LogPosition { index, within_entry: 0 }, Some(command));
    machine.close_session(session);
    machine.end_entry();
    answer.reply.filter(|_| answer.status == Status::Ok).map(|it| it.to_vec())
}

/// Returns the counter at `key`, even if it is locked or its slot is not served.
pub(crate) fn number_at(machine: &Machine, key: &[u8]) -> u64 {
    let content = machine.slot_content(Slot::of_key(key));
    let value = content.strings(0).find(|it| it.0 == key).map(|it| it.1.to_vec());
    value.map_or(0, |it| String::from_utf8_lossy(&it).parse().expect("a number"))
}

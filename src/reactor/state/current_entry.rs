//! The entry and the command that this thread is applying, for the report of a crash.
//!
//! A signal handler cannot reach the reactor, so they are kept with the thread. That costs a few stores for each entry
//! and one for each command. No decision of the reactor depends on them.

use std::cell::Cell;

use sunstar_base::{Bytes, GroupId, Index, Term, WallTime};
use sunstar_kv::{Machine, Operation};
use sunstar_txn::Step;
use sunstar_txn::envelope::peek_step_and_transaction;
use sunstar_wire::client::{Request, parse_request};
use sunstar_wire::frame::{self, FrameKind};

use super::skipping::{EntryId, LoggedCommandId};
use crate::convert;

thread_local! {
    static ENTRY: Cell<Option<EntryId>> = const { Cell::new(None) };
    static POSITION: Cell<Option<u32>> = const { Cell::new(None) };
    /// The payload of the entry being applied. Read it only while there is such an entry: a thread's first access to
    /// this thread-local registers a destructor, which allocates.
    static PAYLOAD: Cell<Bytes> = const { Cell::new(Bytes::new()) };
}

/// An entry that a thread was in the middle of applying.
pub struct EntryBeingApplied {
    id: EntryId,
    command_position: Option<u32>,
    payload: Bytes,
}

/// A guard: the thread counts as applying an entry until this is dropped.
pub(crate) struct ApplyingEntryGuard(());

impl EntryBeingApplied {
    /// Takes the entry that this thread is applying, if any. Only [`describe`](Self::describe)
    /// allocates.
    pub fn take() -> Option<Self> {
        let id = ENTRY.take()?;
        Some(Self { id, command_position: POSITION.get(), payload: PAYLOAD.take() })
    }

    /// The group of the entry.
    pub const fn group(&self) -> GroupId {
        self.id.group
    }

    /// The entry's index, counted like `applied_index` in the status.
    pub const fn index(&self) -> Index {
        self.id.index
    }

    /// The log time at which the entry was written.
    pub const fn timestamp(&self) -> WallTime {
        self.id.timestamp
    }

    /// The command that was being executed; `None` during the group's own work, such as expiry or moving a slot.
    pub fn command(&self) -> Option<LoggedCommandId> {
        let transaction = self.inspect_running_command(transaction_ended_by)?;
        Some(LoggedCommandId { entry: self.id, position: self.command_position?, transaction })
    }

    /// The name and keys of the command that was being executed.
    pub fn describe(&self) -> Option<String> {
        self.inspect_running_command(|operation| operation.describe())
    }

    fn inspect_running_command<T>(&self, inspect: impl FnOnce(Operation<'_>) -> T) -> Option<T> {
        let mut position = self.command_position? as usize;
        for frame in frame::trusted_frames(&self.payload) {
            if frame.kind == FrameKind::Write
                && let Ok(Request::Write(batch)) = parse_request(&frame)
            {
                if let Some(operation) = batch.operations().nth(position) {
                    return Some(inspect(convert::to_kv_command(&operation)?.operation));
                }
                position -= batch.len();
            }
        }
        None
    }
}

impl ApplyingEntryGuard {
    /// Marks the thread as applying an entry. `position`: the command in which the entry was
    /// suspended, if it was.
    pub(crate) fn new(id: EntryId, payload: &Bytes, position: Option<u32>) -> Self {
        PAYLOAD.set(payload.clone());
        POSITION.set(position);
        ENTRY.set(Some(id));
        Self(())
    }
}

impl Drop for ApplyingEntryGuard {
    fn drop(&mut self) {
        ENTRY.set(None);
        PAYLOAD.take();
    }
}

/// Records the command that this thread executes from now on, if any.
#[inline]
pub(crate) fn set_command_position(position: Option<u32>) {
    POSITION.set(position);
}

pub(crate) fn command_position() -> Option<u32> {
    POSITION.get()
}

/// Applies an entry without commands. Its timestamp still expires keys.
pub(crate) fn apply_empty_entry(
    machine: &mut Machine,
    index: Index,
    term: Term,
    timestamp: WallTime,
) {
    let id = EntryId { group: machine.group(), index, timestamp };
    let _entered = ApplyingEntryGuard::new(id, &Bytes::new(), None);
    machine.begin_entry(index, term, timestamp);
}

/// Returns a cross-group transaction's ID if `operation` is a request to finish it, which any node may send.
fn transaction_ended_by(operation: Operation<'_>) -> Option<u64> {
    let Operation::Call { args, .. } = operation else { return None };
    let (step, transaction) = peek_step_and_transaction(args)?;
    matches!(step, Step::Run | Step::Drop | Step::Resolve | Step::Forget)
        .then_some(transaction.nonce)
}

#[cfg(test)]
mod tests {
    use sunstar_base::call::call_of;
    use sunstar_base::{Sequence, SessionId, Slot};
    use sunstar_txn::Transaction;
    use sunstar_wire::client::{self as wire, OperationKind, RequestBuilder, encode_open_session};

    use super::*;

    const SAMPLE_ENTRY_ID: EntryId =
        EntryId { group: GroupId(1), index: Index(9), timestamp: WallTime(5) };

    fn payload_of(frames: &[&[Vec<u8>]]) -> Bytes {
        let mut payload = Vec::new();
        for calls in frames {
            encode_open_session(1, SAMPLE_ENTRY_ID.group, &mut payload);
            let mut builder = RequestBuilder::new();
            for (value, sequence) in calls.iter().zip((1..).map(Sequence)) {
                let (kind, key) = (OperationKind::Call, &[0, 0]);
                let call = wire::Operation { sequence, kind, flags: 0, key, value, expected: &[] };
                builder.push(&call);
            }
            builder.encode_write(1, SAMPLE_ENTRY_ID.group, SessionId(1), Sequence(1), &mut payload);
        }
        Bytes::copy_of(&payload)
    }

    #[test]
    fn a_command_is_found_among_the_frames_and_named_without_its_values() {
        let call = |line: &str| call_of(line.split(' '));
        let home = Slot::default();
        let transaction = Transaction { since: 1, nonce: 7, home, fence: 0, lease_ms: 1, joins: 0 };
        let exec = [call("EXEC 1 watched 5"), call_of([call("SET a secret"), call("IN 2 DEL b")])];
        let payload = payload_of(&[
            &[call("BLOCK START id ACROSS BLPOP a b\n 0"), call("ONCE k token 1 HSET k f secret")],
            &[
                [Step::Try.of(&transaction), call_of(["secret"]), exec.concat()].concat(),
                call("SOURCES secret CROSS LOCAL RUN flags grants  secret 1 k secret"),
                call("STAGE PUT token 0 secret"),
                Step::Run.of(&transaction),
            ],
        ]);
        let expected = [
            (r#"BLPOP "a" "b\n""#, None),
            (r#"ONCE HSET "k""#, None),
            (r#"CROSS TRY: EXEC: SET "a", DEL "b" in database 2"#, None),
            (r#"EVAL "k""#, None),
            ("STAGE PUT", None),
            ("CROSS RUN", Some(7)),
        ];
        for (position, (description, transaction)) in (0..).zip(expected) {
            let _entered = ApplyingEntryGuard::new(SAMPLE_ENTRY_ID, &payload, Some(position));
            let current = EntryBeingApplied::take().expect("it was entered");
            assert_eq!(current.describe().as_deref(), Some(description));
            let id = LoggedCommandId { entry: SAMPLE_ENTRY_ID, position, transaction };
            assert_eq!(current.command(), Some(id));
        }
    }

    #[test]
    fn no_command_is_reported_outside_execution() {
        let payload = payload_of(&[&[call_of(["DEL", "a"])]]);
        drop(ApplyingEntryGuard::new(SAMPLE_ENTRY_ID, &payload, Some(0)));
        assert!(EntryBeingApplied::take().is_none());
        let _entered = ApplyingEntryGuard::new(SAMPLE_ENTRY_ID, &payload, None);
        assert_eq!(EntryBeingApplied::take().map(|it| it.command()), Some(None));
    }
}

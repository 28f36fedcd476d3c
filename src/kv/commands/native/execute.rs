//! Applies native operations to the tables, or rejects them if the group does not serve the key's slot.
//!
//! **`WrongSlot` is an outcome like any other.** It is decided where the entry is applied: by the log's
//! order alone the command came before the slot was served here or after it was frozen, and every replica
//! says so. The session remembers it, so a copy of the command that comes late is answered the same and
//! not executed, even if the slot has come back by then.
//!
//! **That is why sessions do not move with slots.** A session is opened in one group, and the outcome of each sequence
//! number is decided once, by that group's log: executed, and the result remembered there; or `WrongSlot`, for good. A
//! client that is told `WrongSlot` knows that the command did not happen and never will under this number, and may give
//! it a new number in its session with the slot's new owner. A client that got no answer retries in the same group
//! under the same number, and gets the first result wherever the slot is now. So a command is executed at most once
//! without the new owner knowing what the old one remembers.
//!
//! An expired key counts as absent. A put clears a key's TTL; an append or an increment keeps it.

use sunstar_base::decimal::{self, Decimal};
use sunstar_store::effects::{DEL_EVENT, NEW_KEY_EVENT};
use sunstar_store::indexes::LockMode;
use sunstar_store::slots::{KeyCursor, SlotTables};
use sunstar_store::string::StrRef;
use sunstar_store::table::{Entry, Location, Name};

use crate::api::command::{Operation, Status};
use crate::locks::conflicts::is_unlocked;

/// An operation's status and its numeric result.
pub(crate) type Outcome = (Status, i64);

#[derive(Clone, Copy, Debug)]
enum KeyChange<'a> {
    Keep,
    Remove,
    Put(&'a [u8]),
    PutInteger(i64),
    Append(&'a [u8]),
}

/// Executes `operation`, which must not be a Redis call. Any status but `Ok` means that nothing was changed.
pub(crate) fn execute(tables: &mut SlotTables, operation: &Operation<'_>) -> Outcome {
    execute_with_key_location(tables, operation, operation.locate_key())
}

/// Like [`execute`], with the location of the key already computed.
#[inline]
pub(crate) fn execute_with_key_location(
    tables: &mut SlotTables,
    operation: &Operation<'_>,
    at: Location,
) -> Outcome {
    let is_served = tables.serves_slot(at.slot)
        && is_unlocked(tables, at, operation.key(), LockMode::Exclusive);
    if !is_served {
        return (Status::WrongSlot, tables.owns(at.slot).into());
    }
    let (has_events, value_max) =
        (tables.event_recorder().records_key_events(), tables.log_context().value_len_max());
    if tables.tracks_usage() {
        tables.touch(at, Name::of_user_key(operation.key()));
    }
    let mut cursor = tables.cursor_at(at, Name::of_user_key(operation.key()));
    if is_wrong_type(operation, || cursor.entry()) {
        return (Status::WrongType, 0);
    }
    let current = || cursor.entry().map(|it| it.as_string().unwrap_or_default());
    let (number, change) = match evaluate_operation(operation, value_max, current) {
        Ok(done) => done,
        Err(status) => return (status, 0),
    };
    if has_events {
        change.record_events(&mut cursor);
    }
    change.apply(&mut cursor);
    (Status::Ok, number)
}

/// Whether `operation` needs a string, and its key holds a collection.
#[inline]
fn is_wrong_type<'e>(operation: &Operation<'_>, entry: impl FnOnce() -> Option<&'e Entry>) -> bool {
    !matches!(operation, Operation::Put { .. } | Operation::Delete { .. })
        && entry().is_some_and(|entry| entry.kind().is_some())
}

/// Computes an operation's numeric result and its change from the key's current value, or returns a failure status.
#[inline]
fn evaluate_operation<'a, 'h>(
    operation: &Operation<'a>,
    value_max: usize,
    current: impl Fn() -> Option<StrRef<'h>>,
) -> Result<(i64, KeyChange<'a>), Status> {
    let checked = |length| if length > value_max { Err(Status::ValueTooLarge) } else { Ok(length) };
    match *operation {
        Operation::Append { value, .. } => {
            let length = checked(current().map_or(0, StrRef::len) + value.len())?;
            Ok((i64::try_from(length).expect("at most `value_max`"), KeyChange::Append(value)))
        }
        Operation::Delete { .. } => {
            current().map(|_| (1, KeyChange::Remove)).ok_or(Status::NotFound)
        }
        Operation::CompareAndSet { expected, .. } | Operation::Compare { expected, .. }
            if !matches_expected(current(), expected) =>
        {
            Err(Status::CompareFailed)
        }
        Operation::Put { value, .. } | Operation::CompareAndSet { value, .. } => {
            checked(value.len()).map(|_| (0, KeyChange::Put(value)))
        }
        Operation::Compare { .. } => Ok((0, KeyChange::Keep)),
        Operation::Increment { delta, .. } => {
            let old = current().map_or(Some(0), |text| decimal::read(text.as_short()?));
            let new = old.ok_or(Status::NotANumber)?.checked_add(delta).ok_or(Status::Overflow)?;
            Ok((new, KeyChange::PutInteger(new)))
        }
        // Redis calls are executed by `commands::entry`, and are not allowed in an atomic batch.
        Operation::Call { .. } => Err(Status::UnknownCommand),
    }
}

fn matches_expected(current: Option<StrRef<'_>>, expected: Option<&[u8]>) -> bool {
    match (current, expected) {
        (Some(current), Some(expected)) => current.equals(expected),
        (current, expected) => current.is_none() && expected.is_none(),
    }
}

impl KeyChange<'_> {
    #[inline]
    fn apply(self, cursor: &mut KeyCursor<'_>) {
        match self {
            Self::Keep => {}
            Self::Remove => cursor.remove(),
            Self::Put(value) => cursor.put(value),
            Self::PutInteger(number) => cursor.put_keep_ttl(Decimal::new(number).as_slice()),
            Self::Append(tail) => cursor.append(tail),
        }
    }

    #[cold]
    fn record_events(self, cursor: &mut KeyCursor<'_>) {
        let label = match self {
            Self::Keep => return,
            Self::Remove => DEL_EVENT,
            Self::Put(_) => (b'$', "set"),
            Self::PutInteger(_) => (b'$', "incrby"),
            Self::Append(_) => (b'$', "append"),
        };
        if cursor.entry().is_none() {
            cursor.record_event(NEW_KEY_EVENT);
        }
        cursor.record_event(label);
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::limits::VALUE_MAX;
    use sunstar_base::{ClusterVersion, ReplayRules, Slot, SlotSet};
    use sunstar_store::slots::{LogEntryContext, Ownership};

    use super::*;

    fn run(operations: &[Operation<'_>]) -> (Vec<Outcome>, Option<Vec<u8>>) {
        run_operations(ReplayRules::NEWEST, operations)
    }

    fn run_operations(
        rules: ReplayRules,
        operations: &[Operation<'_>],
    ) -> (Vec<Outcome>, Option<Vec<u8>>) {
        let mut tables = SlotTables::new(Ownership::new(&SlotSet::full()));
        tables.set_log_context(LogEntryContext { rules, ..LogEntryContext::default() });
        let outcomes = operations.iter().map(|operation| execute(&mut tables, operation)).collect();
        let key = operations[0].key();
        let entry = tables.live_entry(Slot::of_key(key), Name::of_user_key(key));
        (outcomes, entry.and_then(Entry::as_string).map(StrRef::to_vec))
    }

    #[test]
    fn the_largest_value_fits_and_no_larger() {
        let (key, value) = (&b"k"[..], vec![b'x'; VALUE_MAX + 1]);
        let (outcomes, stored) = run_operations(
            ClusterVersion::THIRD.replay_rules(),
            &[
                Operation::Put { key, value: &value },
                Operation::CompareAndSet { key, expected: None, value: &value },
                Operation::Append { key, value: &value },
                Operation::Put { key, value: &value[1..] },
                Operation::Append { key, value: b"y" },
                Operation::Append { key, value: b"" },
            ],
        );
        let large = (Status::ValueTooLarge, 0);
        let full = i64::try_from(VALUE_MAX).expect("small");
        assert_eq!(outcomes, [large, large, large, (Status::Ok, 0), large, (Status::Ok, full)]);
        assert_eq!(stored.map(|value| value.len()), Some(VALUE_MAX));
    }

    #[test]
    fn every_operation_works_on_a_long_string() {
        let (key, value) = (&b"k"[..], vec![b'1'; VALUE_MAX + 1]);
        let other = [&value[1..], b"2"].concat();
        let (outcomes, stored) = run(&[
            Operation::Put { key, value: &value[1..] },
            Operation::Append { key, value: b"1" },
            Operation::Increment { key, delta: 1 },
            Operation::Compare { key, expected: Some(&other) },
            Operation::Compare { key, expected: Some(b"") },
            Operation::CompareAndSet { key, expected: Some(&value), value: &other },
        ]);
        let (done, failed) = ((Status::Ok, 0), (Status::CompareFailed, 0));
        let appended = (Status::Ok, (1 << 20) + 1);
        assert_eq!(outcomes, [done, appended, (Status::NotANumber, 0), failed, failed, done]);
        assert!(stored == Some(other), "they differ, and are too long to show");
    }

    #[test]
    fn compare_and_set_tells_absent_from_empty() {
        let key = &b"k"[..];
        let set = |expected, value| Operation::CompareAndSet { key, expected, value };
        let if_empty = |value| set(Some(b""), value);
        let (outcomes, stored) =
            run(&[if_empty(b"a"), set(None, b""), set(None, b"b"), if_empty(b"c"), if_empty(b"d")]);
        let (done, failed) = ((Status::Ok, 0), (Status::CompareFailed, 0));
        assert_eq!(outcomes, [failed, done, failed, done, failed]);
        assert_eq!(stored.as_deref(), Some(&b"c"[..]));
    }

    #[test]
    fn increment_starts_at_zero_and_rejects_overflow() {
        let key = &b"k"[..];
        let add = |delta| Operation::Increment { key, delta };
        let (outcomes, stored) =
            run(&[add(-5), add(i64::MIN), add(6), add(i64::MAX), add(i64::MAX - 1), add(0)]);
        let (max, overflow) = ((Status::Ok, i64::MAX), (Status::Overflow, 0));
        assert_eq!(outcomes, [(Status::Ok, -5), overflow, (Status::Ok, 1), overflow, max, max]);
        assert_eq!(stored, Some(i64::MAX.to_string().into_bytes()));
        // Only the canonical decimal form counts as a number.
        for value in [&b"1x"[..], b"", b" 1", b"007", b"+7", b"-0"] {
            let (outcomes, stored) = run(&[Operation::Put { key, value }, add(1)]);
            assert_eq!(outcomes[1], (Status::NotANumber, 0), "{value:?}");
            assert_eq!(stored.as_deref(), Some(value));
        }
    }
}

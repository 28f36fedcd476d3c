//! The sequential specification of the commands.
//!
//! It shares no code with `kv`, because a shared bug would go undetected.

use std::borrow::Cow;
use std::collections::BTreeMap;

use sunstar_base::limits::VALUE_MAX;

use super::record::Operation::{self, Append, Compare, CompareAndSet, Delete, Get, Increment, Put};
use super::record::{Answer, Status};

/// The specified result and effect of a command on a given value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpectedResult<'a> {
    /// The command's result code.
    pub status: Status,
    /// The expected number in the reply, such as an increment's result or an append's new length; see [`Answer`].
    pub number: i64,
    /// The command's effect on the key.
    pub change: KeyEffect<'a>,
}

/// The effect of a command on its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyEffect<'a> {
    /// The key is unchanged.
    Keep,
    /// The key is deleted.
    Remove,
    /// The key is set to this value.
    Set(Cow<'a, [u8]>),
    /// These bytes are appended to the key's value.
    Append(&'a [u8]),
}

impl<'a> ExpectedResult<'a> {
    /// Evaluates `operation` on a key with the value `held`.
    pub fn compute(operation: &'a Operation, held: Option<&[u8]>) -> Self {
        let done =
            |integer_result, change| Self { status: Status::Done, number: integer_result, change };
        let refused = |status| Self { status, number: 0, change: KeyEffect::Keep };
        match operation {
            Get | Delete if held.is_none() => refused(Status::NotFound),
            Delete => done(1, KeyEffect::Remove),
            CompareAndSet { expected, .. } | Compare { expected }
                if expected.as_deref() != held =>
            {
                refused(Status::CompareFailed)
            }
            Get | Compare { .. } => done(0, KeyEffect::Keep),
            Put { value } | CompareAndSet { value, .. } => {
                if value.len() > VALUE_MAX {
                    return refused(Status::ValueTooLarge);
                }
                done(0, KeyEffect::Set(Cow::Borrowed(value)))
            }
            Append { value } => {
                let length = held.unwrap_or_default().len() + value.len();
                match i64::try_from(length) {
                    Ok(size) if length <= VALUE_MAX => done(size, KeyEffect::Append(value)),
                    _ => refused(Status::ValueTooLarge),
                }
            }
            Increment { delta } => {
                let Some(number) = parse_number(held.unwrap_or(b"0")) else {
                    return refused(Status::NotANumber);
                };
                let Some(sum) = number.checked_add(*delta) else {
                    return refused(Status::Overflow);
                };
                done(sum, KeyEffect::Set(Cow::Owned(sum.to_string().into_bytes())))
            }
        }
    }

    /// Whether this result equals the client's `answer`. `held` is the key's value before the command.
    pub fn matches(&self, operation: &Operation, held: Option<&[u8]>, answer: &Answer) -> bool {
        let value = if operation.is_read() { held } else { None };
        self.status == answer.status
            && self.number == answer.number
            && answer.value.as_deref() == value
    }
}

impl KeyEffect<'_> {
    /// Applies the change to the value `held`.
    pub fn apply(&self, held: &mut Option<Vec<u8>>) {
        match self {
            Self::Keep => {}
            Self::Remove => *held = None,
            Self::Set(value) => {
                let held = held.get_or_insert_default();
                held.clear();
                held.extend_from_slice(value);
            }
            Self::Append(tail) => held.get_or_insert_default().extend_from_slice(tail),
        }
    }

    /// Whether applying the change to `held` gives a different value.
    pub fn alters_value(&self, held: Option<&[u8]>) -> bool {
        match self {
            Self::Keep => false,
            Self::Remove => held.is_some(),
            Self::Set(value) => held != Some(value),
            Self::Append(tail) => held.is_none() || !tail.is_empty(),
        }
    }
}

/// A reference key-value store that follows the specification.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReferenceStore {
    /// The value of every existing key.
    pub values_by_key: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl ReferenceStore {
    /// Executes a command, and returns its status, its numeric result and, for a read, the value.
    pub fn execute(&mut self, key: &[u8], operation: &Operation) -> (Status, i64, Option<Vec<u8>>) {
        let mut held = self.values_by_key.remove(key);
        let ExpectedResult { status, number, change } =
            ExpectedResult::compute(operation, held.as_deref());
        let read = if operation.is_read() { held.clone() } else { None };
        change.apply(&mut held);
        if let Some(value) = held {
            self.values_by_key.insert(key.to_vec(), value);
        }
        (status, number, read)
    }
}

/// Parses a value as a canonical decimal integer.
fn parse_number(text: &[u8]) -> Option<i64> {
    let number: i64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    (number.to_string().as_bytes() == text).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &[u8] = b"k";

    fn execute_all(operations: &[Operation]) -> Vec<(Status, i64, Option<Vec<u8>>)> {
        let mut store = ReferenceStore::default();
        operations.iter().map(|operation| store.execute(KEY, operation)).collect()
    }

    fn put(value: &str) -> Operation {
        Put { value: value.into() }
    }

    #[test]
    fn each_command_does_what_its_name_says() {
        let append = |value: &str| Append { value: value.into() };
        let answers =
            execute_all(&[Get, append("ab"), append(""), append("c"), Get, Delete, Delete, Get]);
        let done = |number| (Status::Done, number, None);
        let absent = (Status::NotFound, 0, None);
        let read = (Status::Done, 0, Some(b"abc".to_vec()));
        let expected =
            [absent.clone(), done(2), done(2), done(3), read, done(1), absent.clone(), absent];
        assert_eq!(answers, expected);
    }

    #[test]
    fn an_empty_value_is_not_an_absent_key() {
        let set = |expected: Option<&str>, value: &str| CompareAndSet {
            expected: expected.map(Into::into),
            value: value.into(),
        };
        let writes = [set(Some(""), "a"), set(None, ""), set(None, "b"), set(Some(""), "c")];
        let statuses: Vec<Status> = execute_all(&writes).into_iter().map(|it| it.0).collect();
        let (done, failed) = (Status::Done, Status::CompareFailed);
        assert_eq!(statuses, [failed, done, failed, done]);
    }

    #[test]
    fn increments_reject_non_numbers_and_overflow() {
        let add = |delta| Increment { delta };
        let answers =
            execute_all(&[add(-3), put("x"), add(1), put("9223372036854775807"), add(1), add(0)]);
        let seen: Vec<_> =
            answers.into_iter().map(|(status, number, _)| (status, number)).collect();
        assert_eq!(seen[0], (Status::Done, -3));
        assert_eq!(seen[2], (Status::NotANumber, 0));
        assert_eq!(seen[4], (Status::Overflow, 0));
        assert_eq!(seen[5], (Status::Done, i64::MAX));
    }

    #[test]
    fn values_are_limited_in_size() {
        let full = "x".repeat(VALUE_MAX);
        let append = |value: &str| Append { value: value.into() };
        let answers = execute_all(&[put(&full), append("y"), append("")]);
        assert_eq!(answers[1].0, Status::ValueTooLarge);
        assert_eq!(answers[2].0, Status::Done);
    }
}

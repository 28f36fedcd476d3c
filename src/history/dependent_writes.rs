//! Decides whether writes of unknown outcome (open writes) could explain an answer.
//!
//! An open write that was never observed may as well not have happened. So the search places open writes only before an
//! answered command that does not fit without them, and may fit with them. Otherwise every dead end would try all
//! orders of all subsets of open writes.
//!
//! The tests are conservative: when in doubt, they say that the writes may explain the answer.

use super::record::Operation::{self, Append, Compare, CompareAndSet, Delete, Get, Increment, Put};
use super::record::{Answer, Record, Status};
use super::specification::ExpectedResult;

/// A key's writes of unknown outcome that may still take effect and build on its previous value: appends,
/// compare-and-sets and increments. Writes that simply overwrite the value are left out.
#[derive(Debug, Default)]
pub(super) struct UnknownReadModifyWrites<'a> {
    appended_values: Vec<&'a [u8]>,
    /// The values that the compare-and-sets write.
    values_written_by_cas: Vec<&'a [u8]>,
    has_increment: bool,
}

impl<'a> UnknownReadModifyWrites<'a> {
    pub(super) fn new(operations: impl Iterator<Item = &'a Operation>) -> Self {
        let mut writes = Self::default();
        for operation in operations {
            match operation {
                Append { value } => writes.appended_values.push(value),
                CompareAndSet { value, .. } => writes.values_written_by_cas.push(value),
                Increment { .. } => writes.has_increment = true,
                Get | Put { .. } | Delete | Compare { .. } => {}
            }
        }
        writes
    }

    const fn is_empty(&self) -> bool {
        let Self { appended_values, values_written_by_cas, has_increment } = self;
        appended_values.is_empty() && values_written_by_cas.is_empty() && !*has_increment
    }

    /// Whether a key with the value `held` could produce `answer`, directly or after writes of unknown outcome.
    pub(super) fn may_explain_answer(
        &self,
        record: &Record,
        answer: &Answer,
        held: Option<&[u8]>,
    ) -> bool {
        answer_matches(record, answer, held)
            || !self.is_empty() && self.may_produce_answer(record, answer, held)
    }

    fn may_produce_answer(&self, record: &Record, answer: &Answer, held: Option<&[u8]>) -> bool {
        match (&record.operation, answer.status) {
            // Appends, increments and compare-and-sets never delete the key.
            (_, Status::NotFound) => false,
            (Get, _) => {
                self.may_produce_value(answer.value.as_deref(), held, APPEND_BACKTRACK_DEPTH_MAX)
            }
            (CompareAndSet { expected, .. } | Compare { expected }, Status::Done) => {
                self.may_produce_value(expected.as_deref(), held, APPEND_BACKTRACK_DEPTH_MAX)
            }
            // An increment needs a numeric value. A number has several spellings, but all of them end in a digit.
            (Increment { .. }, Status::Done | Status::Overflow) => {
                let ends = |text: &&[u8]| text.last().is_none_or(u8::is_ascii_digit);
                let mut others = self.values_written_by_cas.iter().chain(&self.appended_values);
                self.may_be_a_number(held) && (self.has_increment || others.any(ends))
            }
            (Append { value }, Status::Done) => {
                let found = usize::try_from(answer.number).ok();
                let found = found.and_then(|length| length.checked_sub(value.len()));
                found.is_some_and(|found| self.may_produce_value_of_length(found, held))
            }
            _ => true,
        }
    }

    /// Whether writes of unknown outcome may turn the value `held` into `wanted`, tracing back at most `depth` appends.
    fn may_produce_value(&self, wanted: Option<&[u8]>, held: Option<&[u8]>, depth: u32) -> bool {
        if wanted == held || depth == 0 {
            return true;
        }
        let Some(wanted) = wanted else { return false };
        let is_end = |tail: &&[u8]| {
            wanted.strip_suffix(*tail).is_some_and(|rest| {
                // If nothing precedes this append, it may have created the key. Creating it is all that an empty append
                // can do, so do not recurse on one.
                rest.is_empty() && held.is_none()
                    || !tail.is_empty() && self.may_produce_value(Some(rest), held, depth - 1)
            })
        };
        self.has_increment && is_number_prefix(wanted) && self.may_be_a_number(held)
            || self.values_written_by_cas.contains(&wanted)
            || self.appended_values.iter().any(is_end)
    }

    /// Whether the value may be or become a number. Appending never makes a non-numeric value numeric.
    fn may_be_a_number(&self, held: Option<&[u8]>) -> bool {
        held.is_none_or(is_number_prefix)
            || self.values_written_by_cas.iter().any(|value| is_number_prefix(value))
    }

    fn may_produce_value_of_length(&self, wanted: usize, held: Option<&[u8]>) -> bool {
        let missing_bytes = wanted.checked_sub(held.unwrap_or_default().len());
        self.has_increment
            || self.values_written_by_cas.iter().any(|value| value.len() <= wanted)
            || missing_bytes.is_some_and(|missing_bytes| {
                self.appended_values.iter().any(|tail| tail.len() <= missing_bytes)
            })
    }
}

/// How many appends the checker undoes, at most, to explain a value that was read. It then assumes the value is valid.
const APPEND_BACKTRACK_DEPTH_MAX: u32 = 6;

pub(super) fn answer_matches(record: &Record, answer: &Answer, held: Option<&[u8]>) -> bool {
    ExpectedResult::compute(&record.operation, held).matches(&record.operation, held, answer)
}

/// Whether the operation and its answer make the preceding writes irrelevant: it overwrites the value, or its answer
/// reveals it. An append reveals only a length.
pub(super) const fn masks_earlier_writes(operation: &Operation) -> bool {
    !matches!(operation, Append { .. })
}

fn is_number_prefix(value: &[u8]) -> bool {
    value.iter().all(|byte| matches!(byte, b'+' | b'-' | b'0'..=b'9'))
}

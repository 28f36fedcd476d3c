//! Decides whether writes of unknown outcome (open writes) could explain an answer.
//!
//! An open write that was never observed may as well not have happened. So the search places open writes only before an
//! answered command that does not fit without them, and may fit with them. Otherwise every dead end would try all
//! orders of all subsets of open writes.
//!
//! The tests are conservative: when in doubt, they say that the writes may explain the answer.

use super::record::{Answer, Operation, Record, Status};
use super::specification::ExpectedResult;

/// The appends, compare-and-sets and increments of unknown outcome that may still be applied to a key. Other writes are
/// left out, because they would overwrite the effect of the write before them.
#[derive(Debug, Default)]
pub(super) struct DependentWrites<'a> {
    appended_values: Vec<&'a [u8]>,
    /// The values that the compare-and-sets write.
    cas_values: Vec<&'a [u8]>,
    has_increment: bool,
}

impl<'a> DependentWrites<'a> {
    pub(super) fn new(operations: impl Iterator<Item = &'a Operation>) -> Self {
        let mut dependent = Self::default();
        for operation in operations {
            match operation {
                Operation::Append { value } => dependent.appended_values.push(value),
                Operation::CompareAndSet { value, .. } => dependent.cas_values.push(value),
                Operation::Increment { .. } => dependent.has_increment = true,
                Operation::Get
                | Operation::Put { .. }
                | Operation::Delete
                | Operation::Compare { .. } => {}
            }
        }
        dependent
    }

    const fn is_empty(&self) -> bool {
        self.appended_values.is_empty() && self.cas_values.is_empty() && !self.has_increment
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
            (Operation::Get, _) => {
                self.may_produce_value(answer.value.as_deref(), held, CHAINED_APPENDS_MAX)
            }
            (
                Operation::CompareAndSet { expected, .. } | Operation::Compare { expected },
                Status::Done,
            ) => self.may_produce_value(expected.as_deref(), held, CHAINED_APPENDS_MAX),
            // An increment needs a numeric value. A number has several spellings, but all of them end in a digit.
            (Operation::Increment { .. }, Status::Done | Status::Overflow) => {
                let ends = |text: &&[u8]| text.last().is_none_or(u8::is_ascii_digit);
                let mut others = self.cas_values.iter().chain(&self.appended_values);
                self.may_be_a_number(held) && (self.has_increment || others.any(ends))
            }
            (Operation::Append { value }, Status::Done) => {
                let found = usize::try_from(answer.number).ok();
                let found = found.and_then(|length| length.checked_sub(value.len()));
                found.is_some_and(|found| self.may_produce_length(found, held))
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
                // The key may have been absent before the first append. Empty appends change nothing else, so skip them.
                rest.is_empty() && held.is_none()
                    || !tail.is_empty() && self.may_produce_value(Some(rest), held, depth - 1)
            })
        };
        self.has_increment && is_number_prefix(wanted) && self.may_be_a_number(held)
            || self.cas_values.contains(&wanted)
            || self.appended_values.iter().any(is_end)
    }

    /// Whether the value may be or become a number. Appending never makes a non-numeric value numeric.
    fn may_be_a_number(&self, held: Option<&[u8]>) -> bool {
        held.is_none_or(is_number_prefix)
            || self.cas_values.iter().any(|value| is_number_prefix(value))
    }

    fn may_produce_length(&self, wanted: usize, held: Option<&[u8]>) -> bool {
        let missing_bytes = wanted.checked_sub(held.unwrap_or_default().len());
        self.has_increment
            || self.cas_values.iter().any(|value| value.len() <= wanted)
            || missing_bytes.is_some_and(|missing_bytes| {
                self.appended_values.iter().any(|tail| tail.len() <= missing_bytes)
            })
    }
}

/// The maximum number of appends traced back from an observed value. At this depth, the value counts as possible.
const CHAINED_APPENDS_MAX: u32 = 6;

pub(super) fn answer_matches(record: &Record, answer: &Answer, held: Option<&[u8]>) -> bool {
    ExpectedResult::compute(&record.operation, held).matches(&record.operation, held, answer)
}

/// Whether the operation and its answer make the preceding writes irrelevant: it overwrites the value, or its answer
/// reveals it. An append reveals only a length.
pub(super) const fn masks_earlier_writes(operation: &Operation) -> bool {
    !matches!(operation, Operation::Append { .. })
}

fn is_number_prefix(value: &[u8]) -> bool {
    value.iter().all(|byte| matches!(byte, b'+' | b'-' | b'0'..=b'9'))
}

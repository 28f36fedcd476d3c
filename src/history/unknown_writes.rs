//! Writes of unknown outcome: each may have happened once, at any time after it was invoked, or never.
//!
//! Identical writes form a class, for which only the number of executed writes matters: the earliest can stand in for
//! any other. Without that, fifty unanswered increments by one would be 2^50 possibilities.

use sunstar_base::Time;
use sunstar_base::collections::ColdSort;

use super::record::{Operation, Record};

/// The writes of unknown outcome on one key.
#[derive(Clone, Debug, Default)]
pub(super) struct UnknownWrites<'a> {
    classes: Vec<IdenticalWrites<'a>>,
}

/// A set of identical writes of unknown outcome.
#[derive(Clone, Debug)]
struct IdenticalWrites<'a> {
    operation: &'a Operation,
    /// The invocation time of each write, ascending.
    invoked_at: Vec<Time>,
}

/// The number of writes assumed to have executed, for each class of identical writes.
pub(super) type ExecutedWriteCounts = Vec<u32>;

impl<'a> UnknownWrites<'a> {
    pub(super) fn from_records(records: &[&'a Record]) -> Self {
        let mut classes: Vec<IdenticalWrites<'_>> = Vec::new();
        let mut unknown: Vec<&Record> =
            records.iter().copied().filter(|record| record.is_open()).collect();
        unknown.cold_sort_by_key(|record| record.invoked);
        for record in unknown {
            let operation = &record.operation;
            match classes.iter_mut().find(|class| class.operation == operation) {
                Some(class) => class.invoked_at.push(record.invoked),
                None => {
                    classes.push(IdenticalWrites { operation, invoked_at: vec![record.invoked] });
                }
            }
        }
        Self { classes }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.classes.is_empty()
    }

    pub(super) fn none_executed(&self) -> ExecutedWriteCounts {
        vec![0; self.classes.len()]
    }

    /// Returns the operation shared by the identical writes of unknown outcome in set number `class`.
    pub(super) fn operation(&self, class: usize) -> &'a Operation {
        self.classes[class].operation
    }

    pub(super) fn count(&self) -> usize {
        self.classes.iter().map(|class| class.invoked_at.len()).sum()
    }

    /// Whether any write is a compare-and-set or increment, rather than a plain overwrite or append.
    pub(super) fn has_read_modify_write(&self) -> bool {
        self.classes.iter().any(|class| {
            matches!(class.operation, Operation::CompareAndSet { .. } | Operation::Increment { .. })
        })
    }

    /// Returns one candidate per set of identical unknown-outcome writes that has an unused write invoked by `until`.
    pub(super) fn available_classes(
        &self,
        used: &ExecutedWriteCounts,
        until: Time,
    ) -> impl Iterator<Item = (usize, &'a Operation)> {
        self.classes.iter().zip(used).enumerate().filter_map(move |(position, (class, &used))| {
            let next = class.invoked_at.get(used as usize)?;
            (*next <= until).then_some((position, class.operation))
        })
    }
}

/// Whether the operation's effect is independent of the previous value.
pub(super) const fn is_blind_write(operation: &Operation) -> bool {
    matches!(operation, Operation::Put { .. } | Operation::Delete)
}

/// Whether `one` has used up no more of each unknown-outcome write than `other`, and so can reach every state that
/// `other` can.
pub(super) fn dominates(one: &ExecutedWriteCounts, other: &ExecutedWriteCounts) -> bool {
    one.iter().zip(other).all(|(one, other)| one <= other)
}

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
    identical_write_sets: Vec<IdenticalWrites<'a>>,
}

/// A set of identical writes of unknown outcome.
#[derive(Clone, Debug)]
struct IdenticalWrites<'a> {
    operation: &'a Operation,
    /// The invocation time of each write, ascending.
    invoked_at: Vec<Time>,
}

/// For each set of identical unanswered writes, how many of them the checker assumes to have taken effect.
pub(super) type ExecutedWriteCounts = Vec<u32>;

impl<'a> UnknownWrites<'a> {
    pub(super) fn from_records(records: &[&'a Record]) -> Self {
        let mut sets: Vec<IdenticalWrites<'_>> = Vec::new();
        let mut unknown: Vec<&Record> =
            records.iter().copied().filter(|record| record.is_open()).collect();
        unknown.cold_sort_by_key(|record| record.invoked);
        for record in unknown {
            let operation = &record.operation;
            match sets.iter_mut().find(|class| class.operation == operation) {
                Some(class) => class.invoked_at.push(record.invoked),
                None => sets.push(IdenticalWrites { operation, invoked_at: vec![record.invoked] }),
            }
        }
        Self { identical_write_sets: sets }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.identical_write_sets.is_empty()
    }

    pub(super) fn zero_executed_counts(&self) -> ExecutedWriteCounts {
        vec![0; self.identical_write_sets.len()]
    }

    /// Identical writes of unknown outcome form a class. Returns the operation of the writes in class number `class`.
    pub(super) fn operation(&self, class: usize) -> &'a Operation {
        self.identical_write_sets[class].operation
    }

    pub(super) fn count(&self) -> usize {
        self.identical_write_sets.iter().map(|class| class.invoked_at.len()).sum()
    }

    /// Whether any write is a compare-and-set or increment, rather than a plain overwrite or append.
    pub(super) fn has_read_modify_write(&self) -> bool {
        self.identical_write_sets.iter().any(|class| {
            matches!(class.operation, Operation::CompareAndSet { .. } | Operation::Increment { .. })
        })
    }

    /// Returns the writes of unknown outcome that the search may apply next: those invoked by `until` and not yet
    /// `used`. Identical writes form one class, which is returned only once.
    pub(super) fn distinct_candidate_writes(
        &self,
        used: &ExecutedWriteCounts,
        until: Time,
    ) -> impl Iterator<Item = (usize, &'a Operation)> {
        let classes = self.identical_write_sets.iter().zip(used).enumerate();
        classes.filter_map(move |(position, (class, &used))| {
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
pub(super) fn uses_no_more_writes(one: &ExecutedWriteCounts, other: &ExecutedWriteCounts) -> bool {
    one.iter().zip(other).all(|(one, other)| one <= other)
}

//! Prunes the search for keys that are only appended to.
//!
//! Every value of such a key is a prefix of all later ones. So the longest value read fixes the order of the appends,
//! and a search that deviates from it can backtrack at once. Otherwise all orders of the appends of unknown outcome
//! would be tried.

use super::record::{Operation, Outcome, Record};

/// Prunes the linearizability search for an append-only key: its values must agree with the longest value read.
#[derive(Clone, Copy, Debug)]
pub(super) struct PrefixConstraint<'a> {
    /// The longest value read, if the key's values only grow.
    longest_read: Option<&'a [u8]>,
}

impl<'a> PrefixConstraint<'a> {
    pub(super) fn from_records(records: &[&'a Record]) -> Self {
        let is_growing = records.iter().all(|record| {
            matches!(record.outcome, Outcome::Rejected { .. })
                || matches!(record.operation, Operation::Get | Operation::Append { .. })
        });
        if !is_growing {
            return Self { longest_read: None };
        }
        let values = records.iter().filter_map(|record| record.answer()?.value.as_deref());
        Self { longest_read: values.max_by_key(|value| value.len()) }
    }

    /// Whether an append-only key can have had the value `held`: it must be a prefix of the longest value that any
    /// client read from the key, or extend that value.
    pub(super) fn allows_value(self, held: Option<&[u8]>) -> bool {
        let (Some(longest), Some(held)) = (self.longest_read, held) else { return true };
        let common = longest.len().min(held.len());
        longest[..common] == held[..common]
    }
}

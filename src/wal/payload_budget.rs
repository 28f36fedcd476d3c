//! Keeps the recovery of a long log from holding all its payloads in memory.

use super::EntryRecord;

/// Limits the payload bytes that recovery keeps in memory. The caller reads the rest from the running log.
#[derive(Clone, Copy, Debug)]
pub struct PayloadBudget {
    /// How many more bytes of entry payloads recovery may keep in memory before it starts to shrink entries.
    remaining_bytes: u64,
    shrink_over_budget_entry: fn(&mut EntryRecord),
}

impl PayloadBudget {
    /// Creates a budget under which recovery keeps `remaining_bytes` of entry payloads in memory. Once it is used up,
    /// each further entry is passed to `shrink_over_budget_entry`, which may replace its kind and payload.
    pub const fn new(remaining_bytes: u64, shrink_over_budget_entry: fn(&mut EntryRecord)) -> Self {
        Self { remaining_bytes, shrink_over_budget_entry }
    }

    pub(super) fn charge_entry(&mut self, entry: &mut EntryRecord) {
        self.remaining_bytes = self.remaining_bytes.saturating_sub(entry.payload.len() as u64);
        if self.remaining_bytes == 0 {
            (self.shrink_over_budget_entry)(entry);
        }
    }
}

/// An unlimited budget, with which recovery keeps every entry's payload in memory.
impl Default for PayloadBudget {
    fn default() -> Self {
        Self::new(u64::MAX, |_| {})
    }
}

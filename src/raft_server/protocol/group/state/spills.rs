//! Raft log entries that were moved from memory to storage (spilled), because a lagging follower still needs them.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::rc::Rc;

use sunstar_base::Index;

use crate::parts::Spill;

#[derive(Default)]
pub(crate) struct SpilledEntries {
    /// The ranges of log entries that were moved from memory to disk, oldest first.
    pub stored_ranges: VecDeque<(SpilledRange, Rc<dyn Spill>)>,
    /// The entries that a background job is moving to disk. They are still in memory.
    pub range_in_flight: Option<SpilledRange>,
}

/// A range of entries moved out of memory. They are already applied, so no later leader can replace them.
pub(crate) struct SpilledRange {
    pub indexes: RangeInclusive<Index>,
    pub bytes: u64,
}

impl SpilledEntries {
    pub(crate) fn bytes(&self) -> u64 {
        self.stored_ranges.iter().map(|(run, _)| run.bytes).sum()
    }

    /// Returns the first spilled index, or `u64::MAX` if nothing is spilled.
    pub(crate) fn first_index(&self) -> Index {
        self.stored_ranges.front().map_or(Index(u64::MAX), |(run, _)| *run.indexes.start())
    }
}

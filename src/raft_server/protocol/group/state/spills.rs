//! A lane's entries that have left memory, and that a follower still needs.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::rc::Rc;

use sunstar_base::Index;

use crate::parts::Spill;

#[derive(Default)]
pub(crate) struct Spills {
    /// Oldest first.
    pub stored: VecDeque<(Run, Rc<dyn Spill>)>,
    /// The entries that a job is spilling. They are still in memory.
    pub writing: Option<Run>,
}

/// Consecutive entries. They are applied, so no later leader replaces them.
pub(crate) struct Run {
    pub indexes: RangeInclusive<Index>,
    pub bytes: u64,
}

impl Spills {
    pub(crate) fn bytes(&self) -> u64 {
        self.stored.iter().map(|(run, _)| run.bytes).sum()
    }

    /// The first entry that can be read back; beyond every log if there is none.
    pub(crate) fn first_index(&self) -> Index {
        self.stored.front().map_or(Index(u64::MAX), |(run, _)| *run.indexes.start())
    }
}

//! Reads of the log that wait or are in flight (`storage::old_entries`).

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId};
use sunstar_wal::{BatchNumber, Stretch};

use crate::effects::LogRead;

/// What is to be read.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wanted {
    /// Entries of a group from one on, for a follower.
    Entries { group: GroupId, from: Index, to: NodeId },
    /// Entries to be written again, from this batch of the oldest segment on.
    Copies(BatchNumber),
}

/// What waits to be read and what is being read.
#[derive(Debug, Default)]
pub(crate) struct OldEntries {
    pub waiting: VecDeque<Wanted>,
    /// By the number of the read.
    pub reading: VecMap<u64, (Wanted, Stretch)>,
    /// Reads begun since start: numbers them, and is shown in the status.
    pub count: u64,
}

impl OldEntries {
    pub(crate) fn want(&mut self, wanted: Wanted) {
        self.waiting.push_back(wanted);
    }

    pub(crate) fn begin(&mut self, wanted: Wanted, stretch: Stretch) -> LogRead {
        self.count += 1;
        let Stretch { segment, offset, length, .. } = stretch;
        self.reading.insert(self.count, (wanted, stretch));
        LogRead { read: self.count, segment, offset, length }
    }

    pub(crate) fn end(&mut self, read: u64) -> (Wanted, Stretch) {
        self.reading.remove(&read).expect("a read ends once")
    }
}

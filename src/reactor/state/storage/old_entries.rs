//! Reads of the log that wait or are in flight (`storage::old_entries`).

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId};
use sunstar_wal::{BatchNumber, Stretch};

use crate::effects::LogRead;

/// A request to read entries back from the log.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wanted {
    /// Entries of a group from the index `from` on, for the follower `to`.
    Entries { group: GroupId, from: Index, to: NodeId },
    /// Entries to be written again, from this batch of the oldest segment on.
    Copies(BatchNumber),
    /// Payloads that recovery has left on the disk. Such a read never waits.
    Payloads,
}

/// The reads of the log that wait or are in flight.
#[derive(Debug, Default)]
pub(crate) struct OldEntries {
    pub waiting: VecDeque<Wanted>,
    /// The reads in flight, by number.
    pub reading: VecMap<u64, (Wanted, Stretch)>,
    /// Reads begun since the start. It numbers them, and is shown in the status.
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

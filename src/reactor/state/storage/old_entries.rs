//! Reads of the log that wait or are in flight (`storage::old_entries`).

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId};
use sunstar_wal::{BatchNumber, ReadSpan};

use crate::effects::LogRead;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Request {
    /// Entries of a group from the index `from` on, for the follower `to`.
    Entries { group: GroupId, from: Index, to: NodeId },
    /// Entries to be written again, from this batch of the oldest segment on.
    SegmentRewrite(BatchNumber),
    /// Entry payloads that recovery has left on disk. These reads bypass the queue.
    UnloadedPayloads,
}

#[derive(Debug, Default)]
pub(crate) struct LogReadQueue {
    pub waiting: VecDeque<Request>,
    /// The reads in flight, by number.
    pub in_flight: VecMap<u64, (Request, ReadSpan)>,
    /// The number of log reads started since startup. It also serves as the read ID, and is shown in the status.
    pub started_count: u64,
}

impl LogReadQueue {
    pub(crate) fn enqueue(&mut self, wanted: Request) {
        self.waiting.push_back(wanted);
    }

    pub(crate) fn begin(&mut self, wanted: Request, stretch: ReadSpan) -> LogRead {
        self.started_count += 1;
        let ReadSpan { segment, offset, length, .. } = stretch;
        self.in_flight.insert(self.started_count, (wanted, stretch));
        LogRead { read_id: self.started_count, segment, offset, length }
    }

    pub(crate) fn end(&mut self, read: u64) -> (Request, ReadSpan) {
        self.in_flight.remove(&read).expect("a read ends once")
    }
}

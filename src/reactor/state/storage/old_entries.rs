//! Reads of the log that wait or are in flight (`storage::old_entries`).

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId};
use sunstar_wal::{BatchNumber, ReadSpan};

use crate::effects::LogRead;

#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadPurpose {
    /// Entries of a group from the index `from` on, for the follower `to`.
    Entries { group: GroupId, from: Index, to: NodeId },
    /// Live entries to copy out of the oldest segment so that it can be freed, starting at this batch.
    SegmentRewrite(BatchNumber),
    /// Entry payloads that recovery has left on disk. These reads bypass the queue.
    UnloadedPayloads,
}

#[derive(Debug, Default)]
pub(crate) struct LogReadQueue {
    pub waiting: VecDeque<ReadPurpose>,
    /// The reads in flight, by number.
    pub in_flight: VecMap<u64, (ReadPurpose, ReadSpan)>,
    /// The number of log reads started since startup. It also serves as the read ID, and is shown in the status.
    pub started_count: u64,
}

impl LogReadQueue {
    pub(crate) fn enqueue(&mut self, wanted: ReadPurpose) {
        self.waiting.push_back(wanted);
    }

    pub(crate) fn start_read(&mut self, wanted: ReadPurpose, span: ReadSpan) -> LogRead {
        self.started_count += 1;
        let ReadSpan { segment, offset, length, .. } = span;
        self.in_flight.insert(self.started_count, (wanted, span));
        LogRead { read_id: self.started_count, segment, offset, length }
    }

    pub(crate) fn finish_read(&mut self, read: u64) -> (ReadPurpose, ReadSpan) {
        self.in_flight.remove(&read).expect("a read ends once")
    }
}

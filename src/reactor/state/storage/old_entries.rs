//! The queued and in-flight disk reads of old Raft log entries (`storage::old_entries`).

use std::collections::VecDeque;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, NodeId};
use sunstar_wal::{BatchNumber, SegmentReadRange};

use crate::effects::LogRead;

#[derive(Clone, Copy, Debug)]
pub(crate) enum ReadPurpose {
    /// Entries of a group from the index `first_index` on, for the follower `to`.
    FollowerEntries { group: GroupId, first_index: Index, to: NodeId },
    /// Live entries to copy out of the oldest segment so that it can be freed, starting at this batch.
    SegmentRewrite(BatchNumber),
    /// Entry payloads that recovery has left on disk. These reads bypass the queue.
    UnloadedPayloads,
}

#[derive(Debug, Default)]
pub(crate) struct LogReadQueue {
    pub waiting: VecDeque<ReadPurpose>,
    /// The reads in flight, by number.
    pub in_flight: VecMap<u64, (ReadPurpose, SegmentReadRange)>,
    /// The number of log reads started since startup. It also serves as the read ID, and is shown in the status.
    pub started_read_count: u64,
}

impl LogReadQueue {
    pub(crate) fn enqueue(&mut self, wanted: ReadPurpose) {
        self.waiting.push_back(wanted);
    }

    pub(crate) fn start_read(&mut self, wanted: ReadPurpose, span: SegmentReadRange) -> LogRead {
        self.started_read_count += 1;
        let SegmentReadRange { segment, offset, length, .. } = span;
        self.in_flight.insert(self.started_read_count, (wanted, span));
        LogRead { read_id: self.started_read_count, segment, offset, length }
    }

    pub(crate) fn finish_read(&mut self, read: u64) -> (ReadPurpose, SegmentReadRange) {
        self.in_flight.remove(&read).expect("a read ends once")
    }
}

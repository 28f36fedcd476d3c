//! The sender's and the receiver's state of a snapshot transfer.

use sunstar_base::{Index, NodeId, Time};
use sunstar_merge::Cut;

use crate::protocol::jobs::SnapshotChunkPipe;

/// The number of election timeouts without a message from the peer, after which a transfer is abandoned.
pub(crate) const IDLE_ELECTION_TIMEOUTS_MAX: u64 = 10;

pub(crate) struct IncomingSnapshot {
    pub from: NodeId,
    pub transfer_id: u64,
    /// The sequence number of the next chunk.
    pub next_chunk: u64,
    pub is_complete: bool,
    /// The snapshot's last index in the merged order of the group's Raft logs. Until the snapshot's header arrives,
    /// this is the index that the leader announced.
    pub merged_index: Index,
    /// The queue of chunks for the job that stores the snapshot. The job starts once the header has arrived.
    pub chunk_pipe: Option<SnapshotChunkPipe>,
    /// When the awaited chunk was first requested, or the sender last said it is not ready. `None` if none is awaited.
    pub silent_since: Option<Time>,
    /// When the outstanding chunk request is retried.
    pub retry_at: Time,
    /// When to next report the snapshot download's progress to the group's leaders, so that they delay log compaction.
    pub next_report_at: Time,
}

pub(crate) struct OutgoingSnapshot {
    pub transfer_id: u64,
    /// For each of the group's Raft logs, the last entry that this snapshot (or an older one) includes.
    pub lane_positions: Cut,
    pub chunk_pipe: SnapshotChunkPipe,
    /// The sending end of the chunk queue, for the job that reads the snapshot. `None` once that job has started.
    pub chunk_sender: Option<SnapshotChunkPipe>,
    /// The number of chunks sent. The last one is kept for retransmission.
    pub chunks_sent: u64,
    pub latest_chunk: Vec<u8>,
    pub is_next_chunk_requested: bool,
    pub expires_at: Time,
}

/// A member that catches up by snapshot, and for which the leader retains its log.
pub(crate) struct LaggingMember {
    /// The number of snapshot chunks that the member has fetched.
    pub fetched_chunks: u64,
    pub next_lag_check_at: Time,
    /// The number of entries that the member lacked at the last check.
    pub lag_entries: u64,
}

impl IncomingSnapshot {
    pub(crate) fn deadline(&self) -> Time {
        self.silent_since.map_or(self.next_report_at, |_| self.retry_at.min(self.next_report_at))
    }
}

impl OutgoingSnapshot {
    /// Whether the snapshot's final, empty chunk has been sent.
    pub(crate) fn is_complete(&self) -> bool {
        self.chunks_sent > 0 && self.latest_chunk.is_empty()
    }

    pub(crate) fn deadline(&self) -> Time {
        self.expires_at
    }
}

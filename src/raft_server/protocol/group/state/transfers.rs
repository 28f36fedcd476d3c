//! The sender's and the receiver's state of a snapshot transfer.

use sunstar_base::{Index, NodeId, Time};
use sunstar_merge::Cut;

use crate::protocol::jobs::Pipe;

/// The number of election timeouts without a message from the peer, after which a transfer is abandoned.
pub(crate) const IDLE_ELECTION_TIMEOUTS_MAX: u64 = 10;

pub(crate) struct IncomingSnapshot {
    pub from: NodeId,
    pub transfer_id: u64,
    /// The sequence number of the next chunk.
    pub sequence: u64,
    pub is_complete: bool,
    /// The snapshot's index in the merged order: from the offer, and then from the header.
    pub merged_index: Index,
    /// The pipe to the receiving job, which starts once the header has arrived.
    pub pipe: Option<Pipe>,
    /// When the outstanding chunk was first requested or last reported pending. `None` without a request.
    pub silent_since: Option<Time>,
    /// When the outstanding chunk request is retried.
    pub retry_at: Time,
    /// When progress is next reported to the leaders.
    pub report_at: Time,
}

pub(crate) struct OutgoingSnapshot {
    pub transfer_id: u64,
    /// The merge position of the snapshot being sent, or of an older snapshot.
    pub merge_position: Cut,
    pub pipe: Pipe,
    /// The pipe end for the job that reads the snapshot. `None` once that job has started.
    pub job_pipe: Option<Pipe>,
    /// The number of chunks sent. The last one is kept for retransmission.
    pub chunks_sent: u64,
    pub last_chunk: Vec<u8>,
    pub is_next_requested: bool,
    pub expires_at: Time,
}

/// A member that catches up by snapshot, and for which the leader retains its log.
pub(crate) struct LaggingMember {
    /// The number of snapshot chunks that the member has fetched.
    pub fetched_chunks: u64,
    pub check_at: Time,
    /// The number of entries that the member lacked at the last check.
    pub lag: u64,
}

impl IncomingSnapshot {
    pub(crate) fn deadline(&self) -> Time {
        self.silent_since.map_or(self.report_at, |_| self.retry_at.min(self.report_at))
    }
}

impl OutgoingSnapshot {
    /// Whether the snapshot's final, empty chunk has been sent.
    pub(crate) fn is_complete(&self) -> bool {
        self.chunks_sent > 0 && self.last_chunk.is_empty()
    }

    pub(crate) fn deadline(&self) -> Time {
        self.expires_at
    }
}

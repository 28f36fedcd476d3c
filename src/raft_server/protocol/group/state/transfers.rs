//! The sender's and the receiver's state of a snapshot transfer.

use std::collections::{BTreeMap, VecDeque};

use sunstar_base::{Index, Micros, NodeId, Time};

use crate::protocol::context::Context;
use crate::protocol::deadline::NEVER;
use crate::protocol::jobs::SnapshotChunkPipe;

/// The election timeouts for which a peer may be silent although the network works, before a transfer is abandoned.
pub(crate) const IDLE_ELECTION_TIMEOUTS_MAX: u64 = 10;
/// The election timeouts for which a transfer waits for a link that is down.
const CUT_ELECTION_TIMEOUTS_MAX: u64 = 120;

pub(crate) struct IncomingSnapshot {
    pub from: NodeId,
    pub transfer_id: u64,
    pub started_at: Time,
    /// The sequence number of the next chunk.
    pub next_chunk: u64,
    /// The sequence number after the last chunk that was requested.
    pub requested_end: u64,
    /// The chunks that have overtaken `next_chunk`.
    pub early_chunks: BTreeMap<u64, Vec<u8>>,
    pub is_complete: bool,
    /// The snapshot's last index in the merged order of the group's Raft logs. Until the snapshot's header arrives,
    /// this is the index that the leader announced.
    pub merged_index: Index,
    /// The queue of chunks for the job that stores the snapshot. The job starts once the header has arrived.
    pub chunk_pipe: Option<SnapshotChunkPipe>,
    /// The sender's silence since the request that begins at `next_chunk`. `None` until that request is sent.
    pub silence: Option<Silence>,
    /// When the outstanding chunk request is retried.
    pub retry_at: Time,
    /// When to next tell the other members that the transfer goes on, so that they keep their trailing logs.
    pub next_report_at: Time,
}

pub(crate) struct OutgoingSnapshot {
    pub transfer_id: u64,
    pub chunk_pipe: SnapshotChunkPipe,
    /// The sending end of the chunk queue, for the job that reads the snapshot. `None` once that job has started.
    pub chunk_sender: Option<SnapshotChunkPipe>,
    /// The number of chunks that the receiver has acknowledged.
    pub acked_count: u64,
    /// When `acked_count` last grew.
    pub acked_at: Time,
    /// The chunks that were sent after the acknowledged ones, kept for retransmission.
    pub unacked_chunks: VecDeque<Vec<u8>>,
    /// The sequence number after the last chunk that was requested.
    pub requested_end: u64,
    pub silence: Silence,
}

/// Decides when to give up on the other end of a transfer.
pub(crate) struct Silence {
    pub since: Time,
    /// Since when the network has worked without a break, during this silence.
    connected_since: Option<Time>,
    pub give_up_at: Time,
}

/// A member that fetches a snapshot, or is still catching up after one.
pub(crate) struct FetchingMember {
    pub next_lag_check_at: Time,
    /// The number of entries that the member lacked at the last check.
    pub lag_entries: u64,
}

impl IncomingSnapshot {
    pub(crate) fn deadline(&self) -> Time {
        let request = self.silence.as_ref().map_or(NEVER, |it| it.give_up_at.min(self.retry_at));
        request.min(self.next_report_at)
    }
}

impl OutgoingSnapshot {
    pub(crate) fn new(now: Time, transfer_id: u64) -> Self {
        let (chunk_pipe, theirs) = SnapshotChunkPipe::pair();
        Self {
            transfer_id,
            chunk_pipe,
            chunk_sender: Some(theirs),
            acked_count: 0,
            acked_at: now,
            unacked_chunks: VecDeque::new(),
            requested_end: 0,
            silence: Silence::new(now),
        }
    }

    pub(crate) fn sent_count(&self) -> u64 {
        self.acked_count + self.unacked_chunks.len() as u64
    }

    /// Whether the snapshot's final, empty chunk has been sent.
    pub(crate) fn is_complete(&self) -> bool {
        self.unacked_chunks.back().is_some_and(Vec::is_empty)
    }
}

impl Silence {
    pub(crate) fn new(since: Time) -> Self {
        Self { since, connected_since: None, give_up_at: NEVER }
    }

    /// Whether the silence has lasted for `timeouts` election timeouts on a working network, or for the longest cut.
    pub(crate) fn is_too_long(
        &mut self,
        context: &Context,
        is_connected: bool,
        timeouts: u64,
    ) -> bool {
        let after = |time: Time, count: u64| time + Micros(count * context.election_timeout.0);
        self.connected_since = is_connected.then(|| self.connected_since.unwrap_or(context.now));
        self.give_up_at = match self.connected_since {
            Some(connected) => after(connected, timeouts),
            None => after(self.since, CUT_ELECTION_TIMEOUTS_MAX),
        };
        context.now >= self.give_up_at
    }
}

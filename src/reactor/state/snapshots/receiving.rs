//! Receives one snapshot: accepts its chunks in order, and restores them one by one.

use std::collections::VecDeque;

use sunstar_base::{Index, NodeId, Term};
use sunstar_kv::GarbageQueue;
use sunstar_wire::peer::SnapshotChunk;

use super::stream::Loader;

/// A snapshot being received from a leader. The transfer ends with that leader's term.
#[derive(Default)]
pub(crate) struct SnapshotReceiver {
    pub transfer_id: TransferId,
    /// The index and term of the last entry that the sender says the snapshot covers.
    pub last_entry: (Index, Term),
    /// Chunks that arrived and are yet to be restored, in order, without gaps.
    pub queued_chunks: VecDeque<Vec<u8>>,
    /// Restores the state from the chunks.
    pub loader: Loader,
    /// The total bytes of the snapshot chunks restored so far.
    pub restored_bytes: u64,
    /// The bytes of all chunks that have arrived, except the snapshot's last chunk.
    next_offset: u64,
    /// Whether the snapshot's last chunk has arrived.
    pub has_last_chunk: bool,
    /// The bytes of the restored state while it waits to be installed.
    pub finished_state_bytes: u64,
}

/// Identifies one transfer. A leader is one process throughout its term, and numbers its transfers
/// in ascending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TransferId {
    pub node: NodeId,
    pub term: Term,
    pub sequence_number: u64,
}

pub(crate) enum ChunkResult {
    /// The chunk was the next one, and waits to be restored.
    Queued,
    /// The chunk is not the expected one, which starts at this offset.
    OutOfOrder(u64),
    /// The snapshot is too large, or not the announced one.
    Rejected,
}

impl SnapshotReceiver {
    pub(crate) fn new(transfer_id: TransferId, last_entry: (Index, Term)) -> Self {
        Self { transfer_id, last_entry, ..Self::default() }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let arrived: usize = self.queued_chunks.iter().map(Vec::len).sum();
        arrived as u64 + self.loader.restored_state_bytes() + self.finished_state_bytes
    }

    /// Queues a chunk if it is the next one, and if the snapshot stays within `bytes_max` bytes.
    pub(crate) fn accept_chunk(
        &mut self,
        chunk: &SnapshotChunk<'_>,
        bytes_max: u64,
    ) -> ChunkResult {
        if self.has_last_chunk || chunk.offset != self.next_offset {
            return ChunkResult::OutOfOrder(self.next_offset);
        }
        let end = chunk.offset + chunk.data.len() as u64;
        if end > bytes_max || (chunk.index, chunk.term) != self.last_entry {
            return ChunkResult::Rejected;
        }
        self.queued_chunks.push_back(chunk.data.to_vec());
        self.has_last_chunk = chunk.is_last;
        if !chunk.is_last {
            self.next_offset = end;
        }
        ChunkResult::Queued
    }

    /// Restores the next chunk. Returns how long it was, if there was one.
    pub(crate) fn restore_chunk(&mut self) -> Option<usize> {
        let chunk = self.queued_chunks.pop_front()?;
        self.loader.feed(&chunk);
        self.restored_bytes += chunk.len() as u64;
        Some(chunk.len())
    }

    /// Passes the partly restored state to `garbage`, to be freed.
    pub(crate) fn discard(self, garbage: &mut GarbageQueue) {
        if let Some(restore) = self.loader.into_restorer() {
            garbage.add_partial_restore(restore);
        }
    }
}

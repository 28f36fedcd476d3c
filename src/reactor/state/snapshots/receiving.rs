//! Receives one snapshot: accepts its chunks in order, and restores them one by one, at once or from a spool.

use std::collections::VecDeque;

use sunstar_base::{Index, NodeId, Term};
use sunstar_kv::GarbageQueue;
use sunstar_pool::SpoolTask;
use sunstar_wire::peer::SnapshotChunk;

use super::spool::Spool;
use super::stream::SnapshotLoader;

/// A snapshot being received from a leader. The transfer ends with that leader's term, unless `is_replacing_state`.
#[derive(Default)]
pub(crate) struct SnapshotReceiver {
    pub transfer_id: TransferId,
    /// The index and term of the last entry that the sender says the snapshot covers.
    pub last_entry: (Index, Term),
    /// Chunks that arrived and are yet to be restored or spooled, in order, without gaps.
    pub queued_chunks: VecDeque<Vec<u8>>,
    /// The rest of the snapshot, from the chunk on that did not fit in memory beside the old state.
    pub spool: Option<Spool>,
    /// Whether the replica has dropped its keys because the spool was whole. Only then is the spool read.
    pub is_replacing_state: bool,
    /// Restores the state from the chunks.
    pub loader: SnapshotLoader,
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
        let spooled = self.spool.as_ref().map_or(0, Spool::memory_bytes);
        (arrived + spooled) as u64 + self.loader.restored_state_bytes() + self.finished_state_bytes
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

    /// Moves the queued chunks to the spool, if there is one. Otherwise, or once the spool is read, restores the next
    /// chunk. Returns how long that was, if there was one.
    pub(crate) fn restore_chunk(&mut self, tasks: &mut Vec<SpoolTask>) -> Option<usize> {
        let chunk = match &mut self.spool {
            None => self.queued_chunks.pop_front()?,
            Some(spool) if self.is_replacing_state => {
                let chunk = spool.pop();
                spool.read_ahead(tasks);
                chunk?
            }
            Some(spool) => {
                self.queued_chunks.drain(..).for_each(|chunk| spool.push(chunk, tasks));
                return None;
            }
        };
        if let Some(spool) = self.spool.take_if(|it| it.is_empty()) {
            spool.remove(tasks);
        }
        self.loader.feed(&chunk);
        self.restored_bytes += chunk.len() as u64;
        Some(chunk.len())
    }

    pub(crate) fn has_chunk_to_restore(&self) -> bool {
        !self.queued_chunks.is_empty() || self.spool.as_ref().is_some_and(Spool::has_ready_chunk)
    }

    /// Returns the bytes that are restored or spooled, unless that is all: the last chunk is acknowledged only when
    /// the state is installed.
    pub(crate) fn bytes_to_acknowledge(&self) -> Option<u64> {
        let spooled = self.spool.as_ref().map_or(0, Spool::written_bytes);
        (!self.is_whole()).then_some(self.restored_bytes + spooled)
    }

    /// Whether all chunks of the snapshot are restored or spooled.
    pub(crate) fn is_whole(&self) -> bool {
        self.has_last_chunk
            && self.queued_chunks.is_empty()
            && self.spool.as_ref().is_none_or(|it| it.writing_count() == 0)
    }

    /// Passes the partly restored state to `garbage`, to be freed, and removes the spool.
    pub(crate) fn discard(self, garbage: &mut GarbageQueue, tasks: &mut Vec<SpoolTask>) {
        if let Some(spool) = self.spool {
            spool.remove(tasks);
        }
        if let Some(restore) = self.loader.into_restorer() {
            garbage.add_partial_restore(restore);
        }
    }
}

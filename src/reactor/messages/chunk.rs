//! The two messages of a snapshot transfer.

use sunstar_base::{Index, Term};

/// A chunk of a snapshot transfer. Chunks arrive in order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SnapshotChunk<'a> {
    /// Identifies the transfer.
    pub transfer_id: u64,
    /// The last entry the snapshot covers, and its term.
    pub index: Index,
    pub term: Term,
    pub offset: u64,
    pub is_last: bool,
    pub data: &'a [u8],
}

/// The acknowledgement of all bytes below `next_offset`. With `failed`, the receiver gives the
/// transfer up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChunkAck {
    pub transfer_id: u64,
    pub next_offset: u64,
    pub failed: bool,
}

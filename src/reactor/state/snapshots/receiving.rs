//! One snapshot on its way in: takes its pieces in order, and restores them one by one.

use std::collections::VecDeque;

use sunstar_base::{Index, NodeId, Term};
use sunstar_kv::Remains;

use super::stream::Loader;
use crate::messages::chunk::Chunk;

/// A snapshot on its way in, from the leader of a term. Ends with that term.
pub(crate) struct Receiving {
    pub sender: Sender,
    /// The index and term of the last entry that the sender says the snapshot covers.
    pub covers: (Index, Term),
    /// Pieces that arrived and are yet to be restored, in order, without gaps.
    pub arrived: VecDeque<Vec<u8>>,
    /// Restores the state from the pieces.
    pub loader: Loader,
    /// Bytes of all pieces restored.
    pub restored: u64,
    /// Bytes of all pieces that have arrived, except the snapshot's last piece.
    next_offset: u64,
    /// Whether the last piece arrived.
    pub whole: bool,
    /// Bytes of the restored state while it waits to be installed.
    pub state_bytes: u64,
}

/// Identifies one transfer. A leader is one process throughout its term, and numbers its transfers
/// in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sender {
    pub node: NodeId,
    pub term: Term,
    pub transfer: u64,
}

/// What becomes of a received piece.
pub(crate) enum Taken {
    /// The piece was the next one, and waits to be restored.
    Waits,
    /// The piece is not the next one. This many bytes have arrived.
    Has(u64),
    /// The snapshot is too large, or not the announced one.
    Useless,
}

impl Receiving {
    pub(crate) fn new(sender: Sender, covers: (Index, Term)) -> Self {
        Self {
            sender,
            covers,
            arrived: VecDeque::new(),
            loader: Loader::default(),
            restored: 0,
            next_offset: 0,
            whole: false,
            state_bytes: 0,
        }
    }

    /// Bytes of memory that the pieces and the restored state take.
    pub(crate) fn held(&self) -> u64 {
        let arrived: usize = self.arrived.iter().map(Vec::len).sum();
        arrived as u64 + self.loader.state_bytes() + self.state_bytes
    }

    /// Takes a piece of this transfer, which may have `bytes_max` bytes in all.
    pub(crate) fn take(&mut self, chunk: &Chunk<'_>, bytes_max: u64) -> Taken {
        if self.whole || chunk.offset != self.next_offset {
            return Taken::Has(self.next_offset);
        }
        let end = chunk.offset + chunk.data.len() as u64;
        if end > bytes_max || (chunk.index, chunk.term) != self.covers {
            return Taken::Useless;
        }
        self.arrived.push_back(chunk.data.to_vec());
        self.whole = chunk.last;
        if !chunk.last {
            self.next_offset = end;
        }
        Taken::Waits
    }

    /// Restores the next piece. Returns how long it was, if there was one.
    pub(crate) fn restore_piece(&mut self) -> Option<usize> {
        let piece = self.arrived.pop_front()?;
        self.loader.feed(&piece);
        self.restored += piece.len() as u64;
        Some(piece.len())
    }

    /// Passes the partly restored state to `remains`, to be freed.
    pub(crate) fn discard(self, remains: &mut Remains) {
        if let Some(restore) = self.loader.into_restore() {
            remains.add_restore(restore);
        }
    }
}

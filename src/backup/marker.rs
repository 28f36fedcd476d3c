//! The key that a cluster has while a restore is unfinished. A cut with it holds only a part of the data.

use sunstar_base::Slot;
use sunstar_kv::PieceError;
use sunstar_store::transfer::{Change, Piece};

/// The key. Its value begins with the ID of the backup that is being restored.
pub const RESTORE_MARKER: &[u8] = b"sunstar:restoring";

/// Follows the key through the pieces of a backup, without rebuilding its slot.
#[derive(Clone, Debug, Default)]
pub(crate) struct Marker {
    /// The databases that have the key, by the numbers that they are stored under, which `SWAPDB` permutes.
    databases: Vec<u8>,
}

impl Marker {
    pub(crate) const fn is_set(&self) -> bool {
        !self.databases.is_empty()
    }

    /// Applies the next piece of `slot`.
    pub(crate) fn apply(&mut self, slot: Slot, bytes: &[u8]) -> Result<(), PieceError> {
        if slot != Slot::of_key(RESTORE_MARKER) {
            return Ok(());
        }
        let piece = Piece::parse(bytes)?;
        if (piece.header.number, piece.header.from) == (0, 0) {
            self.databases.clear();
        }
        for change in piece.changes() {
            let (Change::Put { name, .. } | Change::Remove { name }) = change;
            if name.key == RESTORE_MARKER && !name.is_record {
                self.databases.retain(|&it| it != name.database);
                self.databases
                    .extend(matches!(change, Change::Put { .. }).then_some(name.database));
            }
        }
        Ok(())
    }
}

//! The marker key that exists while a restore is unfinished. A backup taken meanwhile has incomplete data.

use sunstar_base::Slot;
use sunstar_kv::{RESTORE_MARKER, SlotPieceError};
use sunstar_store::transfer::{EntryChange, SlotPiece};

/// Tracks whether `RESTORE_MARKER` exists in a backup, without rebuilding its slot.
#[derive(Clone, Debug, Default)]
pub(crate) struct RestoreMarkerTracker {
    /// The databases that contain the marker key, by their storage numbers (which `SWAPDB` permutes).
    marked_databases: Vec<u8>,
}

impl RestoreMarkerTracker {
    pub(crate) const fn is_restoring(&self) -> bool {
        !self.marked_databases.is_empty()
    }

    /// Scans the next piece of `slot` for changes to the key that marks an unfinished restore.
    pub(crate) fn apply_piece(&mut self, slot: Slot, bytes: &[u8]) -> Result<(), SlotPieceError> {
        if slot != Slot::of_key(RESTORE_MARKER) {
            return Ok(());
        }
        let piece = SlotPiece::reread(bytes)?;
        if (piece.header.sequence, piece.header.hash_before) == (0, 0) {
            self.marked_databases.clear();
        }
        for change in piece.entry_changes() {
            let (EntryChange::Put { name, .. } | EntryChange::Remove { name }) = change;
            if name.key == RESTORE_MARKER && !name.is_internal {
                self.marked_databases.retain(|&it| it != name.database);
                self.marked_databases
                    .extend(matches!(change, EntryChange::Put { .. }).then_some(name.database));
            }
        }
        Ok(())
    }
}

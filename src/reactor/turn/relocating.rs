//! Lets the reactor's driver defragment the replicas' memory between turns.

use sunstar_kv::{Relocation, RelocationCursor};

use super::Reactor;
use crate::images::has_images;

/// Where a walk over all replicas of a core continues.
#[derive(Clone, Copy, Debug, Default)]
pub struct DefragCursor {
    position: usize,
    keys: RelocationCursor,
}

impl Reactor {
    /// Moves the blocks that `step` selects to new addresses, from `cursor` on, until `step` is spent. Returns whether
    /// the walk has reached its end, and then resets `cursor`.
    ///
    /// This is not an input: no effect, hash or estimate depends on whether or when it is called.
    pub fn relocate(&mut self, cursor: &mut DefragCursor, step: &mut Relocation<'_>) -> bool {
        while let Some(replica) = self.host.replicas.get_mut(cursor.position) {
            if !replica.machine.relocate(&mut cursor.keys, step) {
                return false;
            }
            *cursor = DefragCursor { position: cursor.position + 1, ..DefragCursor::default() };
        }
        *cursor = DefragCursor::default();
        true
    }

    /// Whether a snapshot, a backup or a slot move shares blocks with the state, so that they cannot be moved.
    pub fn has_images(&self) -> bool {
        has_images(&self.host, &self.slot_mover, &self.backups)
    }

    /// Returns the bytes of state that the node's other cores last reported.
    pub const fn other_cores_state_bytes(&self) -> u64 {
        self.host.core.memory.share.other_cores_usage().state_bytes
    }
}

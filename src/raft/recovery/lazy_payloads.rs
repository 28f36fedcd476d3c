//! Entries whose payloads stay on the host's disk after a restart, until they are applied.
//!
//! ```text
//!   ──── applied ────┤── loaded ──┤── unloaded ──┤── appended since the start ──┤
//! ```
//!
//! A replica needs the positions of all its entries to vote and to match a leader's log, but a payload only to apply or
//! send it. So a host with a long log starts the replica with placeholders, and loads the payloads in order. No
//! placeholder is ever handed out: applying waits, and a follower gets its entries as in `evicted_entries`.

use std::ops::RangeInclusive;

use sunstar_base::Index;

use crate::state::Raft;
use crate::types::{Entry, Output};

impl Raft {
    /// Declares that the stored entries from `first` on have placeholder payloads, whose real sizes are `lengths`.
    /// Call this before the first step. Configuration entries must still have their real payloads.
    ///
    /// The host then calls [`Self::load`], answers `Output::entries_wanted`, and calls [`Self::snapshot_offered`].
    /// [`Self::entry`] and [`Self::entries_between`] show the placeholders until they are loaded.
    ///
    /// # Panics
    /// If `lengths` does not end with the log, or `first` is committed.
    pub fn leave_on_disk(&mut self, first: Index, lengths: &[usize]) {
        self.log.mark_payloads_unloaded(first, lengths);
    }

    /// Returns the index range of the entries whose payloads have yet to be loaded from disk.
    pub fn unloaded(&self) -> Option<RangeInclusive<Index>> {
        self.log.unloaded_payload_range()
    }

    /// Returns the approximate size of the entries after `index`, up to the first whose payload is not loaded yet.
    pub fn bytes_loaded_after(&self, index: Index) -> usize {
        self.log.bytes_loaded_after(index)
    }

    /// Returns the approximate size of the committed entries in memory that are not applied yet. That includes those
    /// which were appended behind the unloaded ones.
    pub fn unapplied_bytes(&self) -> usize {
        self.log.unapplied_memory_bytes()
    }

    /// Replaces placeholders with entries read from disk, in order. Ignores any entry that is not the next to load.
    ///
    /// # Panics
    /// If a payload's length differs from that passed to [`Self::leave_on_disk`].
    pub fn load(&mut self, entries: Vec<Entry>, output: &mut Output) {
        for entry in entries {
            self.log.load_payload(entry);
        }
        self.log.emit_committed(self.config.apply_bytes_max, output);
    }
}

//! Copies of one group's entries, as found by recovery. A copy is an entry that was rewritten so that its old segment
//! could be released (see `segment_index`).
//!
//! A copy does not change the log's contents. It matters only if the original is gone: it then replaces the original,
//! and if the copy is damaged, the entry is lost.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::Index;

use super::EntryRecord;

#[derive(Debug, Default)]
pub(super) struct RewrittenEntries {
    intact_copies: BTreeMap<Index, EntryRecord>,
    damaged_indices: BTreeSet<Index>,
}

impl RewrittenEntries {
    pub(super) fn add_intact_copy(&mut self, copy: EntryRecord) {
        self.intact_copies.insert(copy.index, copy);
    }

    /// Records that the entry at `index` was rewritten to a newer segment, but is unreadable there.
    pub(super) fn add_damaged(&mut self, index: Index) {
        self.damaged_indices.insert(index);
    }

    /// Forgets the copies of entries from `index` on, because the group has since replaced or dropped the originals.
    pub(super) fn truncate_from(&mut self, index: Index) {
        self.intact_copies.split_off(&index);
        self.damaged_indices.split_off(&index);
    }

    /// Forgets which rewritten entries were damaged, once the log has a record that already reports that loss.
    pub(super) fn clear_damaged_indices(&mut self) {
        self.damaged_indices.clear();
    }

    /// Prepends to `entries` the older entries that survive only as rewritten copies. Stops at a missing index, because
    /// a snapshot covers everything up to it. Returns whether an entry is lost, because its only copy is damaged.
    pub(super) fn prepend_to(mut self, entries: &mut Vec<EntryRecord>) -> bool {
        let mut front = Vec::new();
        let mut next = entries.first().map(|entry| entry.index);
        while let Some((index, entry)) = self.intact_copies.pop_last() {
            self.damaged_indices.remove(&index);
            if next.is_some_and(|next| index >= next) {
                continue;
            }
            if next.is_some_and(|next| index.next() < next) {
                break;
            }
            next = Some(index);
            front.push(entry);
        }
        front.reverse();
        entries.splice(..0, front);
        let is_present = |index: &Index| entries.binary_search_by_key(index, |e| e.index).is_ok();
        !self.damaged_indices.iter().all(is_present)
    }
}

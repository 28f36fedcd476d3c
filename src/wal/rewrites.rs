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

    /// Drops the rewritten entries from `index` on, because the group has replaced or dropped those entries.
    pub(super) fn truncate_from(&mut self, index: Index) {
        self.intact_copies.split_off(&index);
        self.damaged_indices.split_off(&index);
    }

    /// Forgets the damaged entry copies, once a data-loss record in the log accounts for them.
    pub(super) fn forget_damage(&mut self) {
        self.damaged_indices.clear();
    }

    /// Prepends to `entries` the copies whose originals are gone. Copies before a gap are skipped, because a snapshot
    /// covers them and the gap. Returns whether an entry is lost, i.e. exists only as a damaged copy.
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

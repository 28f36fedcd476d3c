//! Which entries the groups protect from trimming with `ACKED`, as far as that is known.
//!
//! A group protects what it has yet to read or acknowledge. Each trim would walk those entries again, and they may be all.
//! So a stream remembers a *frontier*, and lists the IDs below it that a group has let go since.
//!
//! **Invariant:** each entry below the frontier, present or future, is protected by a group or is listed as *loose*. An ID
//! that a group lists as acknowledged counts as pending for this. A stream without a frontier has it at zero.

use sunstar_rdb::StreamId;

use super::records::{FRONTIER, GROUPS, LOOSE};
use super::rows::Table;
use crate::collection::value::Collection;

const TABLE: Table<2, 2> = Table::plain(LOOSE);

/// The list may have so many blocks, and one for every two further records. Then a walk costs little more than its result.
const BLOCKS_MIN: usize = 4;

impl Collection<'_> {
    /// Of the entries below this ID only the [loose](Self::loose) ones can be unprotected, once all groups are
    /// [settled](super::Group::settle).
    pub fn frontier(&self) -> StreamId {
        FRONTIER.peek(self, &[]).map_or(StreamId::ZERO, StreamId::from_bytes)
    }

    /// The IDs below the frontier that a group has let go, in order.
    pub fn loose(&self) -> impl Iterator<Item = StreamId> {
        let frontier = self.frontier();
        let ids = TABLE.rows_from(self, [0; 2]).map(|[ms, sequence]| StreamId::new(ms, sequence));
        ids.take_while(move |&id| id < frontier)
    }

    /// The entries of these loose IDs are protected or gone, and so are all from the frontier up to `end`.
    pub fn note_protected(&mut self, ids: &[StreamId], end: StreamId) {
        self.set_loose(ids, false);
        if end > self.frontier() {
            FRONTIER.put(self, &[], &end.to_bytes());
        }
    }

    /// Entries from this ID on may lose their protection without having been pending.
    pub fn note_unprotected_from(&mut self, id: StreamId) {
        if id >= self.frontier() {
            return;
        }
        if id > StreamId::ZERO {
            return FRONTIER.put(self, &[], &id.to_bytes());
        }
        FRONTIER.remove(self, &[]);
        self.remove_range(LOOSE.ranks(self));
    }

    /// A group has moved on from `last` over entries that it has not made pending.
    pub fn note_skipped(&mut self, last: StreamId) {
        self.note_unprotected_from(last.next().unwrap_or(StreamId::MAX));
    }

    /// These IDs are not pending in a group any more.
    pub(super) fn note_loose(&mut self, mut ids: Vec<StreamId>) {
        let frontier = self.frontier();
        ids.retain(|&id| id < frontier);
        if ids.is_empty() {
            return;
        }
        ids.sort_unstable();
        self.set_loose(&ids, true);
        let blocks = LOOSE.ranks(self).len();
        let further = self.len() - GROUPS.rank(self, &[]) - blocks;
        // Most streams are never trimmed so, and stop paying here.
        if blocks > BLOCKS_MIN + further / 2 {
            self.note_unprotected_from(StreamId::ZERO);
        }
    }

    fn set_loose(&mut self, ids: &[StreamId], is_loose: bool) {
        let mut cursor = TABLE.cursor();
        for id in ids {
            cursor.seek(self, id.parts());
            cursor.set(self, is_loose.then_some(id.parts()));
        }
        cursor.close(self);
    }
}

//! Which entries the groups protect from trimming with `ACKED`, as far as that is known.
//!
//! A group protects what it has yet to read or acknowledge. Each trim would walk those entries again, and they may be
//! all. So a stream remembers a *frontier*, and lists the IDs below it that a group has stopped protecting since.
//!
//! **Invariant:** each entry below the frontier, present or future, is protected by a group or is listed as a *trim
//! candidate*. An ID that a group lists as acknowledged counts as pending for this. A stream without a frontier has it
//! at zero.

use sunstar_rdb::StreamId;

use super::records::{GROUP_DIRECTORY, TRIM_CANDIDATES_SECTION, TRIM_FRONTIER_SECTION};
use super::rows::RowTable;
use crate::collection::value::Collection;

const TRIM_CANDIDATE_TABLE: RowTable<2, 2> = RowTable::without_age_summary(TRIM_CANDIDATES_SECTION);

/// The base size limit, in blocks, of the list of IDs that `XTRIM ACKED` must recheck. Half the number of the stream's
/// other metadata records is added. A longer list would save little over scanning the whole stream.
const CANDIDATE_BLOCKS_BASE_MAX: usize = 4;

impl Collection<'_> {
    /// Returns the ID from which `XTRIM ACKED` must scan. Consumer groups still need all entries below it, except the
    /// [candidates](Self::trim_candidates), provided that they have [flushed](super::StreamGroup::flush_acks) their
    /// acknowledgements.
    pub fn trim_frontier(&self) -> StreamId {
        TRIM_FRONTIER_SECTION.get_unmetered(self, &[]).map_or(StreamId::ZERO, StreamId::from_bytes)
    }

    /// `XTRIM ACKED` skips the entries below `trim_frontier`. Returns, in order, those that it must check again because
    /// they have stopped being pending in some consumer group.
    pub fn trim_candidates(&self) -> impl Iterator<Item = StreamId> {
        let frontier = self.trim_frontier();
        let rows = TRIM_CANDIDATE_TABLE.rows_from(self, [0; 2]);
        let ids = rows.map(|[ms, sequence]| StreamId::new(ms, sequence));
        ids.take_while(move |&id| id < frontier)
    }

    /// Lets later `XTRIM ACKED` calls skip `ids` and all entries below `end`, because each of them is either deleted
    /// already or still needed by a consumer group.
    pub fn mark_untrimmable(&mut self, ids: &[StreamId], end: StreamId) {
        self.set_trim_candidates(ids, false);
        if end > self.trim_frontier() {
            TRIM_FRONTIER_SECTION.put(self, &[], &end.to_bytes());
        }
    }

    /// Makes the next `XTRIM ACKED` recheck the entries from `id` on, as they may become trimmable without any `XACK`.
    pub fn lower_trim_frontier(&mut self, id: StreamId) {
        if id >= self.trim_frontier() {
            return;
        }
        if id > StreamId::ZERO {
            return TRIM_FRONTIER_SECTION.put(self, &[], &id.to_bytes());
        }
        TRIM_FRONTIER_SECTION.remove(self, &[]);
        self.remove_range(TRIM_CANDIDATES_SECTION.rank_range(self));
    }

    /// Records that a consumer group skipped the entries after `last` without making them pending.
    pub fn mark_entries_skipped(&mut self, last: StreamId) {
        self.lower_trim_frontier(last.next().unwrap_or(StreamId::MAX));
    }

    /// Records `ids` as candidates for trimming, because they are no longer pending in some group.
    pub(super) fn add_trim_candidates(&mut self, mut ids: Vec<StreamId>) {
        let frontier = self.trim_frontier();
        ids.retain(|&id| id < frontier);
        if ids.is_empty() {
            return;
        }
        ids.sort_unstable();
        self.set_trim_candidates(&ids, true);
        let blocks = TRIM_CANDIDATES_SECTION.rank_range(self).len();
        let other_records = self.len() - GROUP_DIRECTORY.record_rank(self, &[]) - blocks;
        // These IDs only speed up `XTRIM ACKED`, which the stream may never use. If they pile up, stop tracking them.
        if blocks > CANDIDATE_BLOCKS_BASE_MAX + other_records / 2 {
            self.lower_trim_frontier(StreamId::ZERO);
        }
    }

    fn set_trim_candidates(&mut self, ids: &[StreamId], is_candidate: bool) {
        let mut cursor = TRIM_CANDIDATE_TABLE.cursor();
        for id in ids {
            cursor.seek(self, id.parts());
            cursor.set_or_remove_row(self, is_candidate.then_some(id.parts()));
        }
        cursor.write_back_block(self);
    }
}

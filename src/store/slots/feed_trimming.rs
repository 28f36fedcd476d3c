//! Counts the memory that the histories of all feeds take, and gives it up for other writes (`schema/feeds.md`).

use std::collections::BinaryHeap;

use sunstar_base::Slot;

use super::breakdown::BytesByCategory;
use super::feed_history::{self, cursor_at, new_history};
use super::tables::SlotTables;
use crate::collection::Kind;
use crate::indexes::FeedId;
use crate::table::Name;

impl SlotTables {
    /// Returns the bytes that [`Self::trim_histories`] can free. Unless there are none, it takes time linear in the
    /// number of migrating slots.
    #[inline]
    pub fn history_bytes(&self) -> u64 {
        let total = self.memory_breakdown.total().histories;
        if total == 0 {
            return 0;
        }
        let migrating = self.ownership.migrating_slots_from(Slot::default());
        migrating
            .fold(total, |rest, (slot, _)| rest - self.memory_breakdown.of_slot(slot).histories)
    }

    /// Removes old revisions in served slots, until `bytes` are free or none is left. The largest history goes first, by
    /// half at a time, so that small feeds keep theirs for as long as possible.
    pub fn trim_histories(&mut self, bytes: u64) {
        let goal = self.memory().saturating_sub(bytes);
        let served = self.feeds.iter().filter(|feed| self.owns(feed.slot));
        let mut largest: BinaryHeap<_> =
            served.filter_map(|it| self.rank_for_trimming(it)).collect();
        while self.memory() > goal
            && let Some((_, feed)) = largest.pop()
        {
            self.trim_up_to_half(&feed, self.memory() - goal);
            largest.extend(self.rank_for_trimming(&feed));
        }
    }

    /// Returns a feed with the bytes that its history can free, if there are any.
    fn rank_for_trimming(&self, feed: &FeedId) -> Option<(u64, FeedId)> {
        let record = self.table(feed.slot)?.get(Name::of_internal_record(&feed.history_name()))?;
        let bytes = BytesByCategory::from_entry(record).histories;
        (bytes > 0).then(|| (bytes, feed.clone()))
    }

    fn trim_up_to_half(&mut self, feed: &FeedId, bytes: u64) {
        let (name, bytes) = (feed.history_name(), usize::try_from(bytes).unwrap_or(usize::MAX));
        let mut record = self.raw_cursor(feed.slot, Name::of_internal_record(&name));
        let only_cursor = record.edit(Kind::List, |list| {
            let size = list.data_bytes();
            feed_history::trim(list, size - bytes.min(size / 2));
            (list.len() == 1).then(|| cursor_at(list, 0))
        });
        // A list that has been large keeps the memory of its tree.
        if let Some(cursor) = only_cursor {
            record.put_collection(new_history(cursor), 0);
        }
    }
}

//! Computes a consumer group's read count and lag.
//!
//! The lag could always be computed from ranks. But Redis derives both from counters, and reports null where a deleted
//! entry makes those unreliable. Monitors and clients' tests expect the same numbers, so these are Redis 8's rules.

use sunstar_rdb::StreamId;

use super::entries::StreamHeader;
use super::group::StreamGroup;
use crate::collection::value::Collection;

/// A snapshot of the stream counters from which a consumer group's lag is computed.
#[derive(Clone, Copy, Debug)]
pub struct LagCounters {
    /// The stream's header.
    pub stream_header: StreamHeader,
    /// The ID of the stream's first entry, or zero if it has none.
    pub first_id: StreamId,
    /// The number of entries in the stream.
    pub length: u64,
}

impl Collection<'_> {
    /// Returns the stream counters from which a consumer group's lag is computed.
    pub fn lag_counters(&self) -> LagCounters {
        let ranks = self.entry_ranks();
        let length = ranks.len() as u64;
        let first_id = self.ids_in(ranks, false).next().unwrap_or(StreamId::ZERO);
        LagCounters { stream_header: self.stream_header(), first_id, length }
    }
}

impl LagCounters {
    /// How many entries were ever added.
    pub const fn entries_added(&self) -> u64 {
        self.stream_header.removed_count.saturating_add(self.length)
    }

    /// Advances a consumer group past its next entry, `id`, and updates its read counter.
    pub fn advance_consumer_group(&self, group: &mut StreamGroup, id: StreamId) {
        let counted = self.reliable_entries_read(group).filter(|_| group.last_id >= self.first_id);
        group.entries_read =
            counted.map(|it| it.saturating_add(1)).or_else(|| self.entries_added_up_to(id));
        group.last_id = id;
    }

    /// Returns the number of entries not yet delivered to `group`. Negative if its read counter was set too high.
    pub fn lag(&self, group: &StreamGroup) -> Option<i64> {
        if self.length == 0 || group.last_id.max(self.stream_header.max_deleted_id) < self.first_id
        {
            return Some(self.length.cast_signed());
        }
        let recorded = self.reliable_entries_read(group);
        let read = recorded.or_else(|| self.entries_added_up_to(group.last_id))?;
        Some(self.entries_added().wrapping_sub(read).cast_signed())
    }

    /// Returns a consumer group's `entries-read`, or `None` if deleting a possibly unread entry made it unreliable.
    fn reliable_entries_read(&self, group: &StreamGroup) -> Option<u64> {
        let is_reliable = self.stream_header.max_deleted_id < group.last_id.max(StreamId(1));
        group.entries_read.filter(|_| is_reliable)
    }

    /// Returns how many entries were ever added up to `id`. Known only if `id` is at a non-empty stream's start or end.
    fn entries_added_up_to(&self, id: StreamId) -> Option<u64> {
        let StreamHeader { last_id, max_deleted_id, removed_count } = self.stream_header;
        match id {
            _ if id != StreamId::ZERO && id < max_deleted_id => None,
            _ if id == last_id => Some(self.entries_added()),
            _ if id > self.first_id || max_deleted_id >= self.first_id => None,
            _ => Some(removed_count.saturating_add((id == self.first_id).into())),
        }
    }
}

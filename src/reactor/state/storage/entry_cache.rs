//! Which applied entries are still in memory, for followers that are a little behind: the newest
//! that this core applied, of whatever group, up to a limit in bytes.
//!
//! Entries that leave memory stay on the disk until a snapshot covers them, and longer; a follower
//! that needs them has them read back (`old_entries`). So the bound can be the core's: a group that is
//! written rarely keeps its entries until they are old, not for ever.

use std::collections::VecDeque;

use sunstar_base::{GroupId, Index};

/// The approximate bytes of entries that are evicted from memory together.
const EVICTION_BATCH_BYTES: u64 = 256 << 10;

/// Applied entries in memory, in the order they were applied.
#[derive(Debug, Default)]
pub(crate) struct EntryCache {
    entry_ranges: VecDeque<CachedEntryRange>,
    /// The sum of the bytes in `entry_ranges`.
    bytes: u64,
}

/// Consecutive applied entries of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CachedEntryRange {
    pub group: GroupId,
    /// The index of the span's last entry.
    pub last_index: Index,
    bytes: u64,
}

impl EntryCache {
    pub(crate) fn record_applied(&mut self, group: GroupId, last_index: Index, bytes: u64) {
        self.bytes += bytes;
        match self.entry_ranges.back_mut() {
            Some(last) if last.group == group && last.bytes < EVICTION_BATCH_BYTES => {
                last.last_index = last_index;
                last.bytes += bytes;
            }
            _ => self.entry_ranges.push_back(CachedEntryRange { group, last_index, bytes }),
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the oldest span of entries, if the cache exceeds `bytes_max`.
    pub(crate) fn range_to_evict(&self, bytes_max: u64) -> Option<CachedEntryRange> {
        self.entry_ranges.front().copied().filter(|_| self.bytes > bytes_max)
    }

    /// Stops tracking the oldest run of cached log entries, after they were evicted from memory.
    pub(crate) fn pop_oldest(&mut self) {
        let oldest = self.entry_ranges.pop_front().expect("there is something to let go");
        self.bytes -= oldest.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP_1: GroupId = GroupId(1);
    const GROUP_2: GroupId = GroupId(2);

    #[test]
    fn the_oldest_applied_entries_are_evicted_first() {
        let mut trailing = EntryCache::default();
        trailing.record_applied(GROUP_1, Index(3), EVICTION_BATCH_BYTES);
        trailing.record_applied(GROUP_2, Index(1), 10);
        trailing.record_applied(GROUP_1, Index(4), 5);
        trailing.record_applied(GROUP_1, Index(9), 5);
        assert_eq!(trailing.range_to_evict(EVICTION_BATCH_BYTES + 20), None);
        let oldest = trailing.range_to_evict(EVICTION_BATCH_BYTES).expect("too much");
        assert_eq!((oldest.group, oldest.last_index), (GROUP_1, Index(3)));
        trailing.pop_oldest();
        assert_eq!(trailing.range_to_evict(20), None);
        trailing.pop_oldest();
        let last = trailing.range_to_evict(0).expect("ten bytes");
        assert_eq!((last.group, last.last_index), (GROUP_1, Index(9)), "two turns, one stretch");
        trailing.pop_oldest();
        assert_eq!(trailing.range_to_evict(0), None);
    }
}

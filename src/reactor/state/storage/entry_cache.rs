//! Which applied entries are still in memory, for followers that are a little behind: the newest
//! that this core applied, of whatever group, up to a limit in bytes.
//!
//! Entries that leave memory stay on the disk until a snapshot covers them, and longer; a follower
//! that needs them has them read back (`old_entries`). So the bound can be the core's: a group that is
//! written rarely keeps its entries until they are old, not for ever.

use std::collections::VecDeque;

use sunstar_base::{GroupId, Index};

/// The approximate bytes of entries that are evicted from memory together.
const SPAN_BYTES: u64 = 256 << 10;

/// Applied entries in memory, in the order they were applied.
#[derive(Debug, Default)]
pub(crate) struct EntryCache {
    spans: VecDeque<EntrySpan>,
    /// The sum of the bytes in `spans`.
    bytes: u64,
}

/// Consecutive applied entries of one group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntrySpan {
    pub group: GroupId,
    /// The index of the span's last entry.
    pub upto: Index,
    bytes: u64,
}

impl EntryCache {
    pub(crate) fn record_applied(&mut self, group: GroupId, upto: Index, bytes: u64) {
        self.bytes += bytes;
        match self.spans.back_mut() {
            Some(last) if last.group == group && last.bytes < SPAN_BYTES => {
                last.upto = upto;
                last.bytes += bytes;
            }
            _ => self.spans.push_back(EntrySpan { group, upto, bytes }),
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the oldest span of entries, if the cache exceeds `bytes_max`.
    pub(crate) fn span_to_evict(&self, bytes_max: u64) -> Option<EntrySpan> {
        self.spans.front().copied().filter(|_| self.bytes > bytes_max)
    }

    /// Removes the oldest span, after its entries were evicted from memory.
    pub(crate) fn pop_oldest(&mut self) {
        let oldest = self.spans.pop_front().expect("there is something to let go");
        self.bytes -= oldest.bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const G1: GroupId = GroupId(1);
    const G2: GroupId = GroupId(2);

    #[test]
    fn the_oldest_applied_entries_are_evicted_first() {
        let mut trailing = EntryCache::default();
        trailing.record_applied(G1, Index(3), SPAN_BYTES);
        trailing.record_applied(G2, Index(1), 10);
        trailing.record_applied(G1, Index(4), 5);
        trailing.record_applied(G1, Index(9), 5);
        assert_eq!(trailing.span_to_evict(SPAN_BYTES + 20), None);
        let oldest = trailing.span_to_evict(SPAN_BYTES).expect("too much");
        assert_eq!((oldest.group, oldest.upto), (G1, Index(3)));
        trailing.pop_oldest();
        assert_eq!(trailing.span_to_evict(20), None);
        trailing.pop_oldest();
        let last = trailing.span_to_evict(0).expect("ten bytes");
        assert_eq!((last.group, last.upto), (G1, Index(9)), "two turns, one stretch");
        trailing.pop_oldest();
        assert_eq!(trailing.span_to_evict(0), None);
    }
}

//! The memory estimate of an entry.
//!
//! Replicas reject commands by this estimate, so it depends only on an entry's content and is fixed by the cluster
//! version. It is calibrated to the server's allocator: `tests/system/limits/memory.py` makes the comparison.

use super::compact::{EXPIRY_BYTES, INLINE_MAX};
use super::entry::{Entry, Name};
use crate::allocation::{MemoryCost, allocated_size};
use crate::collection::LargeCollection;

/// The per-key overhead: the entry, plus its share of its block and of the hash index.
const KEY_OVERHEAD: u64 = 60;

/// The estimated bytes that one expiring entry uses in the deadline index.
const EXPIRY_OVERHEAD: u64 = 6;

/// The overhead of an expiry under cluster versions 1 to 5.
const LEGACY_EXPIRY_OVERHEAD: u64 = 40;

const V3_KEY_OVERHEAD: u64 = 72;

/// Returns the approximate memory use of an entry.
#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "twice in every write, and the parts share their branches"
)]
pub fn entry_cost(entry: &Entry) -> MemoryCost {
    cost_without_big_value(entry.key_value_len(), entry.expiry() != 0) + entry.big_value_memory()
}

/// Returns the estimate for an entry whose key and short value have `key_value_len` bytes.
#[inline(always)]
#[expect(clippy::inline_always, reason = "see `entry_cost`")]
pub(crate) fn cost_without_big_value(key_value_len: usize, expires: bool) -> MemoryCost {
    let len = key_value_len + if expires { EXPIRY_BYTES } else { 0 };
    let mut own = MemoryCost::same_in_all_versions(KEY_OVERHEAD);
    if len > INLINE_MAX {
        let (bytes, legacy_bytes) =
            (allocated_size(key_value_len as u64), allocated_size(len as u64));
        own = own + MemoryCost { bytes, legacy_bytes };
    }
    if expires {
        own = own + MemoryCost { bytes: EXPIRY_OVERHEAD, legacy_bytes: LEGACY_EXPIRY_OVERHEAD };
    }
    own
}

/// Returns at least the memory estimate of a feed's history that has this name and no revisions.
pub(crate) fn empty_history_cost(name: Name<'_>) -> u64 {
    /// More than a packed list of one cursor takes, and less than one with a revision.
    const VALUE_BYTES_MAX: u64 = 32;
    KEY_OVERHEAD + allocated_size(name.key.len() as u64 + VALUE_BYTES_MAX)
}

/// Returns an entry's memory estimate under cluster versions 1 to 3, which use it to meter scripts and in replies.
#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "twice in every write, and the parts share their branches"
)]
pub fn v3_entry_bytes(entry: &Entry) -> u64 {
    let large = entry.as_large_collection().map_or(0, LargeCollection::v3_memory_bytes);
    let expiry = if entry.expiry() == 0 { 0 } else { LEGACY_EXPIRY_OVERHEAD };
    V3_KEY_OVERHEAD + entry.len() as u64 + expiry + large
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::KeyMeta;

    #[test]
    fn an_expiry_costs_less_than_in_the_legacy_accounting() {
        let cost = |value: &[u8], expiry| {
            let entry =
                Entry::new(Name::of_user_key(&[1; 16]), value, KeyMeta { version: 1, expiry });
            let MemoryCost { bytes, legacy_bytes } = entry_cost(&entry);
            [bytes, legacy_bytes]
        };
        assert_eq!(cost(&[2; 16], 0), [60, 60]);
        assert_eq!(cost(&[2; 16], 5), [98, 148]);
        assert_eq!(cost(&[2; 11], 5), [66, 100]);
        assert_eq!(cost(&[2; 112], 5), [194, 260]);
    }

    #[test]
    fn blocks_have_the_sizes_of_the_allocator() {
        let sizes = [36, 48, 49, 128, 129, 1_000, 1_025, 16_006, 500_000, (1 << 20) + 1];
        let blocks = [48, 48, 64, 128, 160, 1_024, 1_280, 16_384, 512 << 10, 1_088 << 10];
        assert_eq!(sizes.map(allocated_size), blocks);
    }
}

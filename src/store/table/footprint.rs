//! How much memory an entry counts for.
//!
//! Replicas refuse commands by this count, so it follows from an entry's content alone and belongs to the cluster
//! version. It is calibrated to the server's allocator: `tools/limits/memory.py` makes the comparison.

use super::compact::INLINE_MAX;
use super::entry::Entry;
use crate::allocation::allocated;
use crate::collection::Large;

/// An entry, its share of its block, and of the index.
const KEY_BYTES: u64 = 60;

/// An expiry's place in the order of expiries.
const EXPIRY_BYTES: u64 = 40;

/// What a key cost by the count of cluster versions 1 to 3.
const NOMINAL_KEY_BYTES: u64 = 72;

/// Bytes that an entry takes, about.
#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "twice in every write, and the parts share their branches"
)]
pub fn cost_of(entry: &Entry) -> u64 {
    let heap = if entry.len() <= INLINE_MAX { 0 } else { allocated(entry.len() as u64) };
    KEY_BYTES + heap + expiry_cost(entry) + entry.shared_cost()
}

/// The same as cluster versions 1 to 3 count it. They derive a script's work from it, and reply with it.
#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "twice in every write, and the parts share their branches"
)]
pub fn nominal_cost_of(entry: &Entry) -> u64 {
    let large = entry.large().map_or(0, Large::nominal_cost);
    NOMINAL_KEY_BYTES + entry.len() as u64 + expiry_cost(entry) + large
}

#[inline]
fn expiry_cost(entry: &Entry) -> u64 {
    if entry.expiry() == 0 { 0 } else { EXPIRY_BYTES }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_have_the_sizes_of_the_allocator() {
        let sizes = [36, 48, 49, 128, 129, 1_000, 1_025, 16_006, 500_000, (1 << 20) + 1];
        let blocks = [48, 48, 64, 128, 160, 1_024, 1_280, 16_384, 512 << 10, 1_088 << 10];
        assert_eq!(sizes.map(allocated), blocks);
    }
}

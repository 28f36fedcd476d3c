//! How much memory an entry counts for.
//!
//! Replicas refuse commands by this count, so it follows from an entry's content alone and belongs to the cluster
//! version. It is calibrated to the server's allocator: `tests/system/limits/memory.py` makes the comparison.

use super::compact::INLINE_MAX;
use super::entry::Entry;
use crate::allocation::{Bytes, allocated};
use crate::collection::Large;

/// An entry, its share of its block, and of the index.
const KEY_BYTES: u64 = 60;

/// An entry's share of the index of deadlines.
const EXPIRY_BYTES: u64 = 6;

/// The same in the programs of cluster versions 1 to 5.
const FORMER_EXPIRY_BYTES: u64 = 40;

/// What a key cost by the count of cluster versions 1 to 3.
const NOMINAL_KEY_BYTES: u64 = 72;

/// Bytes that an entry takes, about.
#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "twice in every write, and the parts share their branches"
)]
pub fn cost_of(entry: &Entry) -> Bytes {
    let mut own = Bytes::alike(KEY_BYTES);
    if entry.len() > INLINE_MAX {
        let (actual, former) = (allocated(entry.run_len() as u64), allocated(entry.len() as u64));
        own = own + Bytes { actual, former };
    }
    if entry.expiry() != 0 {
        own = own + Bytes { actual: EXPIRY_BYTES, former: FORMER_EXPIRY_BYTES };
    }
    own + entry.shared_cost()
}

/// The same as cluster versions 1 to 3 count it. They derive a script's work from it, and reply with it.
#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "twice in every write, and the parts share their branches"
)]
pub fn nominal_cost_of(entry: &Entry) -> u64 {
    let large = entry.large().map_or(0, Large::nominal_cost);
    let expiry = if entry.expiry() == 0 { 0 } else { FORMER_EXPIRY_BYTES };
    NOMINAL_KEY_BYTES + entry.len() as u64 + expiry + large
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::{Meta, Name};

    #[test]
    fn an_expiry_counts_for_less_than_in_earlier_programs() {
        let cost = |value: &[u8], expiry| {
            let Bytes { actual, former } =
                cost_of(&Entry::new(Name::of_key(&[1; 16]), value, Meta { version: 1, expiry }));
            [actual, former]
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
        assert_eq!(sizes.map(allocated), blocks);
    }
}

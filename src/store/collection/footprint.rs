//! Memory estimates for large collections.
//!
//! Replicas reject commands by these estimates, so they depend only on the content, not on the tree's shape, and never
//! rise when an element is removed. `tests/system/limits/memory.py` compares them with resident memory.

use std::convert::Infallible;

use super::deadlines::{UNINDEXED_DEADLINES_MAX, has_deadline, split_deadline};
use super::element::Kind;
use super::large::LargeCollection;
use super::parts::CollectionPartDecoder;
use crate::allocation::{MemoryCost, ONE_BYTE_GROWTH_MAX};
use crate::tree::PartialItem;

/// The fixed overhead of a large collection, excluding its trees.
const COLLECTION_OVERHEAD: u64 = 128;

/// The overhead of a tree's first leaf.
const FIRST_LEAF_OVERHEAD: u64 = 40;

/// Above this size, the estimate assumes that a B-tree has several leaves, and adds a mostly empty root node.
const SINGLE_LEAF_BYTES_MAX: u64 = 2 << 10;
const TREE_ROOT_OVERHEAD: u64 = 500;

/// The overhead in bytes per B-tree item, by kind: its offset, its sort key and its share of the tree's nodes. Close
/// sort keys are stored in fewer bytes. They are close in streams, in lists without insertions in the middle, sometimes
/// for scores, and never for hashed names.
const STREAM_ITEM_OVERHEAD: u64 = 7;
const LIST_ITEM_OVERHEAD: u64 = 8;
const HASHED_ITEM_OVERHEAD: u64 = 16;
const SCORED_ITEM_OVERHEAD: u64 = 12;

const DEADLINE_ROW_BYTES: u64 = 16;

/// The overheads under cluster versions 4 and 5: per collection, per item, per leaf (with its share of the branches),
/// and per deadline index row (with its share of a leaf).
const LEGACY_COLLECTION_OVERHEAD: u64 = 100;
const LEGACY_ITEM_OVERHEAD: u64 = 19;
const LEGACY_LEAF_OVERHEAD: u64 = 120;
const LEGACY_DEADLINE_ROW_BYTES: u64 = 30;

/// The per-item overhead under cluster versions 1 to 3.
const V3_ITEM_OVERHEAD: u64 = 24;

impl LargeCollection {
    /// Returns two memory estimates: by the current formula, and by that of cluster versions 4 and 5.
    #[inline]
    pub(crate) fn memory_cost(&self) -> MemoryCost {
        MemoryCost { bytes: self.memory_bytes(), legacy_bytes: self.legacy_memory_bytes() }
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        memory_bytes_for(
            self.kind,
            self.data_bytes() as u64,
            self.len() as u64,
            self.expiring_count(),
        ) + self.partial_item_bytes()
    }

    /// Returns the memory estimate of cluster versions 4 and 5, which is needed to replay their log entries.
    fn legacy_memory_bytes(&self) -> u64 {
        let (size, len) = (self.data_bytes() as u64, self.len() as u64);
        // Estimate the B-tree leaves as old versions did: full for lists and streams, otherwise about two thirds full.
        let (by_items, by_bytes) = if self.is_list_or_stream() {
            (len.div_ceil(31), size / 1_900)
        } else {
            (len.div_ceil(21), size / 1_400)
        };
        let leaves = by_items.max(len.min(by_bytes));
        let spare = (size / 6).min(len * ONE_BYTE_GROWTH_MAX);
        let tree = size + spare + len * LEGACY_ITEM_OVERHEAD + leaves * LEGACY_LEAF_OVERHEAD;
        let timed = self.expiring_count();
        let rows = LEGACY_LEAF_OVERHEAD + timed as u64 * LEGACY_DEADLINE_ROW_BYTES;
        let rows = if timed > UNINDEXED_DEADLINES_MAX { rows } else { 0 };
        let trees = self.trees_per_element() * tree;
        LEGACY_COLLECTION_OVERHEAD + rows + trees + self.partial_item_bytes()
    }

    #[inline]
    pub(crate) fn v3_memory_bytes(&self) -> u64 {
        self.trees_per_element() * (self.data_bytes() as u64 + self.len() as u64 * V3_ITEM_OVERHEAD)
    }

    fn partial_item_bytes(&self) -> u64 {
        self.partial_item.as_deref().map_or(0, PartialItem::memory_bytes)
    }
}

/// What the memory estimate of a large collection depends on, added up from its parts.
pub(crate) struct CollectionSize {
    kind: Kind,
    decoder: CollectionPartDecoder,
    data_bytes: u64,
    len: u64,
    expiring_count: usize,
}

impl CollectionSize {
    pub(crate) const fn new(kind: Kind) -> Self {
        let decoder = CollectionPartDecoder::new(kind);
        Self { kind, decoder, data_bytes: 0, len: 0, expiring_count: 0 }
    }

    pub(crate) const fn kind(&self) -> Kind {
        self.kind
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds the elements of a full copy's next part. A field with a deadline counts only if that `is_ahead`.
    pub(crate) fn add_part(&mut self, part: &[u8], mut is_ahead: impl FnMut(u64) -> bool) {
        let Ok(()) = self.decoder.read(part, |items| {
            for &item in items {
                let expires = has_deadline(self.kind, item.order);
                if !expires || is_ahead(split_deadline(item).1) {
                    self.data_bytes += item.size() as u64;
                    self.len += 1;
                    self.expiring_count += usize::from(expires);
                }
            }
            Ok::<_, Infallible>(())
        });
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        memory_bytes_for(self.kind, self.data_bytes, self.len, self.expiring_count)
    }
}

/// Returns the estimate for `len` elements of `size` bytes in all, of which `timed` have a deadline.
#[inline]
fn memory_bytes_for(kind: Kind, size: u64, len: u64, timed: usize) -> u64 {
    // Estimate headers, branches and allocator rounding at a sixth of the items' bytes, with a cap per item.
    let spare = (size / 6).min(len * ONE_BYTE_GROWTH_MAX);
    // Lists and streams grow at their ends and so fill their leaves, unless only a few items fit in a leaf.
    let filled =
        |item_bytes| spare.max((size / 12).min(len * ONE_BYTE_GROWTH_MAX) + len * item_bytes);
    let trees = match kind {
        Kind::List => tree_memory(size + filled(LIST_ITEM_OVERHEAD)),
        Kind::Stream => tree_memory(size + filled(STREAM_ITEM_OVERHEAD)),
        Kind::Set | Kind::Hash => tree_memory(size + spare + len * HASHED_ITEM_OVERHEAD),
        Kind::SortedSet => {
            tree_memory(size + spare + len * HASHED_ITEM_OVERHEAD)
                + tree_memory(size + spare + len * SCORED_ITEM_OVERHEAD)
        }
    };
    let is_indexed = timed > UNINDEXED_DEADLINES_MAX;
    let rows = if is_indexed { tree_memory(timed as u64 * DEADLINE_ROW_BYTES) } else { 0 };
    COLLECTION_OVERHEAD + trees + rows
}

const fn tree_memory(bytes: u64) -> u64 {
    let root = if bytes > SINGLE_LEAF_BYTES_MAX { TREE_ROOT_OVERHEAD } else { 0 };
    bytes + FIRST_LEAF_OVERHEAD + root
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection::Collection;

    /// Builds a collection of `len` elements with `size`-byte values. For a list, `rank` gives each insertion index.
    fn build_collection(
        kind: Kind,
        len: usize,
        size: usize,
        mut rank: impl FnMut(usize) -> usize,
    ) -> Collection<'static> {
        let (mut all, value) = (Collection::new(kind), vec![7; size]);
        for number in 0..len {
            let (id, name) = ((number as u128) << 64, number.to_be_bytes());
            let spread = u32::try_from(number * 7_919 % 100_003).expect("it is small");
            match kind {
                Kind::List => all.insert(rank(number), &value),
                Kind::Stream => _ = all.put(&id.to_be_bytes(), &value),
                Kind::SortedSet => all.set_score(&[&name, &value[..]].concat(), spread.into()),
                Kind::Set => _ = all.add(&[&name, &value[..]].concat()),
                Kind::Hash if size == 0 => {
                    _ = all.put_with_deadline(&name, &[], u64::from(spread) + 1);
                }
                Kind::Hash => _ = all.put(&name, &value),
            }
        }
        all
    }

    /// Returns the allocated bytes as a percentage of the memory estimate.
    fn percent_of_estimate(all: &mut Collection<'_>) -> u64 {
        let large = all.convert_to_large();
        let trees = large.items.allocated_bytes() + large.secondary_index.allocated_bytes();
        100 * (COLLECTION_OVERHEAD + trees) / large.memory_bytes()
    }

    const COLLECTION_KINDS: [Kind; 5] =
        [Kind::List, Kind::Set, Kind::SortedSet, Kind::Hash, Kind::Stream];

    #[test]
    fn the_estimate_tracks_allocations_even_after_removals() {
        assert!(size_of::<LargeCollection>() as u64 + 8 <= COLLECTION_OVERHEAD);
        let mut rng = fastrand::Rng::with_seed(1);
        for kind in COLLECTION_KINDS {
            for (len, size) in [(5_000, 0), (5_000, 12), (2_000, 100), (300, 700), (99, 5_000)] {
                let mut all = build_collection(kind, len, size, |len| len);
                let full = percent_of_estimate(&mut all);
                for rank in (len / 4..len).rev().map(|last| rng.usize(..=last)) {
                    all.remove_range(rank..rank + 1);
                }
                let thinned = percent_of_estimate(&mut all);
                println!("{kind:?} of {size}: {full} {thinned}");
                assert!((75..=120).contains(&full), "{kind:?} of {size}: {full}");
                assert!((75..=140).contains(&thinned), "{kind:?} of {size}: {thinned}");
            }
        }
    }

    #[test]
    fn a_list_element_of_eight_bytes_takes_less_than_twenty() {
        let mut rng = fastrand::Rng::with_seed(1);
        let ranks: [(&mut dyn FnMut(usize) -> usize, u64); 3] =
            [(&mut |_| 0, 17), (&mut |len| len, 17), (&mut |len| rng.usize(..=len), 20)];
        for (rank, bytes_max) in ranks {
            let mut list = build_collection(Kind::List, 10_000, 8, rank);
            let (counted, allocated) =
                (list.memory_cost().bytes, list.convert_to_large().items.allocated_bytes());
            assert!(counted.max(allocated) <= bytes_max * 10_000, "{counted}, {allocated}");
        }
    }

    #[test]
    fn no_removal_raises_the_memory_estimate() {
        for (kind, size) in COLLECTION_KINDS.into_iter().zip([60, 3, 9, 0, 3_000]) {
            let mut all = build_collection(kind, 600, size, |len| len);
            all.convert_to_large();
            while !all.is_empty() {
                let before = all.memory_cost().bytes;
                all.remove_range(0..1);
                assert!(all.memory_cost().bytes < before, "{kind:?} at {}", all.len());
            }
        }
    }

    #[test]
    fn the_legacy_estimate_matches_cluster_version_5() {
        let legacy = |(len, size)| {
            COLLECTION_KINDS.map(|kind| {
                let mut all = build_collection(kind, len, size, |len| len);
                all.convert_to_large().legacy_memory_bytes()
            })
        };
        let expected = [
            [23_060, 34_193, 77_078, 71_313, 41_726],
            [32_393, 43_526, 95_744, 43_526, 51_060],
            [112_640, 115_613, 232_246, 115_613, 114_626],
        ];
        assert_eq!([(1_000, 0), (1_000, 8), (100, 900)].map(legacy), expected);
    }
}

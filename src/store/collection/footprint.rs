//! How much memory a large collection counts for.
//!
//! Replicas refuse commands by these counts, so they follow from the content alone, not from the shape of a tree, and
//! never rise when an element goes. `tests/system/limits/memory.py` compares them with resident memory.

use super::deadlines::UNINDEXED_MAX;
use super::element::Kind;
use super::large::Large;
use crate::allocation::{Bytes, STEP_MAX};
use crate::tree::Unfinished;

/// A collection besides its trees.
const COLLECTION_BYTES: u64 = 128;

/// What the first leaf of a tree takes besides its items.
const LEAF_BYTES: u64 = 40;

/// A tree of more bytes is taken to have several leaves, and so a root that is mostly empty.
const ONE_LEAF_MAX: u64 = 2 << 10;
const ROOT_BYTES: u64 = 500;

/// An item besides its bytes: its span and its order, with their share of a leaf and of the branches. IDs lie close
/// together, and so do labels until elements are inserted between them. Hashes do not, and scores may.
const ENTRY_ITEM_BYTES: u64 = 7;
const LABELLED_ITEM_BYTES: u64 = 8;
const HASHED_ITEM_BYTES: u64 = 16;
const SCORED_ITEM_BYTES: u64 = 12;

/// A row in a hash's index.
const ROW_BYTES: u64 = 16;

/// The layout of cluster versions 4 and 5: a collection besides its trees, an item besides its bytes, a leaf with its share
/// of the branches, and a row in a hash's index with its share of a leaf.
const FORMER_COLLECTION_BYTES: u64 = 100;
const FORMER_ITEM_BYTES: u64 = 19;
const FORMER_LEAF_BYTES: u64 = 120;
const FORMER_ROW_BYTES: u64 = 30;

/// What an item cost beside its bytes by the count of cluster versions 1 to 3.
const NOMINAL_ITEM_BYTES: u64 = 24;

impl Large {
    /// Its memory by both counts.
    #[inline]
    pub(crate) fn counts(&self) -> Bytes {
        Bytes { actual: self.cost(), former: self.former_cost() }
    }

    /// Bytes of memory, about.
    pub(crate) fn cost(&self) -> u64 {
        let (size, len) = (self.size() as u64, self.len() as u64);
        // Headers, branches and the allocator's rounding add a sixth to the bytes of items, but little to a very large one.
        let spare = (size / 6).min(len * STEP_MAX);
        // What grows at its ends fills its leaves, unless its items are so large that few fit one.
        let filled = |item_bytes| spare.max((size / 12).min(len * STEP_MAX) + len * item_bytes);
        let trees = match self.kind {
            Kind::List => tree_cost(size + filled(LABELLED_ITEM_BYTES)),
            Kind::Stream => tree_cost(size + filled(ENTRY_ITEM_BYTES)),
            Kind::Set | Kind::Hash => tree_cost(size + spare + len * HASHED_ITEM_BYTES),
            Kind::SortedSet => {
                tree_cost(size + spare + len * HASHED_ITEM_BYTES)
                    + tree_cost(size + spare + len * SCORED_ITEM_BYTES)
            }
        };
        let timed = self.timed_len();
        let rows = if timed > UNINDEXED_MAX { tree_cost(timed as u64 * ROW_BYTES) } else { 0 };
        COLLECTION_BYTES + trees + rows + self.unfinished_cost()
    }

    /// Bytes of memory in the programs of cluster versions 4 and 5. Their entries replay by this count.
    fn former_cost(&self) -> u64 {
        let (size, len) = (self.size() as u64, self.len() as u64);
        // What grew at its ends left full leaves behind. Other leaves were about two thirds full.
        let (by_items, by_bytes) = if self.grows_at_ends() {
            (len.div_ceil(31), size / 1_900)
        } else {
            (len.div_ceil(21), size / 1_400)
        };
        let leaves = by_items.max(len.min(by_bytes));
        let spare = (size / 6).min(len * STEP_MAX);
        let tree = size + spare + len * FORMER_ITEM_BYTES + leaves * FORMER_LEAF_BYTES;
        let timed = self.timed_len();
        let rows = FORMER_LEAF_BYTES + timed as u64 * FORMER_ROW_BYTES;
        let rows = if timed > UNINDEXED_MAX { rows } else { 0 };
        FORMER_COLLECTION_BYTES + rows + self.trees() * tree + self.unfinished_cost()
    }

    /// Bytes of memory as cluster versions 1 to 3 count them.
    #[inline]
    pub(crate) fn nominal_cost(&self) -> u64 {
        self.trees() * (self.size() as u64 + self.len() as u64 * NOMINAL_ITEM_BYTES)
    }

    fn unfinished_cost(&self) -> u64 {
        self.unfinished.as_deref().map_or(0, Unfinished::cost)
    }
}

/// A tree whose items take these bytes.
const fn tree_cost(bytes: u64) -> u64 {
    bytes + LEAF_BYTES + if bytes > ONE_LEAF_MAX { ROOT_BYTES } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::collection::Collection;

    /// A collection of `len` elements with values of `size` bytes. `rank` says where a list takes each.
    fn filled(
        kind: Kind,
        (len, size): (usize, usize),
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
                Kind::Hash if size == 0 => _ = all.put_until(&name, &[], u64::from(spread) + 1),
                Kind::Hash => _ = all.put(&name, &value),
            }
        }
        all
    }

    /// What is allocated, in percent of the count.
    fn percent(all: &mut Collection<'_>) -> u64 {
        let large = all.enlarge();
        let trees = large.items.allocated_bytes() + large.index.allocated_bytes();
        100 * (COLLECTION_BYTES + trees) / large.cost()
    }

    const KINDS: [Kind; 5] = [Kind::List, Kind::Set, Kind::SortedSet, Kind::Hash, Kind::Stream];

    #[test]
    fn the_count_is_close_to_what_is_allocated_also_after_random_removals() {
        assert!(size_of::<Large>() as u64 + 8 <= COLLECTION_BYTES);
        let mut rng = fastrand::Rng::with_seed(1);
        for kind in KINDS {
            for (len, size) in [(5_000, 0), (5_000, 12), (2_000, 100), (300, 700), (99, 5_000)] {
                let mut all = filled(kind, (len, size), |len| len);
                let full = percent(&mut all);
                for rank in (len / 4..len).rev().map(|last| rng.usize(..=last)) {
                    all.remove_range(rank..rank + 1);
                }
                let thinned = percent(&mut all);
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
            let mut list = filled(Kind::List, (10_000, 8), rank);
            let (counted, allocated) = (list.cost().actual, list.enlarge().items.allocated_bytes());
            assert!(counted.max(allocated) <= bytes_max * 10_000, "{counted}, {allocated}");
        }
    }

    #[test]
    fn no_removal_raises_the_count() {
        for (kind, size) in KINDS.into_iter().zip([60, 3, 9, 0, 3_000]) {
            let mut all = filled(kind, (600, size), |len| len);
            all.enlarge();
            while !all.is_empty() {
                let before = all.cost().actual;
                all.remove_range(0..1);
                assert!(all.cost().actual < before, "{kind:?} at {}", all.len());
            }
        }
    }

    #[test]
    fn the_former_count_is_that_of_cluster_version_5() {
        let former =
            |shape| KINDS.map(|kind| filled(kind, shape, |len| len).enlarge().former_cost());
        let expected = [
            [23_060, 34_193, 77_078, 71_313, 41_726],
            [32_393, 43_526, 95_744, 43_526, 51_060],
            [112_640, 115_613, 232_246, 115_613, 114_626],
        ];
        assert_eq!([(1_000, 0), (1_000, 8), (100, 900)].map(former), expected);
    }
}

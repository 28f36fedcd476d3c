//! Lets the cache misses overlap when one command names many elements of a large collection.

use std::array;

use super::large::LargeCollection;
use super::value::{Collection, Storage};
use crate::tree::{SEARCH_BATCH, TreeSearch};

/// A collection of up to this many elements stays in the CPU cache while in use, so it needs no prefetching.
const UNPREFETCHED_ELEMENTS_MAX: usize = 8 << 10;

impl LargeCollection {
    #[inline]
    pub(crate) const fn is_worth_prefetching(&self) -> bool {
        self.len() > UNPREFETCHED_ELEMENTS_MAX
    }
}

impl Collection<'_> {
    /// Call it before a command turns to its element number `at`, of a hash, set or sorted set. `element` returns the name of
    /// the one with a number, and the score that it will get. The first is prefetched with the key.
    #[inline]
    pub fn prefetch_from<'e>(
        &self,
        at: usize,
        element: impl Fn(usize) -> Option<(&'e [u8], Option<f64>)>,
    ) {
        if at % SEARCH_BATCH == 1
            && let Storage::Large(large) = &self.storage
            && large.is_worth_prefetching()
        {
            prefetch_batch(large, &array::from_fn(|ahead| element(at + ahead)));
        }
    }
}

fn prefetch_batch(large: &LargeCollection, batch: &[Option<(&[u8], Option<f64>)>; SEARCH_BATCH]) {
    TreeSearch::prefetch_paths(&mut batch.map(|it| large.search_for_element(it?.0)));
    TreeSearch::prefetch_paths(&mut batch.map(|it| large.search_for_score(it?.1?, it?.0)));
}

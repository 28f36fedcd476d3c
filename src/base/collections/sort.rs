//! A sort that is not monomorphized per element type, to reduce code size.

use std::cmp::Ordering;

/// Stable sorting, for code that is not on the path of a request.
///
/// The standard sorts compile to about 7 KB for each call site. This one sorts positions through a `dyn` comparison, so
/// all callers share its code. It allocates, and is slower by a small factor.
pub trait ColdSort<T> {
    /// Sorts like `slice::sort`.
    fn cold_sort(&mut self)
    where
        T: Ord;

    /// Sorts like `slice::sort_by_key`.
    fn cold_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K);
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort(&mut self)
    where
        T: Ord,
    {
        let order = sorted_indexes(self.len(), &|one, other| self[one].cmp(&self[other]));
        permute(order, &mut |one, other| self.swap(one, other));
    }

    fn cold_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        let order =
            sorted_indexes(self.len(), &|one, other| key(&self[one]).cmp(&key(&self[other])));
        permute(order, &mut |one, other| self.swap(one, other));
    }
}

/// Returns the indexes `0..count`, sorted by `compare`.
fn sorted_indexes(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..count).collect();
    order.sort_by(|&one, &other| compare(one, other));
    order
}

/// Applies the permutation `order` cycle by cycle, marking each finished position with its own index.
fn permute(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut at = start;
        while order[at] != start {
            swap(at, order[at]);
            at = std::mem::replace(&mut order[at], at);
        }
        order[at] = at;
    }
}

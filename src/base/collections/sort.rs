//! A sort that is compiled once.

use std::cmp::Ordering;

/// Stable sorting, for code that is not on the path of a request.
///
/// The standard sorts compile to about 7 KB for each call site. This one sorts positions through a `dyn` comparison, so
/// all callers share its code. It allocates, and is slower by a small factor.
pub trait ColdSort<T> {
    /// As `sort`.
    fn cold_sort(&mut self)
    where
        T: Ord;

    /// As `sort_by_key`.
    fn cold_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K);
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort(&mut self)
    where
        T: Ord,
    {
        let order = order(self.len(), &|one, other| self[one].cmp(&self[other]));
        permute(order, &mut |one, other| self.swap(one, other));
    }

    fn cold_sort_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        let order = order(self.len(), &|one, other| key(&self[one]).cmp(&key(&self[other])));
        permute(order, &mut |one, other| self.swap(one, other));
    }
}

/// For each position, where the item stands that belongs there.
fn order(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut order: Vec<usize> = (0..count).collect();
    order.sort_by(|&one, &other| compare(one, other));
    order
}

/// Follows each cycle of `order`. A position that has its item points to itself.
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

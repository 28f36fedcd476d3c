//! Estimates how much memory a large collection still shares with a modified clone.

use super::large::LargeCollection;
use crate::tree::Item;

/// The estimate of unshared memory samples one item per this many bytes, up to `SAMPLED_ITEMS_MAX` items.
const BYTES_PER_SAMPLED_ITEM: u64 = 16 << 10;
const SAMPLED_ITEMS_MAX: u64 = 64;

impl LargeCollection {
    /// Estimates, by sampling, the memory of the leaves that the clone `later` no longer shares.
    pub(crate) fn unshared_bytes(&self, later: &Self) -> u64 {
        let (cost, len) = (self.memory_bytes(), self.len());
        let samples = (cost / BYTES_PER_SAMPLED_ITEM).clamp(1, SAMPLED_ITEMS_MAX);
        let count = usize::try_from(samples).expect("a small number");
        let ranks = (0..count).map(|sample| (2 * sample + 1) * len / (2 * count));
        let copied = ranks.filter(|&rank| rank < len).filter(|&rank| {
            let item = self.items.item_at(rank);
            let is_same = |other: Item<'_>| std::ptr::eq(other.name, item.name);
            if item.name.len() as u64 <= BYTES_PER_SAMPLED_ITEM {
                return !later.items.get(item.key()).is_some_and(is_same);
            }
            // Match by the name's hash (`order`) and address, because a normal lookup would compare the whole long name.
            let from = later.items.items(later.items.rank((item.order, &[]))..later.len());
            !from.take_while(|other| other.order == item.order).any(is_same)
        });
        cost / samples * copied.count() as u64
    }
}

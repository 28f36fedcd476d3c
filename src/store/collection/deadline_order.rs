//! Access to the fields of a large hash in deadline order.

use std::ops::Range;

use super::deadlines::{DEADLINE_MAX, TTL_BIT, UNINDEXED_DEADLINES_MAX, split_deadline};
use super::element::{Element, Kind};
use super::large::{LargeCollection, tree_key};
use crate::tree::{Item, ItemIter};

/// A hash field's value and expiry time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HashField<'a> {
    /// The hash field's value.
    pub value: &'a [u8],
    /// The expiry time in milliseconds on the slot's clock, or 0 if the field does not expire.
    pub deadline: u64,
}

/// An iterator over a range of a hash's unexpired fields, with their deadlines.
pub(super) enum UnexpiredFieldIter<'a> {
    /// No field has expired, so the tree is iterated directly.
    NoneExpired(ItemIter<'a>),
    /// Skips expired fields: yields the persistent fields first, then the rest in deadline order.
    SkippingExpired {
        collection: &'a LargeCollection,
        expired_field_count: usize,
        remaining_ranks: Range<usize>,
    },
}

impl LargeCollection {
    /// Returns a hash field, even if it has expired.
    pub(crate) fn hash_field_even_if_expired(&self, name: &[u8]) -> Option<HashField<'_>> {
        let order = tree_key(Kind::Hash, name).0;
        let item =
            self.items.get((order | TTL_BIT, name)).or_else(|| self.items.get((order, name)));
        let (Element { value, .. }, deadline) = split_deadline(item?);
        Some(HashField { value, deadline })
    }

    /// Returns whether this is a hash with at least one expiring field.
    #[inline]
    pub(crate) const fn has_deadlines(&self) -> bool {
        self.expiring_count() > 0
    }

    /// Returns the number of hash fields without an expiry. They sort before the expiring fields.
    pub(super) const fn non_expiring_count(&self) -> usize {
        self.len() - self.expiring_count()
    }

    pub(crate) fn count_expired(&self, now_ms: u64) -> usize {
        if now_ms >= DEADLINE_MAX {
            return self.expiring_count();
        }
        if self.secondary_index.len() == 0 {
            return self.scan_deadlines().filter(|row| row.0 <= now_ms).count();
        }
        self.secondary_index.rank(((now_ms + 1) << 16, &[]))
    }

    /// Returns the `rank`th earliest field deadline, if there is one.
    pub(crate) fn deadline_at(&self, rank: usize) -> Option<u64> {
        (rank < self.expiring_count()).then(|| match self.secondary_index.len() {
            0 => self.scan_for_nth_deadline(rank).0,
            _ => self.secondary_index.item_at(rank).order >> 16,
        })
    }

    /// Returns the latest field deadline at or before `now_ms`, and the earliest one after it.
    pub(crate) fn previous_and_next_expiry(&self, now_ms: u64) -> [Option<u64>; 2] {
        let due = self.count_expired(now_ms);
        [due.checked_sub(1).and_then(|rank| self.deadline_at(rank)), self.deadline_at(due)]
    }

    /// Returns when the last field expires, or `None` if any field is persistent.
    pub(crate) fn last_field_deadline(&self) -> Option<u64> {
        self.deadline_at(self.len().checked_sub(1)?)
    }

    /// Converts a field's rank in deadline order to its rank in `items`.
    pub(super) fn item_rank_of_nth_deadline(&self, rank: usize) -> usize {
        if self.secondary_index.len() == 0 {
            return self.scan_for_nth_deadline(rank).1;
        }
        let row = self.secondary_index.item_at(rank);
        let (&low, ordinal) = row.name.split_first_chunk().expect("it begins with a hash");
        let ordinal = ordinal.try_into().map_or(0, u32::from_be_bytes);
        let order = TTL_BIT | (row.order & 0xffff) << 32 | u64::from(u32::from_be_bytes(low));
        let first = self.items.rank((order, &[]));
        let candidates = (first..).zip(self.items.items(first..self.len()));
        let mut candidates =
            candidates.filter(|&(_, item)| split_deadline(item).1 == row.order >> 16);
        candidates.nth(ordinal as usize).expect("each row has its item").0
    }

    /// Iterates over the field deadlines, each with its field's position in the tree.
    fn scan_deadlines(&self) -> impl Iterator<Item = (u64, usize)> {
        let ranks = self.non_expiring_count()..self.len();
        self.items.items(ranks.clone()).map(|item| split_deadline(item).1).zip(ranks)
    }

    /// Scans for the `rank`th earliest field expiry, and returns it with the field's position. Ties are ordered as the
    /// deadline index would order them, so that replicas with and without one agree.
    fn scan_for_nth_deadline(&self, rank: usize) -> (u64, usize) {
        let mut rows = [(0, 0); UNINDEXED_DEADLINES_MAX];
        rows.iter_mut().zip(self.scan_deadlines()).for_each(|(target, row)| *target = row);
        *rows[..self.expiring_count()].select_nth_unstable(rank).1
    }
}

impl<'a> UnexpiredFieldIter<'a> {
    pub(super) fn new(collection: &'a LargeCollection, now_ms: u64, ranks: Range<usize>) -> Self {
        match collection.count_expired(now_ms) {
            0 => Self::NoneExpired(collection.items.items(ranks)),
            expired_field_count => {
                let end = ranks.end.min(collection.len() - expired_field_count);
                let remaining_ranks = ranks.start..end;
                Self::SkippingExpired { collection, expired_field_count, remaining_ranks }
            }
        }
    }

    fn unexpired_field_at(hash: &'a LargeCollection, due: usize, rank: usize) -> Item<'a> {
        let timed = rank.checked_sub(hash.non_expiring_count());
        hash.items.item_at(timed.map_or(rank, |rank| hash.item_rank_of_nth_deadline(due + rank)))
    }
}

impl<'a> Iterator for UnexpiredFieldIter<'a> {
    type Item = (Element<'a>, u64);

    fn next(&mut self) -> Option<Self::Item> {
        Some(split_deadline(match self {
            Self::NoneExpired(items) => items.next()?,
            Self::SkippingExpired { collection, expired_field_count, remaining_ranks } => {
                let rank = remaining_ranks.next()?;
                Self::unexpired_field_at(collection, *expired_field_count, rank)
            }
        }))
    }
}

impl DoubleEndedIterator for UnexpiredFieldIter<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        Some(split_deadline(match self {
            Self::NoneExpired(items) => items.next_back()?,
            Self::SkippingExpired { collection, expired_field_count, remaining_ranks } => {
                let rank = remaining_ranks.next_back()?;
                Self::unexpired_field_at(collection, *expired_field_count, rank)
            }
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::super::deadlines::append_deadline;
    use super::*;

    #[test]
    fn colliding_fields_sort_equally_with_and_without_an_index() {
        for others in [0, UNINDEXED_DEADLINES_MAX as u64] {
            let mut hash = LargeCollection::new(Kind::Hash);
            let (orders, value) =
                ((0..others).map(|it| TTL_BIT | (9 + it)), &append_deadline(b"", 99));
            orders.clone().for_each(|order| hash.put(Item { order, name: b"z", value }));
            for (name, deadline) in [(b"a", 7), (b"b", 9), (b"c", 7), (b"d", 7)] {
                hash.put(Item { order: TTL_BIT | 5, name, value: &append_deadline(b"", deadline) });
            }
            orders.for_each(|order| assert!(hash.remove((order, b"z"))));
            assert_eq!(hash.secondary_index.len() > 0, others > 0);
            let names = |hash: &LargeCollection| -> Vec<u8> {
                let name = |rank| hash.items.item_at(hash.item_rank_of_nth_deadline(rank)).name[0];
                (0..hash.len()).map(name).collect()
            };
            assert_eq!((names(&hash), hash.count_expired(7)), (b"acdb".to_vec(), 3));
            hash.remove((TTL_BIT | 5, b"a"));
            assert_eq!((names(&hash), hash.count_expired(7)), (b"cdb".to_vec(), 2));
        }
    }
}

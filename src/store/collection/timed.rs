//! A large hash in the order of its deadlines.

use std::ops::Range;

use super::deadlines::{DEADLINE_MAX, TIMED, UNINDEXED_MAX, split};
use super::element::{Element, Kind};
use super::large::{Large, key_of};
use crate::tree::{Item, Items};

/// A field's value and lifetime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Field<'a> {
    /// The value.
    pub value: &'a [u8],
    /// When it is gone, in the time of its slot; 0 if it stays.
    pub deadline: u64,
}

/// Some ranks of the fields that are not hidden, each with its deadline.
pub(super) enum Fields<'a> {
    /// None is hidden.
    All(Items<'a>),
    /// Those that stay come first, and then the others by deadline.
    Live { hash: &'a Large, due: usize, ranks: Range<usize> },
}

impl Large {
    /// A field of a hash, be it due.
    pub(crate) fn field(&self, name: &[u8]) -> Option<Field<'_>> {
        let order = key_of(Kind::Hash, name).0;
        let item = self.items.get((order | TIMED, name)).or_else(|| self.items.get((order, name)));
        let (Element { value, .. }, deadline) = split(item?);
        Some(Field { value, deadline })
    }

    /// Whether it is a hash in which some field has a deadline.
    #[inline]
    pub(crate) const fn has_deadlines(&self) -> bool {
        self.timed_len() > 0
    }

    /// How many fields of a hash have no deadline. Their items come first.
    pub(super) const fn lasting_len(&self) -> usize {
        self.len() - self.timed_len()
    }

    /// How many deadlines are not above `now_ms`.
    pub(crate) fn count_due(&self, now_ms: u64) -> usize {
        if now_ms >= DEADLINE_MAX {
            return self.timed_len();
        }
        if self.index.len() == 0 {
            return self.unindexed().filter(|row| row.0 <= now_ms).count();
        }
        self.index.rank(((now_ms + 1) << 16, &[]))
    }

    /// The deadline of this rank, earliest first.
    pub(crate) fn deadline_at(&self, rank: usize) -> Option<u64> {
        (rank < self.timed_len()).then(|| match self.index.len() {
            0 => self.unindexed_at(rank).0,
            _ => self.index.at(rank).order >> 16,
        })
    }

    /// The last deadline that is not above `now_ms`, and the first that is.
    pub(crate) fn deadlines_around(&self, now_ms: u64) -> [Option<u64>; 2] {
        let due = self.count_due(now_ms);
        [due.checked_sub(1).and_then(|rank| self.deadline_at(rank)), self.deadline_at(due)]
    }

    /// When the last field goes, unless one stays.
    pub(crate) fn last_deadline(&self) -> Option<u64> {
        self.deadline_at(self.len().checked_sub(1)?)
    }

    /// The rank among the items of the field whose deadline has this rank.
    pub(super) fn rank_by_deadline(&self, rank: usize) -> usize {
        if self.index.len() == 0 {
            return self.unindexed_at(rank).1;
        }
        let row = self.index.at(rank);
        let (&low, ordinal) = row.name.split_first_chunk().expect("it begins with a hash");
        let ordinal = ordinal.try_into().map_or(0, u32::from_be_bytes);
        let order = TIMED | (row.order & 0xffff) << 32 | u64::from(u32::from_be_bytes(low));
        let first = self.items.rank((order, &[]));
        let alike = (first..).zip(self.items.items(first..self.len()));
        let mut alike = alike.filter(|&(_, item)| split(item).1 == row.order >> 16);
        alike.nth(ordinal as usize).expect("each row has its item").0
    }

    /// Each deadline with the rank of its item.
    fn unindexed(&self) -> impl Iterator<Item = (u64, usize)> {
        let ranks = self.lasting_len()..self.len();
        self.items.items(ranks.clone()).map(|item| split(item).1).zip(ranks)
    }

    /// One of those, in the order that an index would have: replicas may differ in whether they have one.
    fn unindexed_at(&self, rank: usize) -> (u64, usize) {
        let mut rows = [(0, 0); UNINDEXED_MAX];
        rows.iter_mut().zip(self.unindexed()).for_each(|(place, row)| *place = row);
        *rows[..self.timed_len()].select_nth_unstable(rank).1
    }
}

impl<'a> Fields<'a> {
    pub(super) fn new(hash: &'a Large, now_ms: u64, ranks: Range<usize>) -> Self {
        match hash.count_due(now_ms) {
            0 => Self::All(hash.items.items(ranks)),
            due => Self::Live { hash, due, ranks: ranks.start..ranks.end.min(hash.len() - due) },
        }
    }

    fn live_at(hash: &'a Large, due: usize, rank: usize) -> Item<'a> {
        let timed = rank.checked_sub(hash.lasting_len());
        hash.items.at(timed.map_or(rank, |rank| hash.rank_by_deadline(due + rank)))
    }
}

impl<'a> Iterator for Fields<'a> {
    type Item = (Element<'a>, u64);

    fn next(&mut self) -> Option<Self::Item> {
        Some(split(match self {
            Self::All(items) => items.next()?,
            Self::Live { hash, due, ranks } => Self::live_at(hash, *due, ranks.next()?),
        }))
    }
}

impl DoubleEndedIterator for Fields<'_> {
    fn next_back(&mut self) -> Option<Self::Item> {
        Some(split(match self {
            Self::All(items) => items.next_back()?,
            Self::Live { hash, due, ranks } => Self::live_at(hash, *due, ranks.next_back()?),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::super::deadlines::join;
    use super::*;

    #[test]
    fn fields_of_one_hash_and_deadline_have_the_same_order_with_and_without_an_index() {
        for others in [0, UNINDEXED_MAX as u64] {
            let mut hash = Large::new(Kind::Hash);
            let (orders, value) = ((0..others).map(|it| TIMED | (9 + it)), &join(b"", 99));
            orders.clone().for_each(|order| hash.put(Item { order, name: b"z", value }));
            for (name, deadline) in [(b"a", 7), (b"b", 9), (b"c", 7), (b"d", 7)] {
                hash.put(Item { order: TIMED | 5, name, value: &join(b"", deadline) });
            }
            orders.for_each(|order| assert!(hash.remove((order, b"z"))));
            assert_eq!(hash.index.len() > 0, others > 0);
            let names = |hash: &Large| -> Vec<u8> {
                let name = |rank| hash.items.at(hash.rank_by_deadline(rank)).name[0];
                (0..hash.len()).map(name).collect()
            };
            assert_eq!((names(&hash), hash.count_due(7)), (b"acdb".to_vec(), 3));
            hash.remove((TIMED | 5, b"a"));
            assert_eq!((names(&hash), hash.count_due(7)), (b"cdb".to_vec(), 2));
        }
    }
}

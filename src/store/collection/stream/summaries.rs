//! Finds the old rows of a table without walking the young ones.
//!
//! A table's *summary* is a table with one row for each block but the open one: the block's key, and the age of its
//! oldest row. It has a summary too, and so on while there is more than an open block.
//!
//! ```text
//! second summary   [ 3 ··· ]
//! summary          [ 7 3 9 ]           [ 4 ··· ]            the open blocks are always looked at,
//! table            [7 8] [5 3] [9 9]   [4 6]      [2 8 ···]  so appending to them changes no summary
//! ```

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use super::records::Section;
use super::rows::{Age, Ages, OPEN, Table};
use crate::collection::value::Collection;

/// A block's key, with zeros before it if it has fewer columns, and an age.
pub(super) type Summary = Table<3, 5>;

type Rows<'a, const N: usize> = Box<dyn Iterator<Item = [u64; N]> + 'a>;

impl Summary {
    /// A table whose rows end with their age.
    pub(super) fn aged(section: Section) -> Self {
        let ages = section.above().map(|section| Ages { section, of_row: |row| [row[3], row[4]] });
        Self { section, ages }
    }
}

impl<const K: usize, const N: usize> Table<K, N> {
    /// The rows from `key` on whose date is not above `time_ms`.
    pub(super) fn older<'a>(
        self,
        stream: &'a Collection<'a>,
        key: [u64; K],
        time_ms: u64,
    ) -> Rows<'a, N> {
        let closed = self.summary(stream).map(|it| it.older(stream, padded(key), time_ms));
        let (bounds, mut last) = (closed.into_iter().flatten().map(bound_in), None);
        // A restore can load a summary that repeats a block, on every level.
        let bounds = bounds.chain([[OPEN; K]]).filter(move |&bound| {
            let is_next = last < Some(bound);
            last = last.max(Some(bound));
            is_next
        });
        let rows = bounds.flat_map(move |bound| self.block(stream, bound));
        Box::new(rows.filter(move |row| row[..K] >= key[..] && self.age(row)[0] <= time_ms))
    }

    /// The rows from `key` on, oldest first.
    pub(super) fn oldest<'a>(self, stream: &'a Collection<'a>, key: [u64; K]) -> Rows<'a, N> {
        let closed = self.summary(stream).map(|it| it.oldest(stream, padded(key)));
        let mut closed = closed.into_iter().flatten().peekable();
        let (mut heap, mut seen) = (BinaryHeap::new(), BTreeSet::new());
        let mut next = Some([OPEN; K]);
        Box::new(std::iter::from_fn(move || {
            loop {
                if let Some(bound) = next.take().filter(|&bound| seen.insert(bound)) {
                    let rows = self.block(stream, bound).filter(|row| row[..K] >= key[..]);
                    heap.extend(rows.map(|row| Reverse((self.age(&row), row))));
                }
                let oldest = heap.peek().map(|Reverse((age, _))| *age);
                match closed.next_if(|row| oldest.is_none_or(|age| [row[3], row[4]] < age)) {
                    Some(row) => next = Some(bound_in(row)),
                    None => return heap.pop().map(|Reverse((_, row))| row),
                }
            }
        }))
    }

    /// Tells the summary what a block holds now.
    pub(super) fn summarise(
        self,
        stream: &mut Collection<'_>,
        bound: [u64; K],
        rows: impl Iterator<Item = [u64; N]>,
    ) {
        let Some(ages) = self.ages.filter(|_| bound != [OPEN; K]) else { return };
        let (key @ [first, second, third], mut cursor) =
            (padded(bound), Summary::aged(ages.section).cursor());
        let oldest = rows.map(|row| <(u64, u64)>::from((ages.of_row)(&row))).min();
        let row = oldest.map(|(time_ms, serial)| [first, second, third, time_ms, serial]);
        if cursor.seek(stream, key) != row {
            cursor.set(stream, row);
        }
        cursor.close(stream);
    }

    pub(super) fn age(&self, row: &[u64; N]) -> Age {
        self.ages.map_or([0; 2], |it| (it.of_row)(row))
    }

    /// `None` if it has no rows.
    fn summary(self, stream: &Collection<'_>) -> Option<Summary> {
        let section = self.ages?.section;
        section.records_from(stream, &[]).next().map(|_| Summary::aged(section))
    }
}

fn padded<const K: usize>(key: [u64; K]) -> [u64; 3] {
    std::array::from_fn(|at| (at + K).checked_sub(3).map_or(0, |at| key[at]))
}

fn bound_in<const K: usize>(row: [u64; 5]) -> [u64; K] {
    std::array::from_fn(|at| row[at + 3 - K])
}

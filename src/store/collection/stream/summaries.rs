//! Finds a table's oldest pending entries without scanning the recently delivered ones.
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

use super::records::MetadataSection;
use super::rows::{AgeSummary, DeliveryStamp, MAX_KEY, RowTable};
use crate::collection::value::Collection;

/// An index for finding long-idle pending entries without a full scan. It has one row per block of the indexed table:
/// the block's key (left-padded with zeros) and the oldest delivery in that block.
pub(super) type AgeSummaryTable = RowTable<3, 5>;

type RowIter<'a, const N: usize> = Box<dyn Iterator<Item = [u64; N]> + 'a>;

impl AgeSummaryTable {
    /// Creates one level of the multi-level index that finds the longest-idle pending entries. Each row ends with the
    /// time and serial number of a block's oldest delivery. The level above summarizes this one in the same way.
    pub(super) fn in_section(section: MetadataSection) -> Self {
        let summarize = |section| AgeSummary { section, stamp_of_row: |row| [row[3], row[4]] };
        Self { section, age_summary: section.summary_section().map(summarize) }
    }
}

impl<const K: usize, const N: usize> RowTable<K, N> {
    /// Returns the rows of pending stream entries, from `key` on, that were last delivered at or before `time_ms`.
    pub(super) fn pending_rows_idle_since<'a>(
        self,
        stream: &'a Collection<'a>,
        key: [u64; K],
        time_ms: u64,
    ) -> RowIter<'a, N> {
        let index = self.age_summary_table(stream);
        let closed = index.map(|it| it.pending_rows_idle_since(stream, zero_pad_key(key), time_ms));
        let (bounds, mut last) = (closed.into_iter().flatten().map(block_upper_bound), None);
        // Visit each block only once. An index restored from malformed data may list duplicates, at each of its levels.
        let bounds = bounds.chain([[MAX_KEY; K]]).filter(move |&bound| {
            let is_next = last < Some(bound);
            last = last.max(Some(bound));
            is_next
        });
        let rows = bounds.flat_map(move |bound| self.rows_in_block(stream, bound));
        let rows = rows.filter(move |row| row[..K] >= key[..]);
        Box::new(rows.filter(move |row| self.stamp_of_row(row)[0] <= time_ms))
    }

    /// Returns the rows from `key` on, ordered by delivery time, oldest first.
    pub(super) fn rows_by_age<'a>(
        self,
        stream: &'a Collection<'a>,
        key: [u64; K],
    ) -> RowIter<'a, N> {
        let index = self.age_summary_table(stream);
        let closed = index.map(|it| it.rows_by_age(stream, zero_pad_key(key)));
        let mut closed = closed.into_iter().flatten().peekable();
        let (mut heap, mut seen) = (BinaryHeap::new(), BTreeSet::new());
        let mut next = Some([MAX_KEY; K]);
        Box::new(std::iter::from_fn(move || {
            loop {
                if let Some(bound) = next.take().filter(|&bound| seen.insert(bound)) {
                    let rows = self.rows_in_block(stream, bound).filter(|row| row[..K] >= key[..]);
                    heap.extend(rows.map(|row| Reverse((self.stamp_of_row(&row), row))));
                }
                let oldest = heap.peek().map(|Reverse((age, _))| *age);
                match closed.next_if(|row| oldest.is_none_or(|age| [row[3], row[4]] < age)) {
                    Some(row) => next = Some(block_upper_bound(row)),
                    None => return heap.pop().map(|Reverse((_, row))| row),
                }
            }
        }))
    }

    /// Updates the index of idle pending entries with the oldest delivery time among one block's `rows`.
    pub(super) fn update_summary(
        self,
        stream: &mut Collection<'_>,
        bound: [u64; K],
        rows: impl Iterator<Item = [u64; N]>,
    ) {
        let Some(ages) = self.age_summary.filter(|_| bound != [MAX_KEY; K]) else {
            return;
        };
        let key @ [first, second, third] = zero_pad_key(bound);
        let mut cursor = AgeSummaryTable::in_section(ages.section).cursor();
        let oldest = rows.map(|row| <(u64, u64)>::from((ages.stamp_of_row)(&row))).min();
        let row = oldest.map(|(time_ms, serial)| [first, second, third, time_ms, serial]);
        if cursor.seek(stream, key) != row {
            cursor.set_or_remove_row(stream, row);
        }
        cursor.write_back_block(stream);
    }

    pub(super) fn stamp_of_row(&self, row: &[u64; N]) -> DeliveryStamp {
        self.age_summary.map_or([0; 2], |it| (it.stamp_of_row)(row))
    }

    /// Returns the index that holds the oldest delivery of each of this table's blocks; `None` if absent or empty.
    fn age_summary_table(self, stream: &Collection<'_>) -> Option<AgeSummaryTable> {
        let section = self.age_summary?.section;
        section.records_from(stream, &[]).next().map(|_| AgeSummaryTable::in_section(section))
    }
}

fn zero_pad_key<const K: usize>(key: [u64; K]) -> [u64; 3] {
    std::array::from_fn(|at| (at + K).checked_sub(3).map_or(0, |at| key[at]))
}

fn block_upper_bound<const K: usize>(row: [u64; 5]) -> [u64; K] {
    std::array::from_fn(|at| row[at + 3 - K])
}

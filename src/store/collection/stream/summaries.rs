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

use super::records::RecordSection;
use super::rows::{DeliveryAge, MAX_KEY, OldestRowIndex, RowTable};
use crate::collection::value::Collection;

/// An index for finding idle pending entries. For each block of another table, it has the block's key (left-padded with
/// zeros) and its oldest delivery.
pub(super) type SummaryTable = RowTable<3, 5>;

type RowIter<'a, const N: usize> = Box<dyn Iterator<Item = [u64; N]> + 'a>;

impl SummaryTable {
    /// Creates one level of the index of oldest deliveries. The last two columns hold a delivery's time and serial
    /// number, and the next level indexes this table in turn.
    pub(super) fn with_age_columns(section: RecordSection) -> Self {
        let summarize = |section| OldestRowIndex { section, row_age: |row| [row[3], row[4]] };
        Self { section, age_summary: section.summary_section().map(summarize) }
    }
}

impl<const K: usize, const N: usize> RowTable<K, N> {
    /// Returns the rows of pending stream entries, from `key` on, that were last delivered at or before `time_ms`.
    pub(super) fn rows_idle_since<'a>(
        self,
        stream: &'a Collection<'a>,
        key: [u64; K],
        time_ms: u64,
    ) -> RowIter<'a, N> {
        let closed = self
            .summary_table(stream)
            .map(|it| it.rows_idle_since(stream, to_summary_key(key), time_ms));
        let (bounds, mut last) = (closed.into_iter().flatten().map(block_upper_bound), None);
        // Skip repeated blocks, which the index may list at every level if it was restored from malformed data.
        let bounds = bounds.chain([[MAX_KEY; K]]).filter(move |&bound| {
            let is_next = last < Some(bound);
            last = last.max(Some(bound));
            is_next
        });
        let rows = bounds.flat_map(move |bound| self.block_rows(stream, bound));
        Box::new(rows.filter(move |row| row[..K] >= key[..] && self.row_age(row)[0] <= time_ms))
    }

    /// Returns the rows from `key` on, ordered by delivery time, oldest first.
    pub(super) fn rows_by_age<'a>(
        self,
        stream: &'a Collection<'a>,
        key: [u64; K],
    ) -> RowIter<'a, N> {
        let closed =
            self.summary_table(stream).map(|it| it.rows_by_age(stream, to_summary_key(key)));
        let mut closed = closed.into_iter().flatten().peekable();
        let (mut heap, mut seen) = (BinaryHeap::new(), BTreeSet::new());
        let mut next = Some([MAX_KEY; K]);
        Box::new(std::iter::from_fn(move || {
            loop {
                if let Some(bound) = next.take().filter(|&bound| seen.insert(bound)) {
                    let rows = self.block_rows(stream, bound).filter(|row| row[..K] >= key[..]);
                    heap.extend(rows.map(|row| Reverse((self.row_age(&row), row))));
                }
                let oldest = heap.peek().map(|Reverse((age, _))| *age);
                match closed.next_if(|row| oldest.is_none_or(|age| [row[3], row[4]] < age)) {
                    Some(row) => next = Some(block_upper_bound(row)),
                    None => return heap.pop().map(|Reverse((_, row))| row),
                }
            }
        }))
    }

    /// Recomputes a block's oldest delivery from its `rows`, and stores it in the index that finds idle entries.
    pub(super) fn update_summary(
        self,
        stream: &mut Collection<'_>,
        bound: [u64; K],
        rows: impl Iterator<Item = [u64; N]>,
    ) {
        let Some(ages) = self.age_summary.filter(|_| bound != [MAX_KEY; K]) else { return };
        let (key @ [first, second, third], mut cursor) =
            (to_summary_key(bound), SummaryTable::with_age_columns(ages.section).cursor());
        let oldest = rows.map(|row| <(u64, u64)>::from((ages.row_age)(&row))).min();
        let row = oldest.map(|(time_ms, serial)| [first, second, third, time_ms, serial]);
        if cursor.seek(stream, key) != row {
            cursor.set(stream, row);
        }
        cursor.close(stream);
    }

    pub(super) fn row_age(&self, row: &[u64; N]) -> DeliveryAge {
        self.age_summary.map_or([0; 2], |it| (it.row_age)(row))
    }

    /// Returns this table's summary, or `None` if the summary is absent or empty.
    fn summary_table(self, stream: &Collection<'_>) -> Option<SummaryTable> {
        let section = self.age_summary?.section;
        section.records_from(stream, &[]).next().map(|_| SummaryTable::with_age_columns(section))
    }
}

fn to_summary_key<const K: usize>(key: [u64; K]) -> [u64; 3] {
    std::array::from_fn(|at| (at + K).checked_sub(3).map_or(0, |at| key[at]))
}

fn block_upper_bound<const K: usize>(row: [u64; 5]) -> [u64; K] {
    std::array::from_fn(|at| row[at + 3 - K])
}

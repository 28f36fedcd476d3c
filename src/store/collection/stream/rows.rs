//! A sorted table of numbers, packed into the records of one section.
//!
//! An element of the tree takes some sixty bytes, and a pending entry appears in two or three tables. So a record is a
//! *block* of about thirty rows, each stored as its small differences from the block's *base*:
//!
//! ```text
//! key:    the highest key that the block may hold; all ones for the open block
//! value:  base  (bytes of the row, row − base)*
//! ```
//!
//! No row depends on its neighbours, so a change is one splice. A block is split when it is full, and removed with its
//! last row.

use std::cmp::Ordering;
use std::ops::Range;

use sunstar_meter as meter;

use super::records::{MetadataSection, push_varint, take_varint};
use crate::collection::value::Collection;

/// A block of rows is split once it exceeds this many bytes times the number of columns. That always leaves room for
/// one row and the base values that rows are delta-encoded against.
const BLOCK_SPLIT_BYTES_PER_COLUMN: usize = 48;

/// The CPU cost, in instructions, that a command is charged for decoding or encoding one table row.
const ROW_CPU_COST: u64 = 4;

/// The upper bound in each key column of a table's last block. No key exceeds it, so appended rows go there.
pub(super) const MAX_KEY: u64 = u64::MAX;

/// A sorted table of stream metadata. Each row has `N` numbers, of which the first `K` form a unique key.
#[derive(Clone, Copy)]
pub(super) struct RowTable<const K: usize, const N: usize> {
    pub(super) section: MetadataSection,
    /// An optional index of each block's oldest delivery, used to find idle pending entries without a full scan.
    pub(super) age_summary: Option<AgeSummary<N>>,
}

/// The time and serial number of a delivery. Lower values are older.
pub(super) type DeliveryStamp = [u64; 2];

/// An index of the oldest delivery time in each block of rows: where it is stored, and how to read a row's time.
#[derive(Clone, Copy)]
pub(super) struct AgeSummary<const N: usize> {
    pub(super) section: MetadataSection,
    pub(super) stamp_of_row: fn(&[u64; N]) -> DeliveryStamp,
}

/// A cursor for updating rows. While the keys ascend, each block is read and written only once.
pub(super) struct RowCursor<const K: usize, const N: usize> {
    table: RowTable<K, N>,
    block: Option<RowBlock<K, N>>,
}

/// A working copy of a block of rows, with the cursor's position in it.
struct RowBlock<const K: usize, const N: usize> {
    upper_key_bound: [u64; K],
    delta_base_row: [u64; N],
    /// The block's encoded base row, followed by its rows as deltas from the base. Empty if there are no rows.
    bytes: Vec<u8>,
    /// The offset of the first row in `bytes`.
    first_row_offset: usize,
    /// The key last sought, at most `upper_key_bound`, and where its row is in `bytes`. The range is empty if it has no row.
    cursor_key: [u64; K],
    cursor_byte_range: Range<usize>,
    is_changed: bool,
    /// Whether the earliest delivery time among this block's pending entries may have changed, and must be reindexed.
    is_summary_stale: bool,
}

impl<const K: usize, const N: usize> RowTable<K, N> {
    pub(super) const fn without_age_summary(section: MetadataSection) -> Self {
        Self { section, age_summary: None }
    }

    pub(super) fn rows_from<'a>(
        self,
        stream: &'a Collection<'a>,
        key: [u64; K],
    ) -> impl Iterator<Item = [u64; N]> + use<'a, K, N> {
        let blocks = self.section.records_from(stream, key.map(u64::to_be_bytes).as_flattened());
        let rows = blocks.flat_map(|block| decode_block_rows::<N>(block.value));
        rows.filter(move |row| row[..K] >= key[..])
    }

    pub(super) fn last_matching(
        self,
        stream: &Collection<'_>,
        is_wanted: impl Fn(&[u64; N]) -> bool,
    ) -> Option<[u64; N]> {
        let mut blocks = stream.range(self.section.rank_range(stream)).rev();
        blocks.find_map(|block| decode_block_rows(block.value).filter(&is_wanted).last())
    }

    /// Returns the rows of the block stored under the key `bound`.
    pub(super) fn rows_in_block<'a>(
        self,
        stream: &'a Collection<'a>,
        bound: [u64; K],
    ) -> impl Iterator<Item = [u64; N]> + use<'a, K, N> {
        let key = bound.map(u64::to_be_bytes);
        decode_block_rows(self.section.get(stream, key.as_flattened()).unwrap_or_default())
    }

    pub(super) const fn cursor(self) -> RowCursor<K, N> {
        RowCursor { table: self, block: None }
    }

    fn load_block(self, stream: &Collection<'_>, key: [u64; K]) -> RowBlock<K, N> {
        let found =
            self.section.records_from(stream, key.map(u64::to_be_bytes).as_flattened()).next();
        let (name, value) = found.map_or_default(|it| (it.name, it.value));
        let word =
            |at: usize| name.as_chunks().0.get(at).map_or(MAX_KEY, |it| u64::from_be_bytes(*it));
        let (upper_key_bound, mut rows) = (std::array::from_fn(word), value);
        let delta_base_row = std::array::from_fn(|_| take_varint(&mut rows));
        let (first_row_offset, mut bytes) =
            (value.len() - rows.len(), Vec::with_capacity(2 * N * BLOCK_SPLIT_BYTES_PER_COLUMN));
        bytes.extend_from_slice(value);
        RowBlock {
            upper_key_bound,
            delta_base_row,
            bytes,
            first_row_offset,
            cursor_key: key,
            cursor_byte_range: first_row_offset..first_row_offset,
            is_changed: false,
            is_summary_stale: false,
        }
    }

    fn store_block(self, stream: &mut Collection<'_>, bound: [u64; K], bytes: &[u8]) {
        let key = bound.map(u64::to_be_bytes);
        if bytes.is_empty() {
            self.section.remove(stream, key.as_flattened());
        } else {
            self.section.put(stream, key.as_flattened(), bytes);
        }
    }

    /// Splits a full block. An appended row starts a new block, so that queue workloads produce full blocks.
    fn split_block(self, stream: &mut Collection<'_>, block: &RowBlock<K, N>) {
        let rows: Vec<[u64; N]> = decode_block_rows(&block.bytes).collect();
        let is_at_end = block.cursor_byte_range.end == block.bytes.len();
        let (left, right) =
            rows.split_at(if is_at_end { rows.len().saturating_sub(1) } else { rows.len() / 2 });
        if let Some(last) = left.last() {
            let bound = std::array::from_fn(|at| last[at]);
            self.store_block(stream, bound, &encode_block(left));
            self.update_summary(stream, bound, left.iter().copied());
        }
        self.store_block(stream, block.upper_key_bound, &encode_block(right));
        self.update_summary(stream, block.upper_key_bound, right.iter().copied());
    }
}

impl<const K: usize, const N: usize> RowCursor<K, N> {
    /// Moves the cursor to `key`, and returns its row if it exists.
    pub(super) fn seek(&mut self, stream: &mut Collection<'_>, key: [u64; K]) -> Option<[u64; N]> {
        if self.block.as_ref().is_some_and(|it| key < it.cursor_key || key > it.upper_key_bound) {
            self.write_back_block(stream);
        }
        self.block.get_or_insert_with(|| self.table.load_block(stream, key)).seek(key)
    }

    /// Sets or removes the row at the key of the preceding `seek`.
    pub(super) fn set_or_remove_row(&mut self, stream: &mut Collection<'_>, row: Option<[u64; N]>) {
        let (table, block) = (self.table, self.block.as_mut().expect("a key was sought"));
        let is_indexed = table.age_summary.is_some();
        if is_indexed && !block.is_summary_stale && block.upper_key_bound != [MAX_KEY; K] {
            // The block's oldest delivery time must be recomputed unless this inserts a row that is not the oldest. New
            // rows are usually the newest, so comparing with one existing row is usually enough to show that.
            let first = take_row(&mut &block.bytes[block.first_row_offset..])
                .filter(|_| block.cursor_byte_range.is_empty());
            let ages = first.map(|it| decode_row(it, &block.delta_base_row)).zip(row);
            block.is_summary_stale = ages
                .is_none_or(|(first, new)| table.stamp_of_row(&new) < table.stamp_of_row(&first));
        }
        block.set_or_remove_row(row);
        let is_full = row.is_some() && block.bytes.len() > N * BLOCK_SPLIT_BYTES_PER_COLUMN;
        if is_full && let Some(full) = self.block.take() {
            self.table.split_block(stream, &full);
        }
    }

    /// Writes the current block back. Changes may be missing from the stream until this is called.
    pub(super) fn write_back_block(&mut self, stream: &mut Collection<'_>) {
        if let Some(block) = self.block.take().filter(|it| it.is_changed) {
            self.table.store_block(stream, block.upper_key_bound, &block.bytes);
            if block.is_summary_stale {
                let rows = decode_block_rows(&block.bytes);
                self.table.update_summary(stream, block.upper_key_bound, rows);
            }
        }
    }
}

impl<const K: usize, const N: usize> RowBlock<K, N> {
    fn seek(&mut self, key: [u64; K]) -> Option<[u64; N]> {
        let (mut at, end) = (self.cursor_byte_range.start, self.bytes.len());
        let mut rest = &self.bytes[at..];
        let found = loop {
            let Some(row) = take_row(&mut rest) else { break None };
            match compare_key(row, &self.delta_base_row, &key) {
                Ordering::Less => at = end - rest.len(),
                Ordering::Equal => break Some(row),
                Ordering::Greater => break None,
            }
        };
        meter::charge(ROW_CPU_COST + (at - self.cursor_byte_range.start) as u64 / 4);
        (self.cursor_key, self.cursor_byte_range) =
            (key, at..at + found.map_or(0, |row| 1 + row.len()));
        found.map(|row| decode_row(row, &self.delta_base_row))
    }

    fn set_or_remove_row(&mut self, row: Option<[u64; N]>) {
        meter::charge(ROW_CPU_COST);
        self.is_changed = true;
        let at = self.cursor_byte_range.start;
        self.bytes.drain(self.cursor_byte_range.clone());
        let end = self.bytes.len();
        match row {
            None if end == self.first_row_offset => {
                self.bytes.clear();
                (self.first_row_offset, self.cursor_byte_range) = (0, 0..0);
            }
            None => self.cursor_byte_range = at..at,
            Some(row) if end == self.first_row_offset => {
                self.bytes.clear();
                push_base_row(&mut self.bytes, &row);
                (self.delta_base_row, self.first_row_offset) = (row, self.bytes.len());
                push_row(&mut self.bytes, &row, &row);
                self.cursor_byte_range = self.first_row_offset..self.bytes.len();
            }
            Some(row) => {
                push_row(&mut self.bytes, &row, &self.delta_base_row);
                self.cursor_byte_range = at..at + self.bytes.len() - end;
                self.bytes[at..].rotate_right(self.cursor_byte_range.len());
            }
        }
    }
}

fn decode_block_rows<const N: usize>(mut block: &[u8]) -> impl Iterator<Item = [u64; N]> {
    let base: [u64; N] = std::array::from_fn(|_| take_varint(&mut block));
    std::iter::from_fn(move || {
        meter::charge(ROW_CPU_COST);
        Some(decode_row(take_row(&mut block)?, &base))
    })
}

fn encode_block<const N: usize>(rows: &[[u64; N]]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(N * BLOCK_SPLIT_BYTES_PER_COLUMN);
    if let Some(base) = rows.first() {
        push_base_row(&mut bytes, base);
    }
    for row in rows {
        push_row(&mut bytes, row, &rows[0]);
    }
    bytes
}

fn push_base_row(out: &mut Vec<u8>, base: &[u64]) {
    for &number in base {
        push_varint(out, number);
    }
}

/// Appends a row as its zigzag-encoded differences from `base`.
fn push_row(out: &mut Vec<u8>, row: &[u64], base: &[u64]) {
    let start = out.len();
    out.push(0);
    for (number, base) in row.iter().zip(base) {
        let difference = number.wrapping_sub(*base).cast_signed();
        push_varint(out, (difference << 1 ^ difference >> 63).cast_unsigned());
    }
    out[start] = u8::try_from(out.len() - start - 1).expect("a few numbers of ten bytes at most");
}

#[inline]
fn take_row<'a>(rows: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = *rows.split_off_first()?;
    rows.split_off(..usize::from(length))
}

/// Compares a row's key with `key`, and decodes only the columns that it takes to decide.
#[inline]
fn compare_key<const K: usize>(mut row: &[u8], base: &[u64], key: &[u64; K]) -> Ordering {
    for (&base, wanted) in base.iter().zip(key) {
        let number = take_delta_column(&mut row, base);
        if number != *wanted {
            return number.cmp(wanted);
        }
    }
    Ordering::Equal
}

#[inline]
fn decode_row<const N: usize>(mut row: &[u8], base: &[u64; N]) -> [u64; N] {
    let mut numbers = *base;
    for number in &mut numbers {
        *number = take_delta_column(&mut row, *number);
    }
    numbers
}

#[inline(always)]
#[expect(clippy::inline_always, reason = "a call would keep the row's position in memory")]
fn take_delta_column(row: &mut &[u8], base: u64) -> u64 {
    let zigzag = take_varint(row);
    base.wrapping_add(zigzag >> 1 ^ (zigzag & 1).wrapping_neg())
}

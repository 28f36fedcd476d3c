//! A sorted table of numbers, packed into the records of one section.
//!
//! An element of the tree takes some sixty bytes, and a pending entry stands in two or three tables. So a record is a
//! *block* of about thirty rows, each stored as its small differences from the block's *base*:
//!
//! ```text
//! key:    the highest key that the block may hold; all ones for the open block
//! value:  base  (bytes of the row, row − base)*
//! ```
//!
//! No row depends on its neighbours, so a change is one splice. A block is split when it is full, and goes with its last row.

use std::cmp::Ordering;
use std::ops::Range;

use sunstar_meter as meter;

use super::records::{Section, push_number, take_number};
use crate::collection::value::Collection;

/// A block is split beyond so many bytes for each column. That is more than a base and one row can take.
const COLUMN_BYTES: usize = 48;

/// Instructions to decode or encode a row.
const ROW_WORK: u64 = 4;

/// Each number in the key of the *open* block, which takes all rows behind the others.
pub(super) const OPEN: u64 = u64::MAX;

/// Rows of `N` numbers, of which the first `K` are a unique key.
#[derive(Clone, Copy)]
pub(super) struct Table<const K: usize, const N: usize> {
    pub(super) section: Section,
    /// `None` if it has no summary.
    pub(super) ages: Option<Ages<N>>,
}

/// The date and the serial number of a delivery. The lowest is the oldest.
pub(super) type Age = [u64; 2];

/// Where a table's summary is, and how old a row is.
#[derive(Clone, Copy)]
pub(super) struct Ages<const N: usize> {
    pub(super) section: Section,
    pub(super) of_row: fn(&[u64; N]) -> Age,
}

/// Changes rows. While their keys ascend, each block is read and written once.
pub(super) struct Cursor<const K: usize, const N: usize> {
    table: Table<K, N>,
    block: Option<Block<K, N>>,
}

/// A copy of a block, and a place in it.
struct Block<const K: usize, const N: usize> {
    bound: [u64; K],
    base: [u64; N],
    /// Empty while it has no rows.
    bytes: Vec<u8>,
    /// Where the first row begins.
    start: usize,
    /// The key that was sought last, and the bytes of its row: none if there is no such row. `sought <= bound`.
    sought: [u64; K],
    place: Range<usize>,
    is_changed: bool,
    /// Whether its oldest row may be another than the summary has.
    has_aged: bool,
}

impl<const K: usize, const N: usize> Table<K, N> {
    /// One without a summary.
    pub(super) const fn plain(section: Section) -> Self {
        Self { section, ages: None }
    }

    /// The rows from this key on.
    pub(super) fn rows_from<'a>(
        self,
        stream: &'a Collection<'a>,
        key: [u64; K],
    ) -> impl Iterator<Item = [u64; N]> + use<'a, K, N> {
        let blocks = self.section.records_from(stream, key.map(u64::to_be_bytes).as_flattened());
        blocks.flat_map(|block| rows_in::<N>(block.value)).filter(move |row| row[..K] >= key[..])
    }

    /// The last row that is wanted.
    pub(super) fn last(
        self,
        stream: &Collection<'_>,
        is_wanted: impl Fn(&[u64; N]) -> bool,
    ) -> Option<[u64; N]> {
        let mut blocks = stream.range(self.section.ranks(stream)).rev();
        blocks.find_map(|block| rows_in(block.value).filter(&is_wanted).last())
    }

    /// The rows of the block that has this key.
    pub(super) fn block<'a>(
        self,
        stream: &'a Collection<'a>,
        bound: [u64; K],
    ) -> impl Iterator<Item = [u64; N]> + use<'a, K, N> {
        let key = bound.map(u64::to_be_bytes);
        rows_in(self.section.get(stream, key.as_flattened()).unwrap_or_default())
    }

    pub(super) const fn cursor(self) -> Cursor<K, N> {
        Cursor { table: self, block: None }
    }

    fn open(self, stream: &Collection<'_>, key: [u64; K]) -> Block<K, N> {
        let found =
            self.section.records_from(stream, key.map(u64::to_be_bytes).as_flattened()).next();
        let (name, value) = found.map(|it| (it.name, it.value)).unwrap_or_default();
        let word =
            |at: usize| name.as_chunks().0.get(at).map_or(OPEN, |it| u64::from_be_bytes(*it));
        let (bound, mut rows) = (std::array::from_fn(word), value);
        let base = std::array::from_fn(|_| take_number(&mut rows));
        let (start, mut bytes) =
            (value.len() - rows.len(), Vec::with_capacity(2 * N * COLUMN_BYTES));
        bytes.extend_from_slice(value);
        let (place, is_changed, has_aged) = (start..start, false, false);
        Block { bound, base, bytes, start, sought: key, place, is_changed, has_aged }
    }

    fn store(self, stream: &mut Collection<'_>, bound: [u64; K], bytes: &[u8]) {
        let key = bound.map(u64::to_be_bytes);
        if bytes.is_empty() {
            self.section.remove(stream, key.as_flattened());
        } else {
            self.section.put(stream, key.as_flattened(), bytes);
        }
    }

    /// A row that was added at the end begins a new block, so that a queue leaves full blocks behind.
    fn split(self, stream: &mut Collection<'_>, block: &Block<K, N>) {
        let rows: Vec<[u64; N]> = rows_in(&block.bytes).collect();
        let is_at_end = block.place.end == block.bytes.len();
        let (left, right) =
            rows.split_at(if is_at_end { rows.len().saturating_sub(1) } else { rows.len() / 2 });
        if let Some(last) = left.last() {
            let bound = std::array::from_fn(|at| last[at]);
            self.store(stream, bound, &block_of(left));
            self.summarise(stream, bound, left.iter().copied());
        }
        self.store(stream, block.bound, &block_of(right));
        self.summarise(stream, block.bound, right.iter().copied());
    }
}

impl<const K: usize, const N: usize> Cursor<K, N> {
    /// Goes to a key, and returns its row.
    pub(super) fn seek(&mut self, stream: &mut Collection<'_>, key: [u64; K]) -> Option<[u64; N]> {
        if self.block.as_ref().is_some_and(|it| key < it.sought || key > it.bound) {
            self.close(stream);
        }
        self.block.get_or_insert_with(|| self.table.open(stream, key)).seek(key)
    }

    /// Sets or removes the row of the key that was just sought.
    pub(super) fn set(&mut self, stream: &mut Collection<'_>, row: Option<[u64; N]>) {
        let (table, block) = (self.table, self.block.as_mut().expect("a key was sought"));
        if table.ages.is_some() && !block.has_aged && block.bound != [OPEN; K] {
            // Most rows that are added are younger than any, so one comparison spares the summary.
            let first =
                take_row(&mut &block.bytes[block.start..]).filter(|_| block.place.is_empty());
            let ages = first.map(|it| decoded(it, &block.base)).zip(row);
            block.has_aged = ages.is_none_or(|(first, new)| table.age(&new) < table.age(&first));
        }
        block.set(row);
        let is_full = |it: &mut Block<K, N>| row.is_some() && it.bytes.len() > N * COLUMN_BYTES;
        if let Some(full) = self.block.take_if(is_full) {
            self.table.split(stream, &full);
        }
    }

    /// Writes what has changed. Until then the stream may lack it.
    pub(super) fn close(&mut self, stream: &mut Collection<'_>) {
        if let Some(block) = self.block.take().filter(|it| it.is_changed) {
            self.table.store(stream, block.bound, &block.bytes);
            if block.has_aged {
                self.table.summarise(stream, block.bound, rows_in(&block.bytes));
            }
        }
    }
}

impl<const K: usize, const N: usize> Block<K, N> {
    fn seek(&mut self, key: [u64; K]) -> Option<[u64; N]> {
        let (mut at, end) = (self.place.start, self.bytes.len());
        let mut rest = &self.bytes[at..];
        let found = loop {
            let Some(row) = take_row(&mut rest) else { break None };
            match compare_key(row, &self.base, &key) {
                Ordering::Less => at = end - rest.len(),
                Ordering::Equal => break Some(row),
                Ordering::Greater => break None,
            }
        };
        meter::charge(ROW_WORK + (at - self.place.start) as u64 / 4);
        (self.sought, self.place) = (key, at..at + found.map_or(0, |row| 1 + row.len()));
        found.map(|row| decoded(row, &self.base))
    }

    fn set(&mut self, row: Option<[u64; N]>) {
        meter::charge(ROW_WORK);
        self.is_changed = true;
        let at = self.place.start;
        self.bytes.drain(self.place.clone());
        let end = self.bytes.len();
        match row {
            None if end == self.start => {
                self.bytes.clear();
                (self.start, self.place) = (0, 0..0);
            }
            None => self.place = at..at,
            Some(row) if end == self.start => {
                self.bytes.clear();
                push_base(&mut self.bytes, &row);
                (self.base, self.start) = (row, self.bytes.len());
                push_row(&mut self.bytes, &row, &row);
                self.place = self.start..self.bytes.len();
            }
            Some(row) => {
                push_row(&mut self.bytes, &row, &self.base);
                self.place = at..at + self.bytes.len() - end;
                self.bytes[at..].rotate_right(self.place.len());
            }
        }
    }
}

fn rows_in<const N: usize>(mut block: &[u8]) -> impl Iterator<Item = [u64; N]> {
    let base: [u64; N] = std::array::from_fn(|_| take_number(&mut block));
    std::iter::from_fn(move || {
        meter::charge(ROW_WORK);
        Some(decoded(take_row(&mut block)?, &base))
    })
}

fn block_of<const N: usize>(rows: &[[u64; N]]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(N * COLUMN_BYTES);
    if let Some(base) = rows.first() {
        push_base(&mut bytes, base);
    }
    for row in rows {
        push_row(&mut bytes, row, &rows[0]);
    }
    bytes
}

fn push_base(out: &mut Vec<u8>, base: &[u64]) {
    for &number in base {
        push_number(out, number);
    }
}

/// Differences are in zigzag form: the sign is the lowest bit.
fn push_row(out: &mut Vec<u8>, row: &[u64], base: &[u64]) {
    let start = out.len();
    out.push(0);
    for (number, base) in row.iter().zip(base) {
        let difference = number.wrapping_sub(*base).cast_signed();
        push_number(out, (difference << 1 ^ difference >> 63).cast_unsigned());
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
        let number = take_column(&mut row, base);
        if number != *wanted {
            return number.cmp(wanted);
        }
    }
    Ordering::Equal
}

/// The numbers of a row.
#[inline]
fn decoded<const N: usize>(mut row: &[u8], base: &[u64; N]) -> [u64; N] {
    let mut numbers = *base;
    for number in &mut numbers {
        *number = take_column(&mut row, *number);
    }
    numbers
}

#[inline(always)]
#[expect(clippy::inline_always, reason = "a call would keep the row's position in memory")]
fn take_column(row: &mut &[u8], base: u64) -> u64 {
    let zigzag = take_number(row);
    base.wrapping_add(zigzag >> 1 ^ (zigzag & 1).wrapping_neg())
}

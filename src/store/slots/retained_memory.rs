//! Estimates the memory that only a copy-on-write snapshot (*image*) still holds, because the state was overwritten since.
//!
//! Nothing is counted where blocks are copied, so writes pay nothing for this. The image is compared with the state
//! instead, by reference, a few pages at a time. Large tables and collections are sampled. The result is an estimate,
//! differs between replicas, and must decide nothing that is replicated.

use std::ops::Range;
use std::rc::Rc;

use super::page::{PAGE_COUNT, PAGE_SLOTS, Pages, SlotPage};
use super::tables::SlotTables;
use crate::table::{Entry, Table};

/// The number of parts in which a snapshot is measured and released.
pub const SNAPSHOT_PAGE_COUNT: usize = PAGE_COUNT;

/// The fewest and most blocks sampled per table to estimate a snapshot's memory. The target is one in 16 blocks, or one
/// per 256 KiB if that is more.
const BLOCK_SAMPLE_SIZE_BOUNDS: (usize, usize) = (4, 2_048);

/// If a table's entries average at most this many bytes, they are compared in only so many of the sampled blocks. Such a
/// table has many blocks for its size, and each costs several cache misses.
const SMALL_ENTRY_BYTES: u64 = 320;
const SMALL_ENTRY_BLOCKS_MAX: usize = 16;

/// The approximate memory overhead of an entry, excluding its key and value.
const ENTRY_OVERHEAD: u64 = 60;

/// The memory that only a snapshot keeps alive, for each page of 64 slots measured so far.
#[derive(Debug, Default)]
pub struct SnapshotRetainedMemory {
    /// The bytes that only the snapshot keeps alive, for each page of 64 slots. Empty while all are zero.
    by_page: Vec<u64>,
    bytes: u64,
}

impl SnapshotRetainedMemory {
    /// Returns the total bytes that only the copy-on-write snapshot keeps in memory.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the bytes that only the snapshot keeps alive in one page of 64 slots, or 0 if not measured yet.
    pub fn retained_bytes_in_page(&self, page: usize) -> u64 {
        self.by_page.get(page).copied().unwrap_or(0)
    }

    /// Records how many bytes only the snapshot keeps alive in one page of 64 slots.
    pub fn set(&mut self, page: usize, bytes: u64) {
        if bytes != self.retained_bytes_in_page(page) {
            self.by_page.resize(PAGE_COUNT, 0);
            self.bytes = self.bytes - std::mem::replace(&mut self.by_page[page], bytes) + bytes;
        }
    }

    /// Measures the memory that only a snapshot keeps alive, by comparing its `pages` in `range` with live `tables`.
    pub fn measure_pages(&mut self, pages: &Pages, tables: &SlotTables, range: Range<usize>) {
        for number in range {
            let Some(old) = &pages[number] else { continue };
            let new = tables.page(number);
            let is_shared = new.is_some_and(|new| std::ptr::eq(new, Rc::as_ptr(old)));
            self.set(number, if is_shared { 0 } else { page_retained_bytes(old, new) });
        }
    }
}

fn page_retained_bytes(old: &SlotPage, new: Option<&SlotPage>) -> u64 {
    let cost =
        |index| Some(unshared_bytes(old.table(index)?, new.and_then(|new| new.table(index))));
    (0..PAGE_SLOTS).filter_map(cost).sum()
}

/// Returns the memory of table `old` that is not shared with table `new`, in bytes.
pub(crate) fn unshared_bytes(old: &Table, new: Option<&Table>) -> u64 {
    let is_same = match (old, new) {
        (Table::Small(old), Some(Table::Small(new))) => Rc::ptr_eq(old, new),
        (Table::Indexed(old), Some(Table::Indexed(new))) => Rc::ptr_eq(old, new),
        _ => false,
    };
    if is_same || old.len() == 0 {
        return 0;
    }
    let (blocks, bytes) = (old.block_count(), old.totals().memory_bytes.bytes);
    let by_size = usize::try_from(bytes >> 18).unwrap_or(usize::MAX);
    let (samples_min, samples_max) = BLOCK_SAMPLE_SIZE_BOUNDS;
    let samples = by_size.max(blocks / 16).clamp(samples_min, samples_max).min(blocks);
    let chosen = (0..samples).map(|sample| (2 * sample + 1) * blocks / (2 * samples));
    // A snapshot has released the blocks that it has written.
    let held = chosen.filter(|&block| !old.entries_in_block(block).is_empty());
    let Some(new) = new else { return bytes * held.count() as u64 / samples as u64 };
    let copied = held.filter(|&block| !old.shares_block_with(new, block));
    let count = copied.clone().count();
    if count == 0 {
        return 0;
    }
    let is_small = bytes / old.len() as u64 <= SMALL_ENTRY_BYTES;
    let stride = if is_small { count.div_ceil(SMALL_ENTRY_BLOCKS_MAX) } else { 1 };
    let cost = |block| block_retained_bytes(old.entries_in_block(block), new, block);
    let average = copied.step_by(stride).map(cost).sum::<u64>() / count.div_ceil(stride) as u64;
    (average * count as u64 / samples as u64 * blocks as u64).min(bytes)
}

/// Returns the bytes that only a snapshot's `old` entries keep alive, compared with block `number` of the live `table`.
///
/// Entries are compared by position, because a search by name causes several cache misses. So an unchanged entry that
/// moved into a removed entry's position counts as overwritten.
fn block_retained_bytes(old: &[Entry], table: &Table, number: usize) -> u64 {
    let copies = table.entries_in_block(number);
    let cost = |(position, old): (usize, &Entry)| {
        ENTRY_OVERHEAD
            + old.unshared_bytes(copies.get(position))
            + big_value_retained_bytes(old, table)
    };
    old.iter().enumerate().map(cost).sum()
}

/// Returns the bytes of an entry's large collection or long string that the same key in `table` no longer shares.
fn big_value_retained_bytes(old: &Entry, table: &Table) -> u64 {
    let new = || table.get(old.name());
    let large = old.as_large_collection().map_or(0, |large| {
        let current = new().and_then(Entry::as_large_collection);
        current.map_or_else(|| large.memory_bytes(), |it| large.unshared_bytes(it))
    });
    let string = old.as_long_string();
    large + string.map_or(0, |it| it.unshared_bytes(new().and_then(Entry::as_long_string)))
}

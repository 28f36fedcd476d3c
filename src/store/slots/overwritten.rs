//! What an image of a state costs: the memory that only it still holds, because the state was written over since.
//!
//! Nothing is counted where blocks are copied, so writes pay nothing for this. The image is compared with the state
//! instead, by reference, a few pages at a time. Large tables and collections are sampled. The result is an estimate,
//! differs between replicas, and must decide nothing that is replicated.

use std::ops::Range;
use std::rc::Rc;

use super::page::{PAGE_SLOTS, PAGES, Page, Pages};
use super::tables::SlotTables;
use crate::table::{COUNTED_MIN, Entry, Table};

/// An image is measured, and let go of, in so many parts.
pub const IMAGE_PAGES: usize = PAGES;

/// Of a table so many blocks are looked at, within these bounds: one in 16, and one for every 256 KiB.
const SAMPLES_RANGE: (usize, usize) = (4, 2_048);

/// The entries of a table with smaller ones on average are not looked at, because their copies share nothing.
const SMALL_ENTRY_BYTES: u64 = ENTRY_BYTES + COUNTED_MIN as u64;

/// What an entry takes beside its bytes, about.
const ENTRY_BYTES: u64 = 64;

/// The cost of an image, by page, as far as it was measured.
#[derive(Debug, Default)]
pub struct Overwritten {
    /// Empty until a page costs something.
    by_page: Vec<u64>,
    bytes: u64,
}

impl Overwritten {
    /// The cost of all pages, in bytes.
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The cost of one page; 0 until it is measured.
    pub fn of_page(&self, page: usize) -> u64 {
        self.by_page.get(page).copied().unwrap_or(0)
    }

    /// Replaces the cost of one page.
    pub fn set(&mut self, page: usize, bytes: u64) {
        if bytes != self.of_page(page) {
            self.by_page.resize(PAGES, 0);
            self.bytes = self.bytes - std::mem::replace(&mut self.by_page[page], bytes) + bytes;
        }
    }

    /// Compares some of the image's `pages` with those of `tables`.
    pub fn measure(&mut self, pages: &Pages, tables: &SlotTables, range: Range<usize>) {
        for number in range {
            let Some(old) = &pages[number] else { continue };
            let new = tables.page(number);
            let is_shared = new.is_some_and(|new| std::ptr::eq(new, Rc::as_ptr(old)));
            self.set(number, if is_shared { 0 } else { of_page(old, new) });
        }
    }
}

fn of_page(old: &Page, new: Option<&Page>) -> u64 {
    let cost = |place| Some(of_table(old.table(place)?, new.and_then(|new| new.table(place))));
    (0..PAGE_SLOTS).filter_map(cost).sum()
}

/// Bytes of `old` that `new` does not share.
pub(crate) fn of_table(old: &Table, new: Option<&Table>) -> u64 {
    let Some(new) = new else { return old.sums().bytes.actual };
    let is_same = match (old, new) {
        (Table::Few(old), Table::Few(new)) => Rc::ptr_eq(old, new),
        (Table::Many(old), Table::Many(new)) => Rc::ptr_eq(old, new),
        _ => false,
    };
    if is_same || old.len() == 0 {
        return 0;
    }
    let (blocks, bytes) = (old.blocks(), old.sums().bytes.actual);
    let by_size = usize::try_from(bytes >> 18).unwrap_or(usize::MAX);
    let samples = by_size.max(blocks / 16).clamp(SAMPLES_RANGE.0, SAMPLES_RANGE.1).min(blocks);
    let chosen = (0..samples).map(|sample| (2 * sample + 1) * blocks / (2 * samples));
    let copied = chosen.filter(|&block| !old.shares_block(new, block));
    if bytes / old.len() as u64 <= SMALL_ENTRY_BYTES {
        return bytes / samples as u64 * copied.count() as u64;
    }
    let cost: u64 = copied.map(|block| of_block(old.block(block), new, block)).sum();
    (cost / samples as u64 * blocks as u64).min(bytes)
}

/// What the entries of a block cost that was copied to the block of this `number` in `table`.
///
/// A shared run is sought only at its old position, because a search by name waits for memory several times. So an entry that has
/// moved into the place of a removed one counts as written over.
fn of_block(old: &[Entry], table: &Table, number: usize) -> u64 {
    let copies = table.block(number);
    let cost = |(position, old): (usize, &Entry)| {
        let is_shared = copies.get(position).is_some_and(|copy| copy.shares_run(old));
        ENTRY_BYTES + if is_shared { 0 } else { old.len() as u64 + of_nodes(old, table) }
    };
    old.iter().enumerate().map(cost).sum()
}

/// Bytes in the nodes of an entry's large collection or long string that its namesake in `table` does not share.
fn of_nodes(old: &Entry, table: &Table) -> u64 {
    let new = || table.named(old.name());
    let large = old.large().map_or(0, |large| {
        new().and_then(Entry::large).map_or_else(|| large.cost(), |new| large.unshared_cost(new))
    });
    large + old.long().map_or(0, |string| string.unshared_cost(new().and_then(Entry::long)))
}

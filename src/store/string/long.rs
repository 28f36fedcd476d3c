//! A string that is too long to be copied whenever it changes: blocks that its clones share.
//!
//! ```text
//! LongString ── pages (Rc) ─┬ Page (Rc) ─┬ block (Rc): 16 KiB
//!                           │            └ a gap: zeros
//!                           └ a gap: 2 MiB of zeros
//! ```
//!
//! A write beside a clone copies the blocks that it touches, their pages' references, and the list of pages. Zeros
//! take no memory, so a bit far beyond the end is set as fast as any other.
//!
//! The hash is a sum over the length and the words that are not zero, each by its place. So a write looks only at the
//! words that it touches, and the hashes of `parts` add up.

use std::ops::Range;
use std::rc::Rc;

use sunstar_meter as meter;

use crate::encoding::content_hash::{of_length, of_sparse};
use crate::tree::LazyFree;

/// Bytes of a block. It belongs to the format of parts.
pub(super) const BLOCK_BYTES: usize = 16 << 10;

/// Blocks of a page.
pub(super) const PAGE_BLOCKS: usize = 128;

/// Memory of a string besides its blocks, and of a block besides its bytes.
const STRING_COST: u64 = 2 << 10;
const BLOCK_COST: u64 = 48;

/// So many pages are freed at once.
const AT_ONCE: usize = 2;

pub(super) static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// The bytes are an allocation of their own: with a reference count before them they would take the next size.
#[derive(Clone)]
pub(super) struct Block(pub(super) Box<[u8]>);

/// A block that would hold only zeros is a gap.
type Page = [Option<Rc<Block>>; PAGE_BLOCKS];

/// Up to 4 GiB, less one byte. Cheap to clone.
#[derive(Clone, Default)]
pub struct LongString {
    /// What lies beyond them is a gap. All bytes from `len` on are zero.
    pages: Rc<Vec<Option<Rc<Page>>>>,
    pub(super) len: usize,
    /// The sum of the hashes of all blocks.
    sum: u64,
    lazy_free: LazyFree,
}

impl LongString {
    /// An empty string.
    pub fn new() -> Self {
        Self::default()
    }

    /// A copy of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        let mut string = Self::new();
        string.append(bytes);
        string
    }

    /// Whether it has no bytes.
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Its length in bytes.
    #[inline]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// A hash of the bytes, whichever way they came. Takes constant time.
    #[inline]
    pub const fn hash(&self) -> u64 {
        self.sum.wrapping_add(of_length(self.len))
    }

    /// The same, by looking at them.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        let hash = |number| Some(of_sparse(number * BLOCK_BYTES, &self.block(number)?.0));
        (0..self.block_count()).filter_map(hash).fold(of_length(self.len), u64::wrapping_add)
    }

    /// Bytes of memory, about. Gaps count, so that it follows from the length, and filling one is never refused.
    #[inline]
    pub(crate) const fn cost(&self) -> u64 {
        STRING_COST + self.block_count() as u64 * (BLOCK_BYTES as u64 + BLOCK_COST)
    }

    /// Bytes of the blocks that `later` does not share.
    pub(crate) fn unshared_cost(&self, later: Option<&Self>) -> u64 {
        let nothing = Self::new();
        let differences = self.differences(later.unwrap_or(&nothing), 0);
        differences.filter(|&number| self.block(number).is_some()).count() as u64
            * BLOCK_BYTES as u64
    }

    /// The bytes of a range within it, in runs that are not empty. Charges nothing.
    pub fn blocks(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        assert!(range.end <= self.len, "{range:?} of {} bytes", self.len);
        cut(range)
            .map(|(number, within)| &self.block(number).map_or(&ZEROS[..], |it| &it.0)[within])
    }

    /// Adds bytes at its end.
    pub fn append(&mut self, tail: &[u8]) {
        self.write_at(self.len, tail);
    }

    /// Writes from byte `at` on, with zeros before it where there is nothing. Charges the meter block by block.
    pub(crate) fn write_at(&mut self, at: usize, mut bytes: &[u8]) {
        self.len = self.len.max(at + bytes.len());
        assert!(u32::try_from(self.len).is_ok(), "a string of {} bytes", self.len);
        for (number, within) in cut(at..at + bytes.len()) {
            let run = bytes.split_off(..within.len()).expect("the runs add up to the bytes");
            meter::charge_bytes(0, 2 * run.len());
            self.write_block(number, within.start, run);
        }
    }

    /// Cuts it off, or fills it up with zeros.
    pub(crate) fn resize(&mut self, len: usize) {
        let kept = len.div_ceil(BLOCK_BYTES);
        for number in kept..self.block_count() {
            meter::pace(if self.block(number).is_some() { BLOCK_BYTES as u64 / 16 } else { 1 });
            self.write_block(number, 0, &ZEROS);
        }
        for (number, within) in cut(len..self.len.min(kept * BLOCK_BYTES)) {
            self.write_block(number, within.start, &ZEROS[within]);
        }
        if len < self.len {
            Rc::make_mut(&mut self.pages).truncate(kept.div_ceil(PAGE_BLOCKS));
        }
        self.len = len;
    }

    /// Its pages are left there when its last holder lets go of it.
    pub(crate) fn discard_into(&mut self, lazy_free: LazyFree) {
        self.lazy_free = lazy_free;
    }

    pub(super) fn write_block(&mut self, number: usize, at: usize, bytes: &[u8]) {
        let is_zero = *bytes == ZEROS[..bytes.len()];
        if is_zero && self.block(number).is_none() {
            return;
        }
        let pages = Rc::make_mut(&mut self.pages);
        if pages.len() <= number / PAGE_BLOCKS {
            pages.resize(number / PAGE_BLOCKS + 1, None);
        }
        let page = pages[number / PAGE_BLOCKS].get_or_insert_with(|| Rc::new([const { None }; _]));
        let place = &mut Rc::make_mut(page)[number % PAGE_BLOCKS];
        let is_new = place.is_none();
        let block = place.get_or_insert_with(|| Rc::new(Block(vec![0; BLOCK_BYTES].into())));
        let Block(block) = Rc::make_mut(block);
        let words = at / 8 * 8..(at + bytes.len()).next_multiple_of(8);
        let hash = |all: &[u8]| of_sparse(number * BLOCK_BYTES + words.start, &all[words.clone()]);
        let before = if is_new { 0 } else { hash(block) };
        block[at..][..bytes.len()].copy_from_slice(bytes);
        self.sum = self.sum.wrapping_sub(before).wrapping_add(hash(block));
        if is_zero && **block == ZEROS {
            *place = None;
        }
    }

    /// The numbers of its blocks, from `first` on, that are not the very same in `other`. Looks at no byte.
    pub(super) fn differences(&self, other: &Self, first: usize) -> impl Iterator<Item = usize> {
        let pages = first / PAGE_BLOCKS..self.block_count().div_ceil(PAGE_BLOCKS);
        pages
            .filter(|&page| self.page(page).map(Rc::as_ptr) != other.page(page).map(Rc::as_ptr))
            .flat_map(move |page| {
                first.max(page * PAGE_BLOCKS)..self.block_count().min((page + 1) * PAGE_BLOCKS)
            })
            .filter(|&number| {
                self.block(number).map(Rc::as_ptr) != other.block(number).map(Rc::as_ptr)
            })
    }

    const fn block_count(&self) -> usize {
        self.len.div_ceil(BLOCK_BYTES)
    }

    fn page(&self, number: usize) -> Option<&Rc<Page>> {
        self.pages.get(number)?.as_ref()
    }

    pub(super) fn block(&self, number: usize) -> Option<&Rc<Block>> {
        self.page(number / PAGE_BLOCKS)?[number % PAGE_BLOCKS].as_ref()
    }
}

impl Drop for LongString {
    fn drop(&mut self) {
        let Some(pages) = Rc::get_mut(&mut self.pages).filter(|it| it.len() > AT_ONCE) else {
            return;
        };
        for page in pages.drain(..).flatten().filter(|page| Rc::strong_count(page) == 1) {
            let own = page.iter().flatten().filter(|block| Rc::strong_count(block) == 1).count();
            self.lazy_free.discard_lump(page, own.max(1));
        }
    }
}

/// A range of bytes as the numbers of blocks, each with a range within it.
fn cut(range: Range<usize>) -> impl Iterator<Item = (usize, Range<usize>)> {
    let end = if range.is_empty() { 0 } else { range.end.div_ceil(BLOCK_BYTES) };
    (range.start / BLOCK_BYTES..end).map(move |number| {
        let first = number * BLOCK_BYTES;
        (number, range.start.saturating_sub(first)..BLOCK_BYTES.min(range.end - first))
    })
}

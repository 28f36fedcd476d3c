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

use crate::encoding::content_hash::{of_sparse_bytes, of_string_length};
use crate::relocation::Relocation;
use crate::tree::LazyFreeHandle;

/// The block size. It is part of the snapshot and transfer format.
pub(super) const BLOCK_BYTES: usize = 16 << 10;

pub(super) const PAGE_BLOCKS: usize = 128;

/// The memory overheads of a long string and of each block.
const LONG_STRING_OVERHEAD: u64 = 2 << 10;
const BLOCK_OVERHEAD: u64 = 48;

const EAGER_FREE_PAGES_MAX: usize = 2;

pub(super) static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

/// A block's bytes. They are boxed, because sharing an allocation with the `Rc` counts would round its size up.
#[derive(Clone)]
pub(super) struct Block(pub(super) Box<[u8]>);

/// A fixed-size array of references to a long string's data blocks. A block of only zeros is `None`.
type Page = [Option<Rc<Block>>; PAGE_BLOCKS];

/// A sparse, copy-on-write string of less than 4 GiB. Cheap to clone.
#[derive(Clone, Default)]
pub struct LongString {
    /// The string's data blocks, in a two-level table. Missing entries read as zeros, as do all bytes from `len` on.
    pages: Rc<Vec<Option<Rc<Page>>>>,
    pub(super) len: usize,
    block_hash_sum: u64,
    lazy_free_handle: LazyFreeHandle,
}

impl LongString {
    /// An empty string.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a long string from a copy of `bytes`.
    pub fn from_bytes(bytes: &[u8]) -> Self {
        let mut string = Self::new();
        string.append(bytes);
        string
    }

    /// Returns whether the string is empty.
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the length in bytes.
    #[inline]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Returns a hash of the content, independent of its write history. Takes constant time.
    #[inline]
    pub const fn hash(&self) -> u64 {
        self.block_hash_sum.wrapping_add(of_string_length(self.len))
    }

    pub(crate) fn recomputed_hash(&self) -> u64 {
        let hash = |number| Some(of_sparse_bytes(number * BLOCK_BYTES, &self.block(number)?.0));
        let hashes = (0..self.block_count()).filter_map(hash);
        hashes.fold(of_string_length(self.len), u64::wrapping_add)
    }

    /// Estimates the memory use. Unallocated zero blocks count too, so writing to one never fails for lack of memory.
    #[inline]
    pub(crate) const fn memory_bytes(&self) -> u64 {
        Self::memory_bytes_for(self.len)
    }

    #[inline]
    pub(crate) const fn memory_bytes_for(len: usize) -> u64 {
        LONG_STRING_OVERHEAD
            + len.div_ceil(BLOCK_BYTES) as u64 * (BLOCK_BYTES as u64 + BLOCK_OVERHEAD)
    }

    /// Returns the memory, in bytes, of the blocks that the clone `later` no longer shares.
    pub(crate) fn unshared_bytes(&self, later: Option<&Self>) -> u64 {
        let nothing = Self::new();
        let differences = self.unshared_blocks(later.unwrap_or(&nothing), 0);
        differences.filter(|&number| self.block(number).is_some()).count() as u64
            * BLOCK_BYTES as u64
    }

    /// Returns the bytes in `range` as non-empty slices. Charges no CPU cost to the running command.
    pub fn slices(&self, range: Range<usize>) -> impl Iterator<Item = &[u8]> {
        assert!(range.end <= self.len, "{range:?} of {} bytes", self.len);
        split_into_blocks(range)
            .map(|(number, within)| &self.block(number).map_or(&ZEROS[..], |it| &it.0)[within])
    }

    /// Appends `tail` to the string.
    pub fn append(&mut self, tail: &[u8]) {
        self.write_at(self.len, tail);
    }

    /// Writes `bytes` at offset `at`, padding a shorter string with zeros. Charges CPU cost per block.
    pub(crate) fn write_at(&mut self, at: usize, mut bytes: &[u8]) {
        self.len = self.len.max(at + bytes.len());
        assert!(u32::try_from(self.len).is_ok(), "a string of {} bytes", self.len);
        for (number, within) in split_into_blocks(at..at + bytes.len()) {
            let chunk = bytes.split_off(..within.len()).expect("the runs add up to the bytes");
            meter::charge_bytes(0, 2 * chunk.len());
            self.write_block(number, within.start, chunk);
        }
    }

    /// Truncates or zero-extends the string to `len` bytes.
    pub(crate) fn resize(&mut self, len: usize) {
        let kept = len.div_ceil(BLOCK_BYTES);
        for number in kept..self.block_count() {
            meter::tick(if self.block(number).is_some() { BLOCK_BYTES as u64 / 16 } else { 1 });
            self.write_block(number, 0, &ZEROS);
        }
        for (number, within) in split_into_blocks(len..self.len.min(kept * BLOCK_BYTES)) {
            self.write_block(number, within.start, &ZEROS[within]);
        }
        if len < self.len {
            Rc::make_mut(&mut self.pages).truncate(kept.div_ceil(PAGE_BLOCKS));
        }
        self.len = len;
    }

    /// Drops the whole pages below block `number`. Afterwards the string serves only to encode its remaining blocks.
    pub(crate) fn release_blocks_before(&mut self, number: usize) {
        Rc::make_mut(&mut self.pages)[..number / PAGE_BLOCKS].fill(None);
    }

    /// Sets the queue that frees the string's pages after its last clone is dropped.
    pub(crate) fn set_free_queue(&mut self, lazy_free: LazyFreeHandle) {
        self.lazy_free_handle = lazy_free;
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
        let entry = &mut Rc::make_mut(page)[number % PAGE_BLOCKS];
        let is_new = entry.is_none();
        let block = entry.get_or_insert_with(|| Rc::new(Block(vec![0; BLOCK_BYTES].into())));
        let Block(block) = Rc::make_mut(block);
        let words = at / 8 * 8..(at + bytes.len()).next_multiple_of(8);
        let hash =
            |all: &[u8]| of_sparse_bytes(number * BLOCK_BYTES + words.start, &all[words.clone()]);
        let before = if is_new { 0 } else { hash(block) };
        block[at..][..bytes.len()].copy_from_slice(bytes);
        self.block_hash_sum = self.block_hash_sum.wrapping_sub(before).wrapping_add(hash(block));
        if is_zero && **block == ZEROS {
            *entry = None;
        }
    }

    /// Returns the numbers of the blocks, from `first` on, that `other` does not share. Compares only pointers.
    pub(super) fn unshared_blocks(
        &self,
        other: &Self,
        first: usize,
    ) -> impl Iterator<Item = usize> {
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

    /// Relocates block number `from`, and further ones until `step` is spent. Returns the number to go on at.
    pub(crate) fn relocate(&mut self, from: usize, step: &mut Relocation<'_>) -> Option<usize> {
        let pages = step.visit_rc(&mut self.pages, Vec::new)?;
        step.visit_vec(pages);
        for (first, page) in (0..).step_by(PAGE_BLOCKS).zip(pages).skip(from / PAGE_BLOCKS) {
            let page = page.as_mut().and_then(|it| step.visit_rc(it, || [const { None }; _]));
            let Some(page) = page else { continue };
            for (number, block) in (first..).zip(page).skip(from.saturating_sub(first)) {
                if number > from && step.is_spent() {
                    return Some(number);
                }
                if let Some(block) = block
                    && let Some(Block(bytes)) = step.visit_rc(block, || Block(Box::default()))
                {
                    step.visit_slice(bytes);
                }
            }
        }
        None
    }
}

impl Drop for LongString {
    fn drop(&mut self) {
        let Some(pages) = Rc::get_mut(&mut self.pages).filter(|it| it.len() > EAGER_FREE_PAGES_MAX)
        else {
            return;
        };
        for page in pages.drain(..).flatten().filter(|page| Rc::strong_count(page) == 1) {
            let step = std::iter::once_with(move || {
                page.iter().flatten().filter(|block| Rc::strong_count(block) == 1).count()
            });
            self.lazy_free_handle.discard_in_steps(Box::new(step));
        }
    }
}

/// Splits a byte range into block numbers, each with its range within the block.
fn split_into_blocks(range: Range<usize>) -> impl Iterator<Item = (usize, Range<usize>)> {
    let end = if range.is_empty() { 0 } else { range.end.div_ceil(BLOCK_BYTES) };
    (range.start / BLOCK_BYTES..end).map(move |number| {
        let first = number * BLOCK_BYTES;
        (number, range.start.saturating_sub(first)..BLOCK_BYTES.min(range.end - first))
    })
}

//! A leaf of short items, in one allocation.
//!
//! ```text
//! header │ 0, span of item 0, 1, … │ order of item 0, 1, … │ free │ … name, value of item 1 │ name, value of item 0
//! ```
//!
//! A span says how far before the block's end its item begins, and how long the name is. Orders are stored as their
//! distances from a base, in as few bytes as the block needs: one for a list's labels, none if all are equal. So any item
//! is read in constant time, and takes about five bytes beside its own.
//!
//! A block fills one of the allocator's size classes, and moves to the next class when it is full.

use std::cmp::Ordering;
use std::hint::select_unpredictable;
use std::iter;
use std::ops::Range;
use std::rc::Rc;

use super::item::{Item, Key, compare_names};
use crate::allocation::allocated_size;
use crate::cache::{CACHE_LINE_BYTES, prefetch_up_to};
use crate::relocation::Relocation;

/// The allocation overhead of a block: the two [`Rc`] counts and a possible alignment word. Ignoring that word would
/// push the block into the next size class.
const ALLOCATION_OVERHEAD: usize = 24;
const HEADER_BYTES: usize = 12;
const ITEM_SPAN_BYTES: usize = 4;
const WORD_BYTES: usize = 8;

/// The maximum size of a block in bytes, and the maximum item count that its header can store.
const BLOCK_BYTES_MAX: usize = (2 << 10) - ALLOCATION_OVERHEAD;
const ITEMS_MAX: usize = 255;

/// Once a block exceeds both this size and this item count, it accepts only appends, as insertions shift items.
const INSERT_SHIFT_BYTES_MAX: usize = (1 << 10) - ALLOCATION_OVERHEAD;
const INSERT_SHIFT_ITEMS_MAX: usize = 32;

/// The most items that are searched by name without prefetching. A binary search reads at most four of them.
const NO_PREFETCH_ITEMS_MAX: usize = 15;

pub(super) const ITEM_BYTES_MAX: usize = BLOCK_BYTES_MAX - block_size_for(1, 0, 0);

/// A leaf may be merged with a sibling if it is within either of these two (item count, bytes) limits.
const LEAF_MERGE_THRESHOLDS: [(usize, usize); 2] = [(64, 496), (15, 888)];

// Two sparse blocks must fit in one, even if their sort keys then need the full eight bytes.
const _: () = {
    let [many, few] = LEAF_MERGE_THRESHOLDS;
    assert!(2 * (many.0 * WORD_BYTES + many.1) <= BLOCK_BYTES_MAX);
    assert!(2 * (few.0 * WORD_BYTES + few.1) <= BLOCK_BYTES_MAX);
};

static ZEROS: [u8; BLOCK_BYTES_MAX] = [0; BLOCK_BYTES_MAX];

/// A non-empty block of sorted tree items. Clones share its bytes, copy-on-write.
#[derive(Clone)]
pub(crate) struct SortedItemBlock(Rc<[u8]>);

#[derive(Clone, Copy)]
struct BlockHeader {
    encoding: SortKeyEncoding,
    len: usize,
    /// The position after the last insertion, where an ascending run would continue. Only a hint for splitting.
    split_hint: usize,
}

/// The encoding of a block's numeric sort keys: each is `base + (distance << shift)`, with `width` bytes per distance.
#[derive(Clone, Copy)]
struct SortKeyEncoding {
    base_sort_key: u64,
    delta_shift_bits: u8,
    width: u8,
}

/// Whether a block's sort keys are encoded with range to spare, so that inserts rarely force a re-encoding.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SortKeyEncodingSlack {
    ExtraQuarter,
    ExactFit,
}

/// Read operations.
impl SortedItemBlock {
    #[inline]
    pub(super) fn len(&self) -> usize {
        self.header().len
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    #[inline]
    pub(super) fn is_shared(&self) -> bool {
        Rc::strong_count(&self.0) > 1
    }

    #[inline]
    pub(super) fn is_underfull(&self) -> bool {
        let is_within =
            |(len_max, size_max)| self.len() <= len_max && self.used_bytes() <= size_max;
        LEAF_MERGE_THRESHOLDS.into_iter().any(is_within)
    }

    #[inline(always)]
    #[expect(clippy::inline_always, reason = "most callers need only a part of the item")]
    pub(super) fn item(&self, at: usize) -> Item<'_> {
        let (name, value) = self.name_and_value(at);
        Item { order: self.header().sort_key(&self.0, at), name, value }
    }

    pub(super) fn items(&self, range: Range<usize>) -> impl Iterator<Item = Item<'_>> + Clone {
        range.map(|at| self.item(at))
    }

    /// Prefetches the whole block. Blocks are rarely cached, and a search would otherwise miss on one line after another.
    #[inline]
    pub(super) fn prefetch(&self) {
        prefetch_up_to(&*self.0, usize::MAX);
    }

    /// Returns `Ok` with the key's position, or `Err` with its insertion point.
    pub(super) fn search(&self, (order, name): Key<'_>) -> Result<usize, usize> {
        let header @ BlockHeader { len, .. } = self.header();
        // Check the last item first, because lists and streams grow at the end, often with equal sort keys.
        let by_name = || compare_names(self.name_and_value(len - 1).0, name);
        match header.sort_key(&self.0, len - 1).cmp(&order).then_with(by_name) {
            Ordering::Less => return Err(len),
            Ordering::Equal => return Ok(len - 1),
            Ordering::Greater if len == 1 => return Err(0),
            Ordering::Greater => {}
        }
        let Range { mut start, mut end } = self.positions_with_sort_key(order, len - 1);
        while start < end {
            let middle = start + (end - start) / 2;
            match compare_names(self.name_and_value(middle).0, name) {
                Ordering::Less => start = middle + 1,
                Ordering::Equal => return Ok(middle),
                Ordering::Greater => end = middle,
            }
        }
        Err(start)
    }

    /// Returns where to split a full block of several items for an insertion at `at`.
    ///
    /// Ascending inserts split at the insertion point, since splitting in the middle would leave blocks half full. A
    /// huge gap between sort keys is preferred, such as the one between a stream's entries and its consumer groups.
    pub(super) fn split_point(&self, at: usize) -> usize {
        let header @ BlockHeader { len, split_hint, .. } = self.header();
        let order = |at| header.sort_key(&self.0, at);
        let spread = order(len - 1) - order(0);
        let is_gap = |&at: &usize| order(at) - order(at - 1) > spread - (spread >> 8);
        let run = (at == split_hint && (1..len).contains(&at)).then_some(at);
        (1..len).find(is_gap).or(run).unwrap_or(len / 2)
    }

    /// Returns the positions of the items with this sort key, among the first `len` items.
    #[inline]
    fn positions_with_sort_key(&self, order: u64, len: usize) -> Range<usize> {
        let header = self.header();
        let order_at = |at| header.sort_key(&self.0, at);
        let (first, last) = (order_at(0), order_at(len - 1));
        if order > last {
            return len..len;
        }
        if order < first {
            return 0..0;
        }
        // Prefetch only if the search will read more than a few items.
        if order > first || len > NO_PREFETCH_ITEMS_MAX && order_at(1) == order {
            self.prefetch();
        }
        let start =
            if order == first { 0 } else { partition_point(0..len, |at| order_at(at) < order) };
        if order == last {
            start..len
        } else if order_at(start) != order {
            start..start
        } else if order_at(start + 1) != order {
            start..start + 1
        } else {
            start..partition_point(start..len, |at| order_at(at) <= order)
        }
    }

    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "a few instructions, whose result a call would return in memory"
    )]
    fn name_and_value(&self, at: usize) -> (&[u8], &[u8]) {
        let (bytes, start) = (&*self.0, span_offset(at));
        let spans: [u8; 2 * ITEM_SPAN_BYTES] =
            bytes[start..start + 2 * ITEM_SPAN_BYTES].try_into().expect("these are two spans");
        let [before, end_offset, name_size] =
            [0, 4, 6].map(|at| usize::from(u16::from_le_bytes([spans[at], spans[at + 1]])));
        bytes[bytes.len().wrapping_sub(end_offset)..bytes.len().wrapping_sub(before)]
            .split_at(name_size)
    }

    #[inline]
    fn header(&self) -> BlockHeader {
        BlockHeader::read(&self.0)
    }

    /// Returns the number of bytes in use in the block.
    #[inline]
    fn used_bytes(&self) -> usize {
        let BlockHeader { encoding, len, .. } = self.header();
        block_size_for(len, encoding.width, item_span(&self.0, len).0)
    }
}

/// Operations that modify the contents.
impl SortedItemBlock {
    /// Whether inserts in any order could have put `len` items of `bytes` in all into one block, whatever their sort keys.
    #[inline]
    pub(super) const fn takes_inserts(len: usize, bytes: usize) -> bool {
        let size = block_size_for(len, 8, bytes);
        size <= INSERT_SHIFT_BYTES_MAX || len <= INSERT_SHIFT_ITEMS_MAX && size <= BLOCK_BYTES_MAX
    }

    /// Whether `len` items of `bytes` in all fit one block, whatever their sort keys.
    #[inline]
    pub(super) const fn takes_appends(len: usize, bytes: usize) -> bool {
        len <= ITEMS_MAX && block_size_for(len, 8, bytes) <= BLOCK_BYTES_MAX
    }

    /// Builds a block from sorted items, which must fit in one.
    pub(super) fn from_items<'a>(items: impl Iterator<Item = Item<'a>> + Clone) -> Self {
        // Leave room for future sort keys, unless the wider key encoding would make the items overflow the block.
        let layout = |slack| BlockHeader::for_items(items.clone(), slack);
        let (header, size) = Some(layout(SortKeyEncodingSlack::ExtraQuarter))
            .filter(|&(_, size)| size <= BLOCK_BYTES_MAX)
            .unwrap_or_else(|| layout(SortKeyEncodingSlack::ExactFit));
        let mut block = Self::zeroed(size);
        let bytes = block.bytes_mut();
        header.write(bytes);
        // Reading back the word that holds the previous key would stall the CPU. The first words reach into the spans.
        let (mut word, mut offset) = (0_u64, 0);
        for (at, item) in items.clone().enumerate() {
            word = word.unbounded_shl(8 * u32::from(header.encoding.width))
                | header.encoding.distance_of(item.order);
            bytes[header.sort_key_word_range(at)].copy_from_slice(&word.to_be_bytes());
        }
        for (at, item) in items.enumerate() {
            offset += item.size();
            set_item_span(bytes, at + 1, offset, item.name.len());
            let start = bytes.len() - offset;
            item.write(&mut bytes[start..][..item.size()]);
        }
        block
    }

    /// Inserts `item` at `at`, and returns false if it does not fit.
    pub(super) fn try_insert(&mut self, at: usize, item: Item<'_>) -> bool {
        let old @ BlockHeader { encoding, len, .. } = self.header();
        if !encoding.can_encode_sort_key(item.order) {
            return self.try_insert_reencoding(at, item);
        }
        let width = usize::from(encoding.width);
        let size = self.used_bytes() + ITEM_SPAN_BYTES + width + item.size();
        if !self.can_insert(at, size) {
            return false;
        }
        let (bytes, new) =
            (self.reserve(size), BlockHeader { encoding, len: len + 1, split_hint: at + 1 });
        if at < len {
            bytes.copy_within(old.key_offset(at)..old.key_offset(len), new.key_offset(at + 1));
        }
        bytes.copy_within(span_offset(at + 1)..old.key_offset(at), span_offset(at + 2));
        new.write(bytes);
        new.set_sort_key(bytes, at, item.order);
        set_item_span(bytes, at + 1, item_span(bytes, at).0, item.name.len());
        item.write(resize_item(bytes, at, new.len, item.size()));
        true
    }

    #[cold]
    fn try_insert_reencoding(&mut self, at: usize, item: Item<'_>) -> bool {
        let len = self.len();
        let items = self.items(0..at).chain(iter::once(item)).chain(self.items(at..len));
        let (_, size) = BlockHeader::for_items(items.clone(), SortKeyEncodingSlack::ExtraQuarter);
        let has_room = self.can_insert(at, size);
        if has_room {
            *self = Self::from_items(items);
        }
        has_room
    }

    /// Returns whether the item fits in the block when written with [`Self::replace_item`].
    #[inline]
    pub(super) fn can_replace(&self, at: usize, item: Item<'_>) -> bool {
        self.size_after_replace(at, item) <= BLOCK_BYTES_MAX
    }

    /// Replaces the item at `at` with one that has the same key. Moves no other item if the size is unchanged.
    pub(super) fn replace_item(&mut self, at: usize, item: Item<'_>) {
        let (len, size) = (self.len(), self.size_after_replace(at, item));
        item.write(resize_item(self.reserve(size), at, len, item.size()));
        self.maybe_shrink();
    }

    /// Removes the item at `at`, which must not be the only one.
    pub(super) fn remove(&mut self, at: usize) {
        let old @ BlockHeader { len, split_hint, .. } = self.header();
        let split_hint = split_hint - usize::from(at < split_hint);
        let new = BlockHeader { len: len - 1, split_hint, ..old };
        let bytes = self.bytes_mut();
        resize_item(bytes, at, len, 0);
        bytes.copy_within(span_offset(at + 2)..old.key_offset(at), span_offset(at + 1));
        if at < new.len {
            bytes.copy_within(old.key_offset(at + 1)..old.key_offset(len), new.key_offset(at));
        }
        new.write(bytes);
        self.maybe_shrink();
    }

    /// Returns whether an insertion at `at` may grow the block to `size` bytes.
    #[inline]
    fn can_insert(&self, at: usize, size: usize) -> bool {
        let len = self.len();
        let moves_little =
            at == len || len < INSERT_SHIFT_ITEMS_MAX || size <= INSERT_SHIFT_BYTES_MAX;
        len < ITEMS_MAX && (size <= self.0.len() || moves_little && size <= BLOCK_BYTES_MAX)
    }

    #[inline]
    fn size_after_replace(&self, at: usize, item: Item<'_>) -> usize {
        self.used_bytes() + item.size() - (item_span(&self.0, at + 1).0 - item_span(&self.0, at).0)
    }

    /// Returns the block's unshared bytes, grown to at least `size`.
    #[inline]
    fn reserve(&mut self, size: usize) -> &mut [u8] {
        if size > self.0.len() {
            self.reallocate(size);
        }
        self.bytes_mut()
    }

    /// Returns the block's bytes, copying them first if a clone shares them.
    #[inline]
    fn bytes_mut(&mut self) -> &mut [u8] {
        if self.is_shared() {
            self.reallocate(self.0.len());
        }
        Rc::get_mut(&mut self.0).expect("no clone shares it")
    }

    /// Shrinks an oversized block, because the memory estimate counts only its items. Shrinking in smaller steps would
    /// leave the allocator with half-empty pages of every size.
    #[inline]
    fn maybe_shrink(&mut self) {
        let size = self.used_bytes();
        if size + size / 2 + CACHE_LINE_BYTES < self.0.len() {
            self.reallocate(size);
        }
    }

    #[inline(never)]
    fn reallocate(&mut self, size: usize) {
        let header = self.header();
        let (front, back) = (header.key_offset(header.len), item_span(&self.0, header.len).0);
        let mut block = Self::zeroed(size);
        let bytes = block.bytes_mut();
        let start = bytes.len() - back;
        bytes[..front].copy_from_slice(&self.0[..front]);
        bytes[start..].copy_from_slice(&self.0[self.0.len() - back..]);
        *self = block;
    }

    fn zeroed(size: usize) -> Self {
        let allocated = usize::try_from(allocated_size((ALLOCATION_OVERHEAD + size) as u64));
        Self(ZEROS[..allocated.expect("blocks are small") - ALLOCATION_OVERHEAD].into())
    }

    pub(super) fn relocate(&mut self, step: &mut Relocation<'_>) {
        step.visit_counted_bytes(&mut self.0, Rc::strong_count);
    }
}

impl BlockHeader {
    /// Returns the header and the size in bytes of a block that would hold the sorted `items`.
    fn for_items<'a>(
        mut items: impl Iterator<Item = Item<'a>>,
        headroom: SortKeyEncodingSlack,
    ) -> (Self, usize) {
        let first = items.next().expect("no block is empty");
        let (mut len, mut bytes, mut spread, mut bits) = (1, first.size(), 0, 0);
        for item in items {
            spread = item.order - first.order;
            (len, bytes, bits) = (len + 1, bytes + item.size(), bits | spread);
        }
        let encoding =
            SortKeyEncoding::new(first.order, spread, bits.trailing_zeros() % u64::BITS, headroom);
        (Self { encoding, len, split_hint: len }, block_size_for(len, encoding.width, bytes))
    }

    #[inline]
    fn read(bytes: &[u8]) -> Self {
        let [base @ .., delta_shift_bits, width, len, next] =
            *bytes.first_chunk::<HEADER_BYTES>().expect("a block has a header");
        let encoding =
            SortKeyEncoding { base_sort_key: u64::from_le_bytes(base), delta_shift_bits, width };
        Self { encoding, len: len.into(), split_hint: next.into() }
    }

    #[inline]
    fn write(self, bytes: &mut [u8]) {
        let SortKeyEncoding { base_sort_key, delta_shift_bits, width } = self.encoding;
        let [len, next] =
            [self.len, self.split_hint].map(|it| u8::try_from(it).expect("items are few"));
        bytes[..WORD_BYTES].copy_from_slice(&base_sort_key.to_le_bytes());
        bytes[WORD_BYTES..HEADER_BYTES].copy_from_slice(&[delta_shift_bits, width, len, next]);
    }

    /// Returns the offset of item `at`'s sort key. The mask bounds `at`, so the compiler omits overflow checks.
    #[inline]
    fn key_offset(self, at: usize) -> usize {
        span_offset(self.len + 1) + (at & 0xffff) * usize::from(self.encoding.width)
    }

    /// Returns the range of the 8 bytes that end with item `at`'s encoded sort key, to be read as a big-endian `u64`.
    #[inline]
    fn sort_key_word_range(self, at: usize) -> Range<usize> {
        let end = self.key_offset(at) + usize::from(self.encoding.width);
        end - WORD_BYTES..end
    }

    #[inline]
    fn sort_key_word(self, bytes: &[u8], at: usize) -> u64 {
        u64::from_be_bytes(bytes[self.sort_key_word_range(at)].try_into().expect("it is a word"))
    }

    #[inline]
    fn sort_key(self, bytes: &[u8], at: usize) -> u64 {
        let distance = self.sort_key_word(bytes, at) & self.encoding.encodable_key_delta_max();
        let SortKeyEncoding { base_sort_key, delta_shift_bits, .. } = self.encoding;
        base_sort_key.wrapping_add(distance.wrapping_shl(delta_shift_bits.into()))
    }

    #[inline]
    fn set_sort_key(self, bytes: &mut [u8], at: usize, order: u64) {
        let word = self.sort_key_word(bytes, at) & !self.encoding.encodable_key_delta_max()
            | self.encoding.distance_of(order);
        bytes[self.sort_key_word_range(at)].copy_from_slice(&word.to_be_bytes());
    }
}

impl SortKeyEncoding {
    /// Creates a delta encoding for the sort keys `first..=first + spread`, omitting the low `shift` bits, which they
    /// share. The base is chosen to leave equal room for smaller and larger keys.
    fn new(first: u64, spread: u64, shift: u32, headroom: SortKeyEncodingSlack) -> Self {
        let steps = spread >> shift;
        let spare = if headroom == SortKeyEncodingSlack::ExtraQuarter { steps / 4 } else { 0 };
        let width = steps.saturating_add(spare).bit_width().div_ceil(8);
        let [shift, width] = [shift, width].map(|it| u8::try_from(it).expect("it is below 64"));
        let code = Self { base_sort_key: first, delta_shift_bits: shift, width };
        let below = ((code.encodable_key_delta_max() - steps) / 2).min(first >> shift);
        Self { base_sort_key: first - (below << shift), ..code }
    }

    #[inline]
    const fn distance_of(self, order: u64) -> u64 {
        (order - self.base_sort_key) >> self.delta_shift_bits
    }

    #[inline]
    fn encodable_key_delta_max(self) -> u64 {
        !u64::MAX.unbounded_shl(8 * u32::from(self.width))
    }

    #[inline]
    fn can_encode_sort_key(self, order: u64) -> bool {
        order.checked_sub(self.base_sort_key).is_some_and(|above| {
            above.trailing_zeros() >= self.delta_shift_bits.into()
                && above >> self.delta_shift_bits <= self.encodable_key_delta_max()
        })
    }
}

/// Returns the size of a block with `len` items, `width` bytes per sort key, and `bytes` of names and values.
#[inline]
const fn block_size_for(len: usize, width: u8, bytes: usize) -> usize {
    span_offset(len + 1) + len * width as usize + bytes
}

/// Returns the offset of entry `number` in the block's table of item positions. Entry 0 is all zeros, and item `at` has
/// entry `at + 1`.
#[inline]
const fn span_offset(number: usize) -> usize {
    HEADER_BYTES + (number & 0xffff) * ITEM_SPAN_BYTES
}

/// Returns an item's start offset, counted back from the end of the block, and the size of its name.
#[inline]
fn item_span(bytes: &[u8], number: usize) -> (usize, usize) {
    let start = span_offset(number);
    let [a, b, c, d] = bytes[start..start + ITEM_SPAN_BYTES].try_into().expect("it is a span");
    (u16::from_le_bytes([a, b]).into(), u16::from_le_bytes([c, d]).into())
}

#[inline]
fn set_item_span(bytes: &mut [u8], number: usize, offset: usize, name_size: usize) {
    let span = encode_span_field(offset) | encode_span_field(name_size) << 16;
    bytes[span_offset(number)..][..ITEM_SPAN_BYTES].copy_from_slice(&span.to_le_bytes());
}

/// Resizes item `at` by moving the later items, and returns its bytes. The block must have enough free space.
#[inline]
fn resize_item(bytes: &mut [u8], at: usize, len: usize, size: usize) -> &mut [u8] {
    let [end, old_start, last] = [at, at + 1, len].map(|it| bytes.len() - item_span(bytes, it).0);
    let start = end - size;
    if start != old_start {
        if last != old_start {
            bytes.copy_within(last..old_start, last + start - old_start);
        }
        // Wrapping arithmetic avoids overflow checks, so that the loop is vectorized.
        let growth = encode_span_field(old_start).wrapping_sub(encode_span_field(start));
        for span in bytes[span_offset(at + 1)..span_offset(len + 1)].as_chunks_mut().0 {
            *span = u32::from_le_bytes(*span).wrapping_add(growth).to_le_bytes();
        }
    }
    &mut bytes[start..end]
}

/// Returns the first position in the non-empty `range` for which `is_before` is false, by branch-free binary search.
#[inline]
fn partition_point(range: Range<usize>, is_before: impl Fn(usize) -> bool) -> usize {
    let (mut start, mut len) = (range.start, range.len());
    while len > 1 {
        let middle = start + len / 2;
        start = select_unpredictable(is_before(middle), middle, start);
        len -= len / 2;
    }
    start + usize::from(is_before(start))
}

#[inline]
fn encode_span_field(size: usize) -> u32 {
    u16::try_from(size).expect("blocks are small").into()
}

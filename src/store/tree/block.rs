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
//! A block has a size that the allocator has, and moves to the next one when it is full.

use std::cmp::Ordering;
use std::hint::{black_box, select_unpredictable};
use std::iter;
use std::ops::Range;
use std::rc::Rc;

use super::item::{Item, Key, compare_names};
use crate::allocation::allocated;

/// What an allocation holds besides the block: the two counts of its [`Rc`], and the word that an allocator may add to
/// align them. Without room for that word, a block would take the next larger size.
const ALLOCATION_BYTES: usize = 24;
const HEADER_BYTES: usize = 12;
const SPAN_BYTES: usize = 4;
const WORD_BYTES: usize = 8;
const CACHE_LINE_BYTES: usize = 64;

/// The largest block, and the most items that its header can count.
const BYTES_MAX: usize = (2 << 10) - ALLOCATION_BYTES;
const ITEMS_MAX: usize = 255;

/// An insertion moves the items behind it. So only appends enlarge a block beyond both of these limits.
const MOVED_BYTES_MAX: usize = (1 << 10) - ALLOCATION_BYTES;
const MOVED_ITEMS_MAX: usize = 32;

/// A search by name among this many items reads at most four of them.
const FEW_ITEMS: usize = 15;

/// The largest item that a block can hold.
pub(super) const ITEM_BYTES_MAX: usize = BYTES_MAX - size_for(1, 0, 0);

/// A block is sparse if it has at most these items and bytes, by either row.
const SPARSE: [(usize, usize); 2] = [(64, 496), (15, 888)];

// Two sparse blocks fit one, however wide their orders become.
const _: () = assert!(2 * (SPARSE[0].0 * WORD_BYTES + SPARSE[0].1) <= BYTES_MAX);
const _: () = assert!(2 * (SPARSE[1].0 * WORD_BYTES + SPARSE[1].1) <= BYTES_MAX);

static ZEROS: [u8; BYTES_MAX] = [0; BYTES_MAX];

/// Sorted items, at least one. Clones share the bytes until one of them is written.
#[derive(Clone)]
pub(crate) struct Block(Rc<[u8]>);

#[derive(Clone, Copy)]
struct Header {
    code: Code,
    len: usize,
    /// The position behind the last insertion, where an ascending run would go on. Only a hint for splitting.
    next: usize,
}

/// How a block stores orders: each is `base + (distance << shift)`, with a distance of `width` bytes.
#[derive(Clone, Copy)]
struct Code {
    base: u64,
    shift: u8,
    width: u8,
}

/// Whether a code must cover more orders than its block has, so that one that grows at an end seldom needs another.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Room {
    Spare,
    None,
}

/// Reading.
impl Block {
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
    pub(super) fn is_sparse(&self) -> bool {
        SPARSE.iter().any(|&(len_max, size_max)| self.len() <= len_max && self.size() <= size_max)
    }

    #[inline(always)]
    #[expect(clippy::inline_always, reason = "most callers need only a part of the item")]
    pub(super) fn item(&self, at: usize) -> Item<'_> {
        let (name, value) = self.name_and_value(at);
        Item { order: self.header().order(&self.0, at), name, value }
    }

    pub(super) fn items(&self, range: Range<usize>) -> impl Iterator<Item = Item<'_>> + Clone {
        range.map(|at| self.item(at))
    }

    /// Has the processor fetch all of it at once. Blocks are seldom in the cache, and a search would wait for one line
    /// after another.
    #[inline]
    pub(super) fn fetch(&self) {
        for line in self.0.as_chunks::<CACHE_LINE_BYTES>().0 {
            black_box(line[0]);
        }
        black_box(self.0[self.0.len() - 1]);
    }

    /// Where the key is, or else where it belongs.
    pub(super) fn search(&self, (order, name): Key<'_>) -> Result<usize, usize> {
        let header @ Header { len, .. } = self.header();
        // Lists and streams grow at their ends, and a stream appends many entries of one order.
        let by_name = || compare_names(self.name_and_value(len - 1).0, name);
        match header.order(&self.0, len - 1).cmp(&order).then_with(by_name) {
            Ordering::Less => return Err(len),
            Ordering::Equal => return Ok(len - 1),
            Ordering::Greater if len == 1 => return Err(0),
            Ordering::Greater => {}
        }
        let Range { mut start, mut end } = self.positions_of(order, len - 1);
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

    /// Where to split a block of several items that has no room for one at `at`.
    ///
    /// Halves would stay half full behind items that arrive in ascending order. So a block is split where such a run goes
    /// on, or at a gap that dwarfs all others, as between a stream's entries and its groups.
    pub(super) fn split_point(&self, at: usize) -> usize {
        let header @ Header { len, next, .. } = self.header();
        let order = |at| header.order(&self.0, at);
        let spread = order(len - 1) - order(0);
        let is_gap = |&at: &usize| order(at) - order(at - 1) > spread - (spread >> 8);
        let run = (at == next && (1..len).contains(&at)).then_some(at);
        (1..len).find(is_gap).or(run).unwrap_or(len / 2)
    }

    /// The positions of the items that have this order, among the first `len`.
    #[inline]
    fn positions_of(&self, order: u64, len: usize) -> Range<usize> {
        let header = self.header();
        let order_at = |at| header.order(&self.0, at);
        let (first, last) = (order_at(0), order_at(len - 1));
        if order > last {
            return len..len;
        }
        if order < first {
            return 0..0;
        }
        // A search that reads few items would not use most of the block.
        if order > first || len > FEW_ITEMS && order_at(1) == order {
            self.fetch();
        }
        let start = if order == first { 0 } else { partition(0..len, |at| order_at(at) < order) };
        if order == last {
            start..len
        } else if order_at(start) != order {
            start..start
        } else if order_at(start + 1) != order {
            start..start + 1
        } else {
            start..partition(start..len, |at| order_at(at) <= order)
        }
    }

    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "a few instructions, whose result a call would return in memory"
    )]
    fn name_and_value(&self, at: usize) -> (&[u8], &[u8]) {
        let (bytes, start) = (&*self.0, span_start(at));
        let spans: [u8; 2 * SPAN_BYTES] =
            bytes[start..start + 2 * SPAN_BYTES].try_into().expect("these are two spans");
        let [before, reach, name_size] =
            [0, 4, 6].map(|at| usize::from(u16::from_le_bytes([spans[at], spans[at + 1]])));
        bytes[bytes.len().wrapping_sub(reach)..bytes.len().wrapping_sub(before)].split_at(name_size)
    }

    #[inline]
    fn header(&self) -> Header {
        Header::read(&self.0)
    }

    /// Bytes in use.
    #[inline]
    fn size(&self) -> usize {
        let Header { code, len, .. } = self.header();
        size_for(len, code.width, span(&self.0, len).0)
    }
}

/// Writing.
impl Block {
    /// The block of sorted items that fit one.
    pub(super) fn of<'a>(items: impl Iterator<Item = Item<'a>> + Clone) -> Self {
        // Room for further orders may take a wider code than the items had in the full block that they come from.
        let (header, size) = Some(Header::of(items.clone(), Room::Spare))
            .filter(|&(_, size)| size <= BYTES_MAX)
            .unwrap_or_else(|| Header::of(items.clone(), Room::None));
        let mut block = Self::zeroed(size);
        let bytes = block.bytes_mut();
        header.write(bytes);
        let mut reach = 0;
        for (at, item) in items.enumerate() {
            reach += item.size();
            set_span(bytes, at + 1, reach, item.name.len());
            header.set_order(bytes, at, item.order);
            let start = bytes.len() - reach;
            item.write(&mut bytes[start..][..item.size()]);
        }
        block
    }

    /// Inserts the item at `at`, if there is room.
    pub(super) fn maybe_insert(&mut self, at: usize, item: Item<'_>) -> bool {
        let old @ Header { code, len, .. } = self.header();
        if !code.covers(item.order) {
            return self.maybe_insert_recoding(at, item);
        }
        let width = usize::from(code.width);
        let size = self.size() + SPAN_BYTES + width + item.size();
        if !self.admits(at, size) {
            return false;
        }
        let (bytes, new) = (self.reserve(size), Header { code, len: len + 1, next: at + 1 });
        if at < len {
            bytes.copy_within(old.order_start(at)..old.order_start(len), new.order_start(at + 1));
        }
        bytes.copy_within(span_start(at + 1)..old.order_start(at), span_start(at + 2));
        new.write(bytes);
        new.set_order(bytes, at, item.order);
        set_span(bytes, at + 1, span(bytes, at).0, item.name.len());
        item.write(resize_item(bytes, at, new.len, item.size()));
        true
    }

    #[cold]
    fn maybe_insert_recoding(&mut self, at: usize, item: Item<'_>) -> bool {
        let len = self.len();
        let items = self.items(0..at).chain(iter::once(item)).chain(self.items(at..len));
        let has_room = self.admits(at, Header::of(items.clone(), Room::Spare).1);
        if has_room {
            *self = Self::of(items);
        }
        has_room
    }

    /// Whether [`Self::replace`] has room for the item.
    #[inline]
    pub(super) fn can_replace(&self, at: usize, item: Item<'_>) -> bool {
        self.size_with(at, item) <= BYTES_MAX
    }

    /// Replaces the item at `at` by one of the same key. One of the same size moves nothing.
    pub(super) fn replace(&mut self, at: usize, item: Item<'_>) {
        let (len, size) = (self.len(), self.size_with(at, item));
        item.write(resize_item(self.reserve(size), at, len, item.size()));
        self.maybe_shrink();
    }

    /// Removes one of several items.
    pub(super) fn remove(&mut self, at: usize) {
        let old @ Header { len, next, .. } = self.header();
        let new = Header { len: len - 1, next: next - usize::from(at < next), ..old };
        let bytes = self.bytes_mut();
        resize_item(bytes, at, len, 0);
        bytes.copy_within(span_start(at + 2)..old.order_start(at), span_start(at + 1));
        if at < new.len {
            bytes.copy_within(old.order_start(at + 1)..old.order_start(len), new.order_start(at));
        }
        new.write(bytes);
        self.maybe_shrink();
    }

    /// Whether it may come to `size` bytes by a new item at `at`.
    #[inline]
    fn admits(&self, at: usize, size: usize) -> bool {
        let len = self.len();
        let moves_little = at == len || len < MOVED_ITEMS_MAX || size <= MOVED_BYTES_MAX;
        len < ITEMS_MAX && (size <= self.0.len() || moves_little && size <= BYTES_MAX)
    }

    #[inline]
    fn size_with(&self, at: usize, item: Item<'_>) -> usize {
        self.size() + item.size() - (span(&self.0, at + 1).0 - span(&self.0, at).0)
    }

    /// Its bytes, at least `size` of them and shared with no clone.
    #[inline]
    fn reserve(&mut self, size: usize) -> &mut [u8] {
        if size > self.0.len() {
            self.reallocate(size);
        }
        self.bytes_mut()
    }

    /// Its bytes, which are copied first if a clone shares them.
    #[inline]
    fn bytes_mut(&mut self) -> &mut [u8] {
        if self.is_shared() {
            self.reallocate(self.0.len());
        }
        Rc::get_mut(&mut self.0).expect("no clone shares it")
    }

    /// Only the items are counted as memory, so a block must not keep much more than they need. Shrinking in smaller steps
    /// would leave the allocator with half-empty pages of every size.
    #[inline]
    fn maybe_shrink(&mut self) {
        let size = self.size();
        if size + size / 2 + CACHE_LINE_BYTES < self.0.len() {
            self.reallocate(size);
        }
    }

    #[inline(never)]
    fn reallocate(&mut self, size: usize) {
        let header = self.header();
        let (front, back) = (header.order_start(header.len), span(&self.0, header.len).0);
        let mut block = Self::zeroed(size);
        let bytes = block.bytes_mut();
        let start = bytes.len() - back;
        bytes[..front].copy_from_slice(&self.0[..front]);
        bytes[start..].copy_from_slice(&self.0[self.0.len() - back..]);
        *self = block;
    }

    fn zeroed(size: usize) -> Self {
        let whole = usize::try_from(allocated((ALLOCATION_BYTES + size) as u64));
        Self(ZEROS[..whole.expect("blocks are small") - ALLOCATION_BYTES].into())
    }
}

impl Header {
    /// The header for some sorted items, and the size of their block.
    fn of<'a>(mut items: impl Iterator<Item = Item<'a>>, room: Room) -> (Self, usize) {
        let first = items.next().expect("no block is empty");
        let (mut len, mut bytes, mut spread, mut bits) = (1, first.size(), 0, 0);
        for item in items {
            spread = item.order - first.order;
            (len, bytes, bits) = (len + 1, bytes + item.size(), bits | spread);
        }
        let code = Code::new(first.order, spread, bits.trailing_zeros() % u64::BITS, room);
        (Self { code, len, next: len }, size_for(len, code.width, bytes))
    }

    #[inline]
    fn read(bytes: &[u8]) -> Self {
        let [base @ .., shift, width, len, next] =
            *bytes.first_chunk::<HEADER_BYTES>().expect("a block has a header");
        let code = Code { base: u64::from_le_bytes(base), shift, width };
        Self { code, len: len.into(), next: next.into() }
    }

    #[inline]
    fn write(self, bytes: &mut [u8]) {
        let Code { base, shift, width } = self.code;
        let [len, next] = [self.len, self.next].map(|it| u8::try_from(it).expect("items are few"));
        bytes[..WORD_BYTES].copy_from_slice(&base.to_le_bytes());
        bytes[WORD_BYTES..HEADER_BYTES].copy_from_slice(&[shift, width, len, next]);
    }

    /// Positions are below a few hundred. The mask says so, which spares a search its checks for overflow.
    #[inline]
    fn order_start(self, at: usize) -> usize {
        span_start(self.len + 1) + (at & 0xffff) * usize::from(self.code.width)
    }

    /// A distance of any width is read as the low end of the big-endian word that ends with it.
    #[inline]
    fn word_range(self, at: usize) -> Range<usize> {
        let end = self.order_start(at) + usize::from(self.code.width);
        end - WORD_BYTES..end
    }

    #[inline]
    fn word(self, bytes: &[u8], at: usize) -> u64 {
        u64::from_be_bytes(bytes[self.word_range(at)].try_into().expect("it is a word"))
    }

    #[inline]
    fn order(self, bytes: &[u8], at: usize) -> u64 {
        let distance = self.word(bytes, at) & self.code.distance_max();
        self.code.base.wrapping_add(distance.wrapping_shl(self.code.shift.into()))
    }

    #[inline]
    fn set_order(self, bytes: &mut [u8], at: usize, order: u64) {
        let distance = (order - self.code.base) >> self.code.shift;
        let word = self.word(bytes, at) & !self.code.distance_max() | distance;
        bytes[self.word_range(at)].copy_from_slice(&word.to_be_bytes());
    }
}

impl Code {
    /// The code for orders from `first` to `first + spread` that agree in their lowest `shift` bits. Its unused distances lie
    /// on both sides of them.
    fn new(first: u64, spread: u64, shift: u32, room: Room) -> Self {
        let steps = spread >> shift;
        let spare = if room == Room::Spare { steps / 4 } else { 0 };
        let width = (u64::BITS - steps.saturating_add(spare).leading_zeros()).div_ceil(8);
        let [shift, width] = [shift, width].map(|it| u8::try_from(it).expect("it is below 64"));
        let code = Self { base: first, shift, width };
        let below = ((code.distance_max() - steps) / 2).min(first >> shift);
        Self { base: first - (below << shift), ..code }
    }

    #[inline]
    fn distance_max(self) -> u64 {
        !u64::MAX.unbounded_shl(8 * u32::from(self.width))
    }

    #[inline]
    fn covers(self, order: u64) -> bool {
        order.checked_sub(self.base).is_some_and(|above| {
            above.trailing_zeros() >= self.shift.into()
                && above >> self.shift <= self.distance_max()
        })
    }
}

/// Bytes of a block of `len` items, whose orders have this `width` and whose names and values have these `bytes`.
#[inline]
const fn size_for(len: usize, width: u8, bytes: usize) -> usize {
    span_start(len + 1) + len * width as usize + bytes
}

/// Span 0 is zero, and item `at` has span `at + 1`.
#[inline]
const fn span_start(number: usize) -> usize {
    HEADER_BYTES + (number & 0xffff) * SPAN_BYTES
}

/// How far before the block's end an item begins, and the size of its name.
#[inline]
fn span(bytes: &[u8], number: usize) -> (usize, usize) {
    let start = span_start(number);
    let [a, b, c, d] = bytes[start..start + SPAN_BYTES].try_into().expect("it is a span");
    (u16::from_le_bytes([a, b]).into(), u16::from_le_bytes([c, d]).into())
}

#[inline]
fn set_span(bytes: &mut [u8], number: usize, reach: usize, name_size: usize) {
    let span = narrow(reach) | narrow(name_size) << 16;
    bytes[span_start(number)..][..SPAN_BYTES].copy_from_slice(&span.to_le_bytes());
}

/// Gives item `at` of `len` this size by moving the later ones, and returns its place. The block has the room.
#[inline]
fn resize_item(bytes: &mut [u8], at: usize, len: usize, size: usize) -> &mut [u8] {
    let [end, old_start, last] = [at, at + 1, len].map(|it| bytes.len() - span(bytes, it).0);
    let start = end - size;
    if start != old_start {
        if last != old_start {
            bytes.copy_within(last..old_start, last + start - old_start);
        }
        // Wraps, so that the loop has no overflow check and handles several spans at a time.
        let growth = narrow(old_start).wrapping_sub(narrow(start));
        for span in bytes[span_start(at + 1)..span_start(len + 1)].as_chunks_mut().0 {
            *span = u32::from_le_bytes(*span).wrapping_add(growth).to_le_bytes();
        }
    }
    &mut bytes[start..end]
}

/// The first position of a range, which is not empty, that is not `is_before`. No branch depends on the answers.
#[inline]
fn partition(range: Range<usize>, is_before: impl Fn(usize) -> bool) -> usize {
    let (mut start, mut len) = (range.start, range.len());
    while len > 1 {
        let middle = start + len / 2;
        start = select_unpredictable(is_before(middle), middle, start);
        len -= len / 2;
    }
    start + usize::from(is_before(start))
}

#[inline]
fn narrow(size: usize) -> u32 {
    u16::try_from(size).expect("blocks are small").into()
}

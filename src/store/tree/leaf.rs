//! A leaf of a tree: a few sorted items in one run of bytes.

use std::ops::Range;

/// A leaf with more items is split.
const ITEMS_MAX: usize = 31;

/// So is one with more bytes, unless they are those of one item.
const BYTES_MAX: usize = 2 << 10;

/// An item with more bytes has a leaf to itself, which is never written: no change of a neighbour copies it.
const SHARING_MAX: usize = 16 << 10;

/// What items are sorted by: order, then name.
pub(crate) type Key<'a> = (u64, &'a [u8]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Item<'a> {
    pub(crate) order: u64,
    pub(crate) name: &'a [u8],
    pub(crate) value: &'a [u8],
}

#[derive(Clone, Default)]
pub(crate) struct Leaf {
    cells: Vec<Cell>,
    /// Each item's name and value, in the order of `cells` and without gaps.
    bytes: Vec<u8>,
}

#[derive(Clone, Copy)]
struct Cell {
    order: u64,
    /// Where the name begins. The value ends where the next item begins.
    start: u32,
    name_size: u32,
}

impl<'a> Item<'a> {
    pub(crate) const fn key(&self) -> Key<'a> {
        (self.order, self.name)
    }

    pub(crate) const fn size(&self) -> usize {
        self.name.len() + self.value.len()
    }

    pub(super) const fn is_solitary(&self) -> bool {
        self.size() > SHARING_MAX
    }

    /// A copy of its name and its value in one run.
    pub(crate) fn joined(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.size());
        sunstar_meter::extend(&mut bytes, self.name);
        sunstar_meter::extend(&mut bytes, self.value);
        bytes
    }
}

impl Leaf {
    pub(super) fn of(item: Item<'_>) -> Self {
        Self::holding(item.order, item.name.len(), item.joined())
    }

    /// The leaf of one item, whose name is the first `name_size` of its `bytes`.
    pub(crate) fn holding(order: u64, name_size: usize, bytes: Vec<u8>) -> Self {
        Self { cells: vec![Cell { order, start: 0, name_size: narrow(name_size) }], bytes }
    }

    pub(super) const fn is_solitary(&self) -> bool {
        self.len() == 1 && self.bytes.len() > SHARING_MAX
    }

    pub(super) const fn len(&self) -> usize {
        self.cells.len()
    }

    pub(super) const fn is_sparse(&self) -> bool {
        self.len() <= ITEMS_MAX / 2 && self.bytes.len() <= BYTES_MAX / 2
    }

    #[inline]
    pub(crate) fn item(&self, at: usize) -> Item<'_> {
        let Cell { order, start, name_size } = self.cells[at];
        let bytes = &self.bytes[start as usize..self.start(at + 1)];
        let (name, value) = bytes.split_at(name_size as usize);
        Item { order, name, value }
    }

    /// Its bytes, and a word of its cells, for [`fetch`](crate::slots::fetch).
    #[inline]
    pub(crate) fn outline(&self) -> (&[u8], Option<&u32>) {
        (&self.bytes, self.cells.first().map(|cell| &cell.start))
    }

    /// Where the key is, or else where it belongs.
    pub(super) fn search(&self, (order, name): Key<'_>) -> Result<usize, usize> {
        let name_of = |cell: &Cell| &self.bytes[cell.start as usize..][..cell.name_size as usize];
        match &self.cells[..] {
            [first, ..] if order < first.order => Err(0),
            [.., last] if order > last.order => Err(self.len()),
            cells => {
                let equal = ranks_of(cells, order, |cell| cell.order);
                let found = cells[equal.clone()].binary_search_by(|cell| name_of(cell).cmp(name));
                found.map(|at| equal.start + at).map_err(|at| equal.start + at)
            }
        }
    }

    pub(super) fn insert(&mut self, at: usize, item: Item<'_>) {
        let (start, end, size) = (self.start(at), self.bytes.len(), item.size());
        if end + size > self.bytes.capacity() {
            self.bytes.reserve_exact(size + end / 8);
        }
        self.bytes.resize(end + size, 0);
        self.bytes.copy_within(start..end, start + size);
        let (name, value) = self.bytes[start..start + size].split_at_mut(item.name.len());
        name.copy_from_slice(item.name);
        value.copy_from_slice(item.value);
        self.shift(at, narrow(size));
        if self.len() == self.cells.capacity() {
            self.cells.reserve_exact(self.len().clamp(1, 4));
        }
        let (start, name_size) = (narrow(start), narrow(item.name.len()));
        self.cells.insert(at, Cell { order: item.order, start, name_size });
    }

    /// A value of the same size moves nothing.
    pub(super) fn set_value(&mut self, at: usize, value: &[u8]) {
        let (end, all) = (self.start(at + 1), self.bytes.len());
        let start = end - self.item(at).value.len();
        let new_end = start + value.len();
        if new_end != end {
            let new_all = all - end + new_end;
            if new_all > self.bytes.capacity() {
                self.bytes.reserve_exact(new_all - all + all / 8);
            }
            self.bytes.resize(all.max(new_all), 0);
            self.bytes.copy_within(end..all, new_end);
            self.bytes.truncate(new_all);
            self.shift(at + 1, narrow(new_end).wrapping_sub(narrow(end)));
            self.maybe_shrink();
        }
        self.bytes[start..new_end].copy_from_slice(value);
    }

    pub(super) fn remove(&mut self, at: usize) {
        let size = self.bytes.drain(self.start(at)..self.start(at + 1)).len();
        self.cells.remove(at);
        self.shift(at, narrow(size).wrapping_neg());
        self.maybe_shrink();
    }

    /// Only the items are counted as memory.
    fn maybe_shrink(&mut self) {
        if self.bytes.len() < self.bytes.capacity() / 2 {
            self.shrink(self.len());
        }
    }

    /// Appends the items of `other` from position `from` on.
    pub(super) fn extend(&mut self, other: &Self, from: usize) {
        let (old, new) = (other.start(from), narrow(self.bytes.len()));
        let moved = |cell: &Cell| Cell { start: cell.start - narrow(old) + new, ..*cell };
        self.cells.extend(other.cells[from..].iter().map(moved));
        self.bytes.extend_from_slice(&other.bytes[old..]);
    }

    /// Splits off the right part of an overfull leaf. If the `newest` item is at an end it gets a leaf of its own,
    /// so that lists and sorted input leave full leaves behind.
    pub(super) fn maybe_split(&mut self, newest: usize) -> Option<Self> {
        if self.len() < 2 || self.len() <= ITEMS_MAX && self.bytes.len() <= BYTES_MAX {
            return None;
        }
        let at =
            if newest == 0 || newest == self.len() - 1 { newest.max(1) } else { self.len() / 2 };
        Some(self.split_off(at))
    }

    pub(super) fn split_off(&mut self, at: usize) -> Self {
        let mut right = Self::default();
        right.extend(self, at);
        self.shrink(at);
        right
    }

    /// Keeps the first `len` items, in new storage: allocators do not give back what a small reduction leaves over.
    fn shrink(&mut self, len: usize) {
        *self =
            Self { cells: self.cells[..len].into(), bytes: self.bytes[..self.start(len)].into() };
    }

    /// Wraps, so that the loop has no overflow check and is unrolled.
    fn shift(&mut self, from: usize, by: u32) {
        self.cells[from..].iter_mut().for_each(|cell| cell.start = cell.start.wrapping_add(by));
    }

    #[inline]
    fn start(&self, at: usize) -> usize {
        self.cells.get(at).map_or(self.bytes.len(), |cell| cell.start as usize)
    }
}

/// Where a node's `sorted` elements have this order. Nodes are seldom in the cache, and a binary search would wait for one line after
/// another. Counting asks for all at once.
#[inline]
pub(super) fn ranks_of<T>(sorted: &[T], order: u64, order_of: impl Fn(&T) -> u64) -> Range<usize> {
    let start = sorted.iter().filter(|it| order_of(it) < order).count();
    start..start + sorted[start..].iter().take_while(|it| order_of(it) == order).count()
}

fn narrow(size: usize) -> u32 {
    u32::try_from(size).expect("a leaf holds a few items of bounded size")
}

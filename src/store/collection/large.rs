//! A large collection: its elements in a tree, with their hash and size.
//!
//! | type | an item's order | index |
//! |---|---|---|
//! | set | a hash of the name, which is also the cursor of a scan | |
//! | hash | the same, with a bit for [`deadlines`] | by deadline |
//! | sorted set | the same | by score |
//! | list | a label that ascends from head to tail | |
//! | stream | the milliseconds of its ID | |
//!
//! Labels make a list a map like the others, so one sum hashes it and one walk finds its changes. They follow from
//! the commands alone and are part of the state. Pushes leave gaps between them; an insertion that finds no gap
//! spreads its neighbours out, as in order-maintenance structures.

use std::ops::{Deref, Range};

use sunstar_base::limits::VALUE_MAX;
use sunstar_meter as meter;
use sunstar_rdb::StreamId;

use super::deadlines::UNINDEXED_MAX;
use super::element::{Element, Kind};
use super::trail::Step;
use super::{deadlines, score, trail};
use crate::encoding::content_hash;
use crate::tree::{Item, Key, LazyFree, Leaf, New, Search, Tree, Unfinished, hash_of_name};

const NAME_SEED: u64 = 0x3c6e_f372_fe94_f82b;

/// Instructions to find an item in a tree.
pub(super) const LOOKUP_WORK: u64 = 50;

/// Instructions to add or remove an item in one tree.
const CHANGE_WORK: u64 = 120;

/// Instructions to hash an item besides its bytes, and to copy the paths to both ends of a cut.
const HASH_WORK: u64 = 4;
const CUT_WORK: u64 = 1_000;

/// How many short elements leave their tree by one cut. Fewer do not pay for rebuilding a leaf, and a cut cannot pause.
const CUT_ITEMS: Range<usize> = 16..256;

/// Bytes that trimming copies, unless they are a small part of the collection.
const COPY_BYTES_MAX: usize = 8 << 20;

/// The label of a list's first element, and the distance between pushed ones.
const FIRST_LABEL: u64 = 1 << 63;
const LABEL_STEP: u64 = 1 << 20;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Large {
    pub(super) kind: Kind,
    pub(super) items: Tree,
    /// A sorted set's items by score, or a hash's by deadline. A hash with few deadlines may have none here.
    pub(super) index: Tree,
    totals: Totals,
    /// What has arrived of a long item.
    pub(super) unfinished: Option<Box<Unfinished>>,
    lazy_free: LazyFree,
    trailing: Trailing,
}

/// A large collection that a command reads, changes in its key, or has made.
pub(crate) enum Held<'a> {
    Shared(&'a Large),
    InPlace(&'a mut Large),
    Owned(Box<Large>),
}

pub(crate) type Trail = trail::Trail<Large>;

/// The trail that a collection leaves, if one is wanted. A clone of the collection leaves none.
#[derive(Default)]
struct Trailing(Option<Box<Trail>>);

impl Clone for Trailing {
    fn clone(&self) -> Self {
        Self(None)
    }
}

/// Sums over `items`.
#[derive(Clone, Copy, Default)]
struct Totals {
    hash: u64,
    size: usize,
    /// Of a hash: the fields that have deadlines.
    timed: usize,
}

impl Large {
    pub(crate) fn new(kind: Kind) -> Self {
        let (items, index, totals, unfinished, lazy_free, trailing) = Default::default();
        Self { kind, items, index, totals, unfinished, lazy_free, trailing }
    }

    #[inline]
    pub(crate) const fn kind(&self) -> Kind {
        self.kind
    }

    #[inline]
    pub(crate) const fn len(&self) -> usize {
        self.items.len()
    }

    /// The bytes of all elements, if they are few.
    #[inline]
    pub(crate) fn only_block(&self) -> Option<&[u8]> {
        self.items.only_block()
    }

    /// How many fields of a hash have deadlines.
    #[inline]
    pub(super) const fn timed_len(&self) -> usize {
        self.totals.timed
    }

    /// The sum of the elements' hashes.
    #[inline]
    pub(crate) fn hash(&self) -> u64 {
        self.totals.hash.wrapping_add(self.unfinished.as_deref().map_or(0, Unfinished::hash))
    }

    /// The same, by looking at each element.
    pub(crate) fn recomputed_hash(&self) -> u64 {
        let unfinished = self.unfinished.as_deref().map_or(0, Unfinished::recomputed_hash);
        self.items.items(0..self.len()).map(hash_of).fold(unfinished, u64::wrapping_add)
    }

    /// Bytes of names and values.
    #[inline]
    pub(super) const fn size(&self) -> usize {
        self.totals.size
    }

    #[inline]
    pub(super) fn trees(&self) -> u64 {
        if self.kind == Kind::SortedSet { 2 } else { 1 }
    }

    pub(super) const fn grows_at_ends(&self) -> bool {
        matches!(self.kind, Kind::List | Kind::Stream)
    }

    /// Its changes are added to `trail` from now on.
    pub(crate) fn begin_trail(&mut self, trail: Box<Trail>) {
        self.trailing.0 = Some(trail);
    }

    /// The trail, if one was begun. Further changes leave none.
    pub(crate) const fn take_trail(&mut self) -> Option<Box<Trail>> {
        self.trailing.0.take()
    }

    /// Takes back the steps of a trail, whose last one has left it as it is. Items that an earlier trail has
    /// [copied](trail::Copied) are right again only once that trail is undone too.
    pub(crate) fn undo(&mut self, trail: Trail) {
        for step in trail.into_steps() {
            match step {
                Step::Added { order, name } => _ = self.remove((order, &name)),
                Step::Dropped { order, name_size, bytes } => {
                    let (name, value) = bytes.split_at(name_size);
                    self.put(Item { order, name, value });
                }
                // Undoing a waiter's command counts towards the work of its call, and released entries replay by that count.
                Step::Repeated { size } => self.charge_change(size),
                Step::Rebuilt(old) => *self = *old,
            }
        }
    }

    fn charge_change(&self, size: usize) {
        let work = if self.grows_at_ends() { CHANGE_WORK / 4 } else { CHANGE_WORK * self.trees() };
        meter::charge_bytes(work, 2 * size);
    }

    pub(crate) fn discard_into(&mut self, lazy_free: LazyFree) {
        self.lazy_free = lazy_free;
    }

    /// The beginning of a search for the element of this name, in a hash, a set or a sorted set.
    pub(crate) fn search_for<'a>(&'a self, name: &'a [u8]) -> Option<Search<'a>> {
        Search::begin(&self.items, key_of(self.kind, name))
    }

    /// Begins a search for the place that a sorted set's member has among the scores.
    pub(crate) fn search_for_place<'a>(&'a self, member: Item<'a>) -> Option<Search<'a>> {
        Search::begin(&self.index, scored(member).key())
    }

    /// Begins a search for the place that a sorted set's member would have with this score.
    pub(crate) fn search_for_score<'a>(&'a self, score: f64, name: &'a [u8]) -> Option<Search<'a>> {
        Search::begin(&self.index, (score::order(score), name))
    }

    /// The tree whose ranks are those that commands mean.
    pub(super) fn ranked(&self) -> &Tree {
        if self.kind == Kind::SortedSet { &self.index } else { &self.items }
    }

    /// Adds or replaces an item.
    pub(super) fn put(&mut self, item: Item<'_>) {
        self.put_hashed(&New { item, leaf: None }, hash_of(item));
    }

    /// The same of the only item of a leaf, whose hash is known. Its value is neither read nor copied.
    pub(super) fn put_leaf(&mut self, leaf: &Leaf, hash: u64) {
        self.put_hashed(&New { item: leaf.item(0), leaf: Some(leaf) }, hash);
    }

    #[inline]
    fn put_hashed(&mut self, new: &New<'_>, hash: u64) {
        let item = new.item;
        self.charge_change(item.size());
        let (before, Self { kind, items, index, totals, trailing, .. }) = (self.len(), self);
        items.put_new(new, &mut |old| {
            if let Some(trail) = &mut trailing.0 {
                trail.replaced(old, item);
            }
            forget(*kind, old, totals, index);
        });
        if let Some(trail) = trailing.0.as_mut().filter(|_| items.len() > before) {
            trail.added(item);
        }
        totals.hash = totals.hash.wrapping_add(hash);
        totals.size += item.size();
        if *kind == Kind::SortedSet {
            index.put(scored(item), &mut |_| {});
        } else if deadlines::is_timed(*kind, item.order) {
            meter::charge(CHANGE_WORK);
            totals.timed += 1;
            if index.len() > 0 {
                deadlines::add_row(index, item);
            } else if totals.timed > UNINDEXED_MAX {
                let timed = items.items(items.len() - totals.timed..items.len());
                timed.for_each(|item| deadlines::add_row(index, item));
            }
        }
    }

    /// Returns whether there was such an item.
    pub(super) fn remove(&mut self, key: Key<'_>) -> bool {
        meter::charge_bytes(LOOKUP_WORK, key.1.len());
        let is_there = self.items.get(key).is_some();
        if is_there {
            self.remove_by(|items, removed| items.remove_key(key, removed));
        }
        is_there
    }

    /// Whether to copy these ranges of ranks rather than remove the rest. A copy takes memory while the call runs.
    pub(super) fn is_better_to_keep(&self, ranges: &[Range<usize>; 2]) -> bool {
        if ranges.iter().map(ExactSizeIterator::len).sum::<usize>() >= self.len() / 2 {
            return false;
        }
        let items = ranges.iter().flat_map(|ranks| self.ranked().items(ranks.clone()));
        let kept: usize = items.inspect(|_| meter::charge(2)).map(|item| item.size()).sum();
        kept <= (self.size() / 2).min(COPY_BYTES_MAX).max(self.size() / 8)
    }

    /// Keeps only the elements of these ranges of ranks, in time proportional to their number.
    pub(super) fn keep(&mut self, ranges: [Range<usize>; 2]) {
        let mut kept = Self::new(self.kind);
        for item in ranges.into_iter().flat_map(|ranks| self.ranked().items(ranks)) {
            kept.put(if self.kind == Kind::SortedSet {
                named(self.kind, item.into())
            } else {
                item
            });
        }
        kept.lazy_free = self.lazy_free.clone();
        let mut old = std::mem::replace(self, kept);
        if let Some(mut trail) = old.take_trail() {
            let old_cost = old.counts();
            trail.rebuilt(old, old_cost, self.counts());
            self.trailing.0 = Some(trail);
        }
    }

    /// Removes ranks of a collection without an index, but not all. It only hashes what goes, or what stays if that is less.
    pub(super) fn cut(&mut self, ranks: Range<usize>) {
        let old = self.clone();
        let sum = |ranks| {
            old.items.items(ranks).fold((0_u64, 0), |(hash, size), item| {
                meter::charge_bytes(HASH_WORK, item.size());
                (hash.wrapping_add(hash_of(item)), size + item.size())
            })
        };
        (self.totals.hash, self.totals.size) = if ranks.len() <= self.len() / 2 {
            let (hash, size) = sum(ranks.clone());
            (old.totals.hash.wrapping_sub(hash), old.size() - size)
        } else {
            let [before, behind] = [0..ranks.start, ranks.end..self.len()].map(sum);
            (before.0.wrapping_add(behind.0), before.1 + behind.1)
        };
        meter::charge(CUT_WORK);
        self.items.cut(ranks);
        let costs = [old.counts(), self.counts()];
        if let Some(trail) = &mut self.trailing.0 {
            trail.cut(old, costs);
        }
    }

    /// Removes ranks that exist. Each element is charged and recorded as if it went alone, from the last one down.
    pub(super) fn remove_range(&mut self, ranks: Range<usize>) {
        // A cut joins no sparse leaves, so it suits only the front of a stream, behind the header.
        let is_cut = self.kind == Kind::Stream
            && ranks.start == 1
            && CUT_ITEMS.contains(&ranks.len())
            && self.items.items(ranks.clone()).map(|it| it.size()).sum::<usize>()
                <= meter::STEP_BYTES;
        if !is_cut {
            return ranks.rev().for_each(|rank| self.remove_at(rank));
        }
        for item in self.items.items(ranks.clone()).rev() {
            if let Some(trail) = &mut self.trailing.0 {
                trail.dropped(item);
            }
            forget(self.kind, item, &mut self.totals, &mut self.index);
            self.charge_change(item.size());
        }
        self.items.cut(ranks);
    }

    pub(super) fn remove_at(&mut self, mut rank: usize) {
        if self.kind == Kind::SortedSet {
            rank = self.items.rank(key_of(self.kind, self.index.at(rank).name));
        }
        self.remove_item(rank);
    }

    fn remove_item(&mut self, rank: usize) {
        self.remove_by(|items, removed| items.remove(rank, removed));
    }

    /// Accounts for the item that `remove` takes out of `items` and shows.
    fn remove_by(&mut self, remove: impl FnOnce(&mut Tree, &mut dyn FnMut(Item<'_>))) {
        let (before, Self { kind, items, index, totals, trailing, .. }) = (self.size(), &mut *self);
        remove(items, &mut |old| {
            if let Some(trail) = &mut trailing.0 {
                trail.dropped(old);
            }
            forget(*kind, old, totals, index);
        });
        self.charge_change(before - self.size());
    }

    /// Inserts an element into a list, before the one at `rank`.
    pub(super) fn insert(&mut self, rank: usize, value: &[u8]) {
        let mut reach = 0;
        let (window, (first, step)) = loop {
            let window = rank.saturating_sub(reach)..self.len().min(rank + reach);
            match self.labels_for(&window) {
                Some(labels) => break (window, labels),
                None => reach = (reach * 2).max(1),
            }
        };
        if window.is_empty() {
            return self.put(Item { order: first, name: &[], value });
        }
        let moved: Vec<Vec<u8>> = self.items.items(window.clone()).map(|it| it.joined()).collect();
        window.clone().for_each(|_| self.remove_item(window.start));
        let (before, after) = moved.split_at(rank - window.start);
        let [before, after] = [before, after].map(|part| part.iter().map(Vec::as_slice));
        for (value, number) in before.chain([value]).chain(after).zip(0..) {
            self.put(Item { order: first + number * step, name: &[], value });
        }
    }

    /// The first label and the step for the elements of `window` and one more, if there is room. Larger windows
    /// demand wider gaps, which keeps the amortised cost logarithmic.
    fn labels_for(&self, window: &Range<usize>) -> Option<(u64, u64)> {
        let count = window.len() as u64 + 1;
        let below = window.start.checked_sub(1).map(|rank| self.items.at(rank).order);
        let above = (window.end < self.len()).then(|| self.items.at(window.end).order);
        let first = match (below, above) {
            (None, None) => FIRST_LABEL,
            (None, Some(above)) => above.checked_sub(count * LABEL_STEP)?,
            (Some(below), None) => {
                below.checked_add(count * LABEL_STEP).map(|_| below + LABEL_STEP)?
            }
            (Some(below), Some(above)) => {
                let step = (above - below) / (count + 1);
                return (step >= count.min(LABEL_STEP / 2)).then_some((below + step, step));
            }
        };
        Some((first, LABEL_STEP))
    }
}

impl Held<'_> {
    #[inline]
    pub(super) fn to_mut(&mut self) -> &mut Large {
        match self {
            Self::InPlace(large) => large,
            Self::Owned(large) => large,
            Self::Shared(_) => {
                *self = self.clone();
                self.to_mut()
            }
        }
    }
}

impl Clone for Held<'_> {
    fn clone(&self) -> Self {
        Self::Owned(Box::new(Large::clone(self)))
    }
}

impl Deref for Held<'_> {
    type Target = Large;

    #[inline]
    fn deref(&self) -> &Large {
        match self {
            Self::Shared(large) => large,
            Self::InPlace(large) => large,
            Self::Owned(large) => large,
        }
    }
}

impl Drop for Large {
    fn drop(&mut self) {
        self.lazy_free.discard(&mut self.items);
        self.lazy_free.discard(&mut self.index);
    }
}

fn forget(kind: Kind, item: Item<'_>, totals: &mut Totals, index: &mut Tree) {
    totals.hash = totals.hash.wrapping_sub(hash_of(item));
    totals.size -= item.size();
    if kind == Kind::SortedSet {
        index.remove_key(scored(item).key(), &mut |_| {});
    } else if deadlines::is_timed(kind, item.order) {
        meter::charge(CHANGE_WORK);
        totals.timed -= 1;
        if index.len() > 0 {
            deadlines::remove_row(index, item);
        }
    }
}

/// A hash has 48 bits, so that clients whose numbers are doubles can hold a cursor.
pub(super) fn key_of(kind: Kind, name: &[u8]) -> Key<'_> {
    match kind {
        Kind::Stream => (StreamId::from_bytes(name).parts()[0], name),
        _ if name.len() > VALUE_MAX => (hash_of_name(NAME_SEED, name) >> 16, name),
        _ => (content_hash::of_bytes(NAME_SEED, name) >> 16, name),
    }
}

pub(super) fn named(kind: Kind, Element { name, value }: Element<'_>) -> Item<'_> {
    Item { order: key_of(kind, name).0, name, value }
}

fn scored(item: Item<'_>) -> Item<'_> {
    Item { order: score::order(score::read(item.value)), ..item }
}

pub(super) fn hash_of(item: Item<'_>) -> u64 {
    if item.is_long() {
        return item.long_hash();
    }
    content_hash::of_bytes(content_hash::of_bytes(item.order, item.name), item.value)
}

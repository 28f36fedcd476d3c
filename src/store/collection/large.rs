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

use super::deadlines::UNINDEXED_DEADLINES_MAX;
use super::element::{Element, Kind};
use super::undo_log::UndoStep;
use super::{deadlines, score, undo_log};
use crate::encoding::content_hash;
use crate::relocation::Relocation;
use crate::tree::{
    Growth, Item, Key, LazyFreeHandle, Leaf, NewItem, PartialItem, SEARCH_BATCH, Tree, TreeSearch,
    hash_long_name,
};

const NAME_HASH_SEED: u64 = 0x3c6e_f372_fe94_f82b;

/// The metered cost, in instructions, of finding an item in a tree.
pub(super) const LOOKUP_CPU_COST: u64 = 50;

/// The metered cost, in instructions, of adding or removing an item in one tree.
const CHANGE_CPU_COST: u64 = 120;

/// The metered cost, in instructions, of one item of a tree that is built in one piece.
const BULK_LOAD_CPU_COST: u64 = 8;

/// The base CPU costs charged for hashing an item, and for copying the tree nodes at both ends of a removed range.
const ITEM_HASHING_CPU_COST: u64 = 4;
const BULK_REMOVE_CPU_COST: u64 = 1_000;

/// How many adjacent elements are removed in one bulk operation. For fewer, rebuilding a tree leaf is not worth it.
/// More would take too long, because a bulk removal cannot pause for other work.
const BULK_REMOVE_LEN_RANGE: Range<usize> = 16..256;

/// A trim may rebuild a collection by copying the elements that it keeps. This limits the bytes copied, unless they are
/// only a small fraction of the collection.
const TRIM_COPY_BYTES_MAX: usize = 8 << 20;

/// The sort key of a list's first element, and the gap between the sort keys of pushed elements.
const FIRST_LIST_SORT_KEY: u64 = 1 << 63;
const LIST_SORT_KEY_GAP: u64 = 1 << 20;

/// A collection stored in copy-on-write trees, which makes it cheap to clone.
#[derive(Clone)]
pub(crate) struct LargeCollection {
    pub(super) kind: Kind,
    pub(super) items: Tree,
    /// The index of a sorted set by score, or of a hash by field deadline. May be empty if a hash has few deadlines.
    pub(super) secondary_index: Tree,
    totals: ElementTotals,
    /// The chunks received so far of an element above 1 MiB that is being transferred.
    pub(super) partial_item: Option<Box<PartialItem>>,
    lazy_free_handle: LazyFreeHandle,
    undo_log: ActiveUndoLog,
}

/// A large collection that is borrowed for reading, borrowed for an in-place change, or owned.
pub(crate) enum LargeCollectionRef<'a> {
    ReadOnly(&'a LargeCollection),
    BorrowedMut(&'a mut LargeCollection),
    Owned(Box<LargeCollection>),
}

pub(crate) type UndoLog = undo_log::UndoLog<LargeCollection>;

/// The undo log that records a collection's changes, if any. Clones start without one.
#[derive(Default)]
struct ActiveUndoLog(Option<Box<UndoLog>>);

impl Clone for ActiveUndoLog {
    fn clone(&self) -> Self {
        Self(None)
    }
}

#[derive(Clone, Copy, Default)]
struct ElementTotals {
    hash: u64,
    name_and_value_bytes: usize,
    expiring_fields: usize,
}

impl ElementTotals {
    #[inline]
    const fn add(&mut self, item: Item<'_>, hash: u64) {
        self.hash = self.hash.wrapping_add(hash);
        self.name_and_value_bytes += item.size();
    }
}

impl LargeCollection {
    pub(crate) fn new(kind: Kind) -> Self {
        let (items, secondary_index, totals, partial_item, lazy_free_handle, undo_log) =
            Default::default();
        Self { kind, items, secondary_index, totals, partial_item, lazy_free_handle, undo_log }
    }

    /// Builds a collection from its items in the order of their keys, and a sorted set's again in that of their scores.
    pub(super) fn from_sorted<'a>(
        kind: Kind,
        items: impl Iterator<Item = Item<'a>>,
        by_score: impl Iterator<Item = Item<'a>>,
    ) -> Self {
        let charge = |item: &Item<'_>| meter::charge_bytes(BULK_LOAD_CPU_COST, 2 * item.size());
        let mut large = Self::new(kind);
        let (growth, totals) = (large.growth(), &mut large.totals);
        let items = items.inspect(charge).inspect(|&item| totals.add(item, item_hash(item)));
        large.items.append_sorted(items, growth);
        large.secondary_index.append_sorted(by_score.inspect(charge), Growth::Anywhere);
        large
    }

    #[inline]
    pub(crate) const fn kind(&self) -> Kind {
        self.kind
    }

    #[inline]
    pub(crate) const fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns the bytes of all elements if they are stored in a single block.
    #[inline]
    pub(crate) fn contents_if_single_block(&self) -> Option<&[u8]> {
        self.items.contents_if_single_block()
    }

    #[inline]
    pub(super) const fn expiring_count(&self) -> usize {
        self.totals.expiring_fields
    }

    /// Drops the first `count` items, but not all, and the index. Afterwards the collection serves only to encode its
    /// remaining items, and to estimate their memory.
    pub(super) fn release_first_items(&mut self, count: usize) {
        self.totals.name_and_value_bytes -=
            self.items.items(0..count).map(|it| it.size()).sum::<usize>();
        self.items.remove_range(0..count);
        self.lazy_free_handle.discard(&mut self.secondary_index);
    }

    /// Whether only the first chunks of a long element have arrived.
    pub(crate) const fn has_partial_item(&self) -> bool {
        self.partial_item.is_some()
    }

    /// The sum of the elements' hashes.
    #[inline]
    pub(crate) fn hash(&self) -> u64 {
        let unfinished = self.partial_item.as_deref().map_or(0, PartialItem::hash);
        self.totals.hash.wrapping_add(unfinished)
    }

    pub(crate) fn recomputed_hash(&self) -> u64 {
        let unfinished = self.partial_item.as_deref().map_or(0, PartialItem::recomputed_hash);
        self.items.items(0..self.len()).map(item_hash).fold(unfinished, u64::wrapping_add)
    }

    /// Returns the total size of the elements' names and values, in bytes.
    #[inline]
    pub(super) const fn data_bytes(&self) -> usize {
        self.totals.name_and_value_bytes
    }

    #[inline]
    pub(super) fn trees_per_element(&self) -> u64 {
        if self.kind == Kind::SortedSet { 2 } else { 1 }
    }

    pub(super) const fn is_list_or_stream(&self) -> bool {
        matches!(self.kind, Kind::List | Kind::Stream)
    }

    const fn growth(&self) -> Growth {
        if self.is_list_or_stream() { Growth::AtTheEnds } else { Growth::Anywhere }
    }

    pub(crate) fn begin_undo_log(&mut self, log: Box<UndoLog>) {
        self.undo_log.0 = Some(log);
    }

    /// Stops recording changes, and returns the undo log if one was started.
    pub(crate) const fn take_undo_log(&mut self) -> Option<Box<UndoLog>> {
        self.undo_log.0.take()
    }

    /// Reverts the changes in the most recent undo log. Items that an earlier log has [saved](undo_log::SavedItemKeys) are
    /// restored only when that log is undone too.
    pub(crate) fn undo(&mut self, log: UndoLog) {
        for step in log.into_steps() {
            match step {
                UndoStep::Added { sort_key: order, name } => _ = self.remove((order, &name)),
                UndoStep::Removed { sort_key: order, name_size, bytes } => {
                    let (name, value) = bytes.split_at(name_size);
                    self.put(Item { order, name, value });
                }
                // There is nothing to undo. Still charge the instructions, so that old log entries replay at the same cost.
                UndoStep::SavedItemOverwritten { item_size } => {
                    self.charge_change_cost(item_size);
                }
                UndoStep::CollectionRebuilt(old) => *self = *old,
            }
        }
    }

    fn charge_change_cost(&self, size: usize) {
        let work = if self.is_list_or_stream() {
            CHANGE_CPU_COST / 4
        } else {
            CHANGE_CPU_COST * self.trees_per_element()
        };
        meter::charge_bytes(work, 2 * size);
    }

    pub(crate) fn set_lazy_free(&mut self, lazy_free: LazyFreeHandle) {
        self.lazy_free_handle = lazy_free;
    }

    /// Starts an incremental search for the element `name` in a hash, set or sorted set.
    pub(crate) fn search_for_element<'a>(&'a self, name: &'a [u8]) -> Option<TreeSearch<'a>> {
        TreeSearch::begin(&self.items, tree_key(self.kind, name))
    }

    pub(crate) fn search_score_index<'a>(&'a self, member: Item<'a>) -> Option<TreeSearch<'a>> {
        TreeSearch::begin(&self.secondary_index, score_keyed_item(member).key())
    }

    /// Starts a search for the position that a sorted set member would have with this score.
    pub(crate) fn search_for_score<'a>(
        &'a self,
        score: f64,
        name: &'a [u8],
    ) -> Option<TreeSearch<'a>> {
        TreeSearch::begin(&self.secondary_index, (score::sort_key(score), name))
    }

    /// Returns the tree that defines the ranks seen by commands: the score index for a sorted set.
    pub(super) fn rank_tree(&self) -> &Tree {
        if self.kind == Kind::SortedSet { &self.secondary_index } else { &self.items }
    }

    /// Adds or replaces an item.
    pub(super) fn put(&mut self, item: Item<'_>) {
        self.put_with_hash(&NewItem { item, prebuilt_leaf: None }, item_hash(item));
    }

    /// Whether [`Self::append`] can take `item` behind the `run` so far.
    #[inline]
    pub(super) fn can_append(&self, run: &[Item<'_>], item: Item<'_>) -> bool {
        let key = item.key();
        !deadlines::has_deadline(self.kind, item.order)
            && run.last().map_or_else(|| self.items.ends_before(key), |last| last.key() < key)
    }

    /// Moves `run` to the end, with the effect and the charge of a [`Self::put`] of each item.
    pub(super) fn append(&mut self, run: &mut Vec<Item<'_>>) {
        for &item in &*run {
            self.charge_change_cost(item.size());
            self.totals.add(item, item_hash(item));
            if let Some(log) = &mut self.undo_log.0 {
                log.record_insert(item);
            }
        }
        self.items.append_sorted(run.iter().copied(), self.growth());
        if self.kind == Kind::SortedSet {
            for item in &mut *run {
                *item = score_keyed_item(*item);
            }
            run.sort_unstable_by_key(Item::key);
            let index = &mut self.secondary_index;
            if run.first().is_some_and(|first| index.ends_before(first.key())) {
                index.append_sorted(run.iter().copied(), Growth::Anywhere);
            } else {
                for batch in run.chunks(SEARCH_BATCH) {
                    let mut searches: [_; SEARCH_BATCH] =
                        std::array::from_fn(|at| TreeSearch::begin(index, batch.get(at)?.key()));
                    TreeSearch::prefetch_paths(&mut searches);
                    for &item in batch {
                        index.put(item, &mut |_| {});
                    }
                }
            }
        }
        run.clear();
    }

    /// Adds or replaces the only item of `leaf`, whose hash is given. The value is neither read nor copied.
    pub(super) fn put_prebuilt_leaf(&mut self, leaf: &Leaf, hash: u64) {
        self.put_with_hash(&NewItem { item: leaf.item(0), prebuilt_leaf: Some(leaf) }, hash);
    }

    #[inline]
    fn put_with_hash(&mut self, new: &NewItem<'_>, hash: u64) {
        let item = new.item;
        self.charge_change_cost(item.size());
        let (before, Self { kind, items, secondary_index, totals, undo_log, .. }) =
            (self.len(), self);
        items.put_prebuilt(new, &mut |old| {
            if let Some(log) = &mut undo_log.0 {
                log.record_overwrite(old, item);
            }
            update_after_removal(*kind, old, totals, secondary_index);
        });
        if let Some(log) = undo_log.0.as_mut().filter(|_| items.len() > before) {
            log.record_insert(item);
        }
        totals.add(item, hash);
        if *kind == Kind::SortedSet {
            secondary_index.put(score_keyed_item(item), &mut |_| {});
        } else if deadlines::has_deadline(*kind, item.order) {
            meter::charge(CHANGE_CPU_COST);
            totals.expiring_fields += 1;
            if secondary_index.len() > 0 {
                deadlines::add_to_deadline_index(secondary_index, item);
            } else if totals.expiring_fields > UNINDEXED_DEADLINES_MAX {
                let timed = items.items(items.len() - totals.expiring_fields..items.len());
                timed.for_each(|item| deadlines::add_to_deadline_index(secondary_index, item));
            }
        }
    }

    /// Removes the item with `key`, and returns whether it existed.
    pub(super) fn remove(&mut self, key: Key<'_>) -> bool {
        meter::charge_bytes(LOOKUP_CPU_COST, key.1.len());
        let exists = self.items.get(key).is_some();
        if exists {
            self.remove_and_update_totals(|items, removed| items.remove_key(key, removed));
        }
        exists
    }

    /// Returns whether to rebuild the collection from the kept ranges instead of removing the rest. Rebuilding needs
    /// extra memory.
    pub(super) fn should_rebuild(&self, ranges: &[Range<usize>; 2]) -> bool {
        if ranges.iter().map(ExactSizeIterator::len).sum::<usize>() >= self.len() / 2 {
            return false;
        }
        let items = ranges.iter().flat_map(|ranks| self.rank_tree().items(ranks.clone()));
        let kept: usize = items.inspect(|_| meter::charge(2)).map(|item| item.size()).sum();
        kept <= (self.data_bytes() / 2).min(TRIM_COPY_BYTES_MAX).max(self.data_bytes() / 8)
    }

    /// Keeps only the elements in the given position ranges, in time proportional to the number kept.
    pub(super) fn retain_ranges(&mut self, ranges: [Range<usize>; 2]) {
        let mut kept = Self::new(self.kind);
        for item in ranges.into_iter().flat_map(|ranks| self.rank_tree().items(ranks)) {
            let is_by_score = self.kind == Kind::SortedSet;
            kept.put(if is_by_score { name_keyed_item(self.kind, item.into()) } else { item });
        }
        kept.lazy_free_handle = self.lazy_free_handle.clone();
        let mut old = std::mem::replace(self, kept);
        if let Some(mut log) = old.take_undo_log() {
            let old_cost = old.memory_cost();
            log.record_rebuild(old, old_cost, self.memory_cost());
            self.undo_log.0 = Some(log);
        }
    }

    /// Removes the items at positions `ranks`. The content hash is updated from the removed or the remaining items,
    /// whichever are fewer. The collection must have no secondary index, and must not become empty.
    pub(super) fn bulk_remove(&mut self, ranks: Range<usize>) {
        let old = self.clone();
        let sum = |ranks| {
            old.items.items(ranks).fold((0_u64, 0), |(hash, size), item| {
                meter::charge_bytes(ITEM_HASHING_CPU_COST, item.size());
                (hash.wrapping_add(item_hash(item)), size + item.size())
            })
        };
        (self.totals.hash, self.totals.name_and_value_bytes) = if ranks.len() <= self.len() / 2 {
            let (hash, size) = sum(ranks.clone());
            (old.totals.hash.wrapping_sub(hash), old.data_bytes() - size)
        } else {
            let [before, after] = [0..ranks.start, ranks.end..self.len()].map(sum);
            (before.0.wrapping_add(after.0), before.1 + after.1)
        };
        meter::charge(BULK_REMOVE_CPU_COST);
        self.items.remove_range(ranks);
        let costs = [old.memory_cost(), self.memory_cost()];
        if let Some(log) = &mut self.undo_log.0 {
            log.record_bulk_removal(old, costs);
        }
    }

    /// Removes the elements in `ranks`, which must exist. The CPU charge and the undo log are the same as for removing
    /// them one by one, last first.
    pub(super) fn remove_range(&mut self, ranks: Range<usize>) {
        // Removing a whole range at once can leave nearly empty tree leaves behind. So do it only when trimming a
        // stream's oldest entries, which start at rank 1, after the header.
        let is_cut = self.kind == Kind::Stream
            && ranks.start == 1
            && BULK_REMOVE_LEN_RANGE.contains(&ranks.len())
            && self.items.items(ranks.clone()).map(|it| it.size()).sum::<usize>()
                <= meter::BYTES_BETWEEN_YIELD_CHECKS;
        if !is_cut {
            return ranks.rev().for_each(|rank| self.remove_at(rank));
        }
        for item in self.items.items(ranks.clone()).rev() {
            if let Some(log) = &mut self.undo_log.0 {
                log.record_removal(item);
            }
            update_after_removal(self.kind, item, &mut self.totals, &mut self.secondary_index);
            self.charge_change_cost(item.size());
        }
        self.items.remove_range(ranks);
    }

    pub(super) fn remove_at(&mut self, mut rank: usize) {
        if self.kind == Kind::SortedSet {
            rank = self.items.rank(tree_key(self.kind, self.secondary_index.item_at(rank).name));
        }
        self.remove_item(rank);
    }

    fn remove_item(&mut self, rank: usize) {
        self.remove_and_update_totals(|items, removed| items.remove(rank, removed));
    }

    /// Removes an item through the `remove` closure, then updates the size, hash, secondary index and undo log.
    fn remove_and_update_totals(
        &mut self,
        remove: impl FnOnce(&mut Tree, &mut dyn FnMut(Item<'_>)),
    ) {
        let (before, Self { kind, items, secondary_index, totals, undo_log, .. }) =
            (self.data_bytes(), &mut *self);
        remove(items, &mut |old| {
            if let Some(log) = &mut undo_log.0 {
                log.record_removal(old);
            }
            update_after_removal(*kind, old, totals, secondary_index);
        });
        self.charge_change_cost(before - self.data_bytes());
    }

    /// Inserts an element into a list, before the one at `rank`.
    pub(super) fn insert(&mut self, rank: usize, value: &[u8]) {
        let mut radius = 0;
        let (window, (first, step)) = loop {
            let window = rank.saturating_sub(radius)..self.len().min(rank + radius);
            match self.find_sort_key_spacing(&window) {
                Some(labels) => break (window, labels),
                None => radius = (radius * 2).max(1),
            }
        };
        if window.is_empty() {
            return self.put(Item { order: first, name: &[], value });
        }
        let moved: Vec<Vec<u8>> =
            self.items.items(window.clone()).map(|it| it.concat_name_value()).collect();
        window.clone().for_each(|_| self.remove_item(window.start));
        let (before, after) = moved.split_at(rank - window.start);
        let [before, after] = [before, after].map(|part| part.iter().map(Vec::as_slice));
        for (value, number) in before.chain([value]).chain(after).zip(0..) {
            self.put(Item { order: first + number * step, name: &[], value });
        }
    }

    /// Finds evenly spaced sort keys for the list elements in `window` plus one to insert. Returns the first key and
    /// the gap, or `None` if too crowded. Larger windows need wider gaps, which keeps inserts amortised O(log n).
    fn find_sort_key_spacing(&self, window: &Range<usize>) -> Option<(u64, u64)> {
        let count = window.len() as u64 + 1;
        let below = window.start.checked_sub(1).map(|rank| self.items.item_at(rank).order);
        let above = (window.end < self.len()).then(|| self.items.item_at(window.end).order);
        let first = match (below, above) {
            (None, None) => FIRST_LIST_SORT_KEY,
            (None, Some(above)) => above.checked_sub(count * LIST_SORT_KEY_GAP)?,
            (Some(below), None) => {
                below.checked_add(count * LIST_SORT_KEY_GAP).map(|_| below + LIST_SORT_KEY_GAP)?
            }
            (Some(below), Some(above)) => {
                let step = (above - below) / (count + 1);
                return (step >= count.min(LIST_SORT_KEY_GAP / 2)).then_some((below + step, step));
            }
        };
        Some((first, LIST_SORT_KEY_GAP))
    }

    /// Relocates the items, and then the index, whose positions follow theirs. Returns the position to go on at.
    pub(crate) fn relocate(&mut self, from: usize, step: &mut Relocation<'_>) -> Option<usize> {
        let len = self.items.len();
        let within_items = self.items.relocate(from, step);
        within_items
            .or_else(|| Some(len + self.secondary_index.relocate(from.saturating_sub(len), step)?))
    }
}

impl LargeCollectionRef<'_> {
    #[inline]
    pub(super) fn to_mut(&mut self) -> &mut LargeCollection {
        match self {
            Self::BorrowedMut(large) => large,
            Self::Owned(large) => large,
            Self::ReadOnly(_) => {
                *self = self.clone();
                self.to_mut()
            }
        }
    }
}

impl Clone for LargeCollectionRef<'_> {
    fn clone(&self) -> Self {
        Self::Owned(Box::new(LargeCollection::clone(self)))
    }
}

impl Deref for LargeCollectionRef<'_> {
    type Target = LargeCollection;

    #[inline]
    fn deref(&self) -> &LargeCollection {
        match self {
            Self::ReadOnly(large) => large,
            Self::BorrowedMut(large) => large,
            Self::Owned(large) => large,
        }
    }
}

impl Drop for LargeCollection {
    fn drop(&mut self) {
        self.lazy_free_handle.discard(&mut self.items);
        self.lazy_free_handle.discard(&mut self.secondary_index);
    }
}

fn update_after_removal(kind: Kind, item: Item<'_>, totals: &mut ElementTotals, index: &mut Tree) {
    totals.hash = totals.hash.wrapping_sub(item_hash(item));
    totals.name_and_value_bytes -= item.size();
    if kind == Kind::SortedSet {
        index.remove_key(score_keyed_item(item).key(), &mut |_| {});
    } else if deadlines::has_deadline(kind, item.order) {
        meter::charge(CHANGE_CPU_COST);
        totals.expiring_fields -= 1;
        if index.len() > 0 {
            deadlines::remove_from_deadline_index(index, item);
        }
    }
}

/// Returns an element's tree key. Name hashes have 48 bits, so that a scan cursor fits in a client's double.
#[inline]
pub(super) fn tree_key(kind: Kind, name: &[u8]) -> Key<'_> {
    match kind {
        Kind::Stream => (StreamId::from_bytes(name).parts()[0], name),
        _ if name.len() > VALUE_MAX => (hash_long_name(NAME_HASH_SEED, name) >> 16, name),
        _ => (content_hash::of_bytes(NAME_HASH_SEED, name) >> 16, name),
    }
}

#[inline]
pub(super) fn name_keyed_item(kind: Kind, Element { name, value }: Element<'_>) -> Item<'_> {
    Item { order: tree_key(kind, name).0, name, value }
}

/// Returns the item that `value` becomes when it is pushed behind `rank` others that were pushed to a new list.
pub(super) const fn list_item(rank: u64, value: &[u8]) -> Item<'_> {
    Item { order: FIRST_LIST_SORT_KEY + rank * LIST_SORT_KEY_GAP, name: &[], value }
}

fn score_keyed_item(item: Item<'_>) -> Item<'_> {
    Item { order: score::sort_key(score::decode(item.value)), ..item }
}

#[inline(always)]
#[expect(
    clippy::inline_always,
    reason = "the hashes of consecutive items are then computed side by side"
)]
pub(super) fn item_hash(item: Item<'_>) -> u64 {
    if item.needs_chunking() {
        return item.sum_of_chunk_hashes();
    }
    content_hash::of_bytes(content_hash::of_bytes(item.order, item.name), item.value)
}

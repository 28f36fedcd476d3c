//! The undo log for in-place changes to a large collection.
//!
//! A clone would also work, but each write would then copy a path of nodes. The log holds only removed items, so a
//! transaction can empty a collection when memory is full.
//!
//! A short command can overwrite one long item many times, as when `HEXPIRE` repeats a field. Undoing needs only the
//! oldest value, so a call with a large log tracks which items it has saved and does not copy them again.

use sunstar_base::ReplayRules;
use sunstar_base::collections::Set;
use sunstar_meter as meter;

use crate::allocation::MemoryCost;
use crate::tree::{Item, ShortBytes};

/// The approximate memory overhead of one undo step, excluding the item's bytes.
const UNDO_STEP_OVERHEAD: u64 = 64;

/// The approximate bytes of shared tree nodes that are copied when a command removes many items and then writes.
const BULK_REMOVE_COPY_BYTES: u64 = 16 << 10;

/// Above this undo journal size, an item that is overwritten repeatedly is saved only once. Below it, ordinary writes
/// skip the lookup that this needs.
const SAVE_ITEMS_ONCE_ABOVE_BYTES: u64 = 1 << 20;

/// Items up to this many bytes are always copied, because tracking them for deduplication would take as much memory.
const SMALL_ITEM_BYTES: usize = 128;

/// The most undo steps for which a cleared undo log keeps its allocation.
const REUSED_CAPACITY_MAX: usize = 16;

/// The undo steps of one command on a collection of type `C`.
pub(crate) struct UndoLog<C> {
    /// The first undo step, stored inline because most commands have only one.
    first_step: Option<UndoStep<C>>,
    steps_after_first: Vec<UndoStep<C>>,
    /// The undo log's estimated size. It decides whether commands are rejected, so all replicas must agree on it. Under
    /// older cluster versions it therefore still counts duplicate copies that are no longer made.
    bytes: u64,
    /// The bytes that the running command's undo journal already used when this collection's undo log was started.
    journal_bytes: u64,
    saved_items: SavedItemKeys,
    rules: ReplayRules,
}

/// The items that the current call has already saved for undo, identified by sort key and name.
#[derive(Default)]
pub(crate) struct SavedItemKeys(Set<(u64, Box<[u8]>)>);

/// The bytes of an item saved for undo, stored inline if the undo step then stays within [`UNDO_STEP_OVERHEAD`].
type UndoItemBytes = ShortBytes<46, Box<[u8]>>;

pub(super) enum UndoStep<C> {
    /// An element was added to the collection without replacing another.
    Added { sort_key: u64, name: UndoItemBytes },
    /// This item was removed or replaced. Its name is the first `name_size` bytes.
    Removed { sort_key: u64, name_size: usize, bytes: UndoItemBytes },
    /// An item was overwritten by one of the same size. Its original value is already saved (see [`SavedItemKeys`]).
    SavedItemOverwritten { item_size: usize },
    /// The collection was rebuilt from a subset of its items. Holds the old collection.
    CollectionRebuilt(Box<C>),
}

impl SavedItemKeys {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<C> UndoLog<C> {
    /// Creates an empty undo log for one collection. `journal_bytes` and `saved_items` describe what the command has
    /// saved for rollback so far. Reuses `spare`, which must be [cleared](Self::clear).
    pub(crate) fn new(
        journal_bytes: u64,
        saved_items: SavedItemKeys,
        rules: ReplayRules,
        spare: Option<Box<Self>>,
    ) -> Box<Self> {
        let Some(mut log) = spare else {
            let (first_step, steps_after_first) = (None, Vec::new());
            let log =
                Self { first_step, steps_after_first, bytes: 0, journal_bytes, saved_items, rules };
            return Box::new(log);
        };
        assert!(log.first_step.is_none(), "a spare trail has steps");
        (log.bytes, log.journal_bytes, log.saved_items, log.rules) =
            (0, journal_bytes, saved_items, rules);
        log
    }

    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Takes the keys of the items already saved for undo, so the command's next edit need not copy those items again.
    pub(crate) fn take_saved_items(&mut self) -> SavedItemKeys {
        std::mem::take(&mut self.saved_items)
    }

    pub(super) fn record_insert(&mut self, item: Item<'_>) {
        self.bytes += UNDO_STEP_OVERHEAD + item.name.len() as u64;
        let name = UndoItemBytes::from_item_name(item);
        self.push(UndoStep::Added { sort_key: item.order, name });
    }

    pub(super) fn record_removal(&mut self, item: Item<'_>) {
        let Item { order, name, .. } = item;
        self.bytes += UNDO_STEP_OVERHEAD + item.size() as u64;
        let bytes = UndoItemBytes::from_item(item);
        self.push(UndoStep::Removed { sort_key: order, name_size: name.len(), bytes });
    }

    pub(super) fn record_overwrite(&mut self, old: Item<'_>, new: Item<'_>) {
        let item_size = old.size();
        let is_searched = self.journal_bytes + self.bytes >= SAVE_ITEMS_ONCE_ABOVE_BYTES
            && item_size > SMALL_ITEM_BYTES
            && item_size == new.size();
        let name = Item { value: &[], ..old };
        if !is_searched || self.saved_items.0.insert((old.order, name.concat_name_value().into())) {
            return self.record_removal(old);
        }
        let saved = if self.rules.bounds_repeated_arguments() { 0 } else { item_size as u64 };
        self.bytes += UNDO_STEP_OVERHEAD + saved;
        self.push(UndoStep::SavedItemOverwritten { item_size });
    }

    /// Saves the `old` collection so that rebuilding it can be undone. Both copies count as used memory, less a seventh
    /// of the bytes removed. That discount lets a large trim succeed even when memory is full.
    pub(super) fn record_rebuild(&mut self, old: C, old_cost: MemoryCost, new_cost: MemoryCost) {
        let (old_cost, new_cost) = (old_cost.bytes_for(self.rules), new_cost.bytes_for(self.rules));
        let removed = old_cost.saturating_sub(new_cost);
        self.bytes += UNDO_STEP_OVERHEAD + removed + new_cost.saturating_sub(removed / 7);
        self.push(UndoStep::CollectionRebuilt(Box::new(old)));
    }

    /// Saves the `old` collection to undo a bulk removal. Its remaining items stay shared, except in a few tree nodes.
    pub(super) fn record_bulk_removal(&mut self, old: C, [old_cost, new_cost]: [MemoryCost; 2]) {
        self.bytes += BULK_REMOVE_COPY_BYTES
            + old_cost.bytes_for(self.rules).saturating_sub(new_cost.bytes_for(self.rules));
        self.push(UndoStep::CollectionRebuilt(Box::new(old)));
    }

    /// Returns the undo steps, newest first.
    pub(super) fn into_steps(self) -> impl Iterator<Item = UndoStep<C>> {
        self.first_step.into_iter().chain(self.steps_after_first).rev()
    }

    /// Frees the undo steps, yielding periodically, and keeps a small allocation for the next command.
    pub(crate) fn clear(&mut self) {
        self.first_step = None;
        meter::tick(8);
        self.steps_after_first.drain(..).for_each(|_| meter::tick(8));
        self.steps_after_first.shrink_to(REUSED_CAPACITY_MAX);
    }

    #[inline]
    fn push(&mut self, step: UndoStep<C>) {
        match self.first_step {
            None => self.first_step = Some(step),
            Some(_) => self.steps_after_first.push(step),
        }
    }
}

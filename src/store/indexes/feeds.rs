//! The index of feeds, by which a write finds the feed of its key. It is derived from the names of their definitions.

use std::collections::BTreeMap;
use std::rc::Rc;

use sunstar_base::Slot;

use crate::table::records::{FEED_DEFINITION_PREFIX, FEED_HISTORY_PREFIX};
use crate::table::{Name, Table};

/// Identifies a feed: the history of the changes to the keys with some prefix.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeedId {
    /// The slot of the feed's keys and records.
    pub slot: Slot,
    /// The database of the feed's keys, as clients number it.
    pub database: u8,
    /// What the feed's keys begin with.
    pub prefix: Rc<[u8]>,
}

/// The feeds of each slot that has any, sorted.
#[derive(Default)]
pub(crate) struct FeedIndex(BTreeMap<Slot, Vec<FeedId>>);

impl FeedId {
    /// Returns the feed that the entry `name` of `slot` defines, if it is a definition.
    #[inline]
    pub fn defined_by(slot: Slot, name: Name<'_>) -> Option<Self> {
        let &[FEED_DEFINITION_PREFIX, database, ref prefix @ ..] = name.key else { return None };
        name.is_internal.then(|| Self { slot, database, prefix: prefix.into() })
    }

    pub(crate) fn definition_name(&self) -> Vec<u8> {
        [&[FEED_DEFINITION_PREFIX, self.database], &*self.prefix].concat()
    }

    pub(crate) fn history_name(&self) -> Vec<u8> {
        [&[FEED_HISTORY_PREFIX, self.database], &*self.prefix].concat()
    }
}

impl FeedIndex {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[inline]
    pub(crate) fn in_slot(&self, slot: Slot) -> &[FeedId] {
        self.0.get(&slot).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &FeedId> {
        self.0.values().flatten()
    }

    /// Updates the index after the record `name` was written or removed.
    #[inline(never)]
    pub(crate) fn update(&mut self, slot: Slot, name: Name<'_>, exists: bool) {
        let Some(feed) = FeedId::defined_by(slot, name) else { return };
        let feeds = self.0.entry(slot).or_default();
        match feeds.binary_search(&feed) {
            Err(at) if exists => feeds.insert(at, feed),
            Ok(at) if !exists => _ = feeds.remove(at),
            _ => {}
        }
        if feeds.is_empty() {
            self.clear(slot);
        }
    }

    pub(crate) fn clear(&mut self, slot: Slot) {
        self.0.remove(&slot);
    }

    pub(crate) fn undo_clear(&mut self, slot: Slot, table: &Table) {
        if table.totals().internal_count > 0 {
            table.entries().for_each(|entry| self.update(slot, entry.name(), true));
        }
    }
}

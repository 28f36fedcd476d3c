//! The tables of 64 neighbouring slots: the unit that a snapshot shares.

use std::rc::Rc;

use sunstar_base::SLOT_COUNT;

use crate::collection::ValueDiffCursor;
use crate::indexes::{DatabaseMap, DatabaseSize, DatabaseSizes};
use crate::table::{Entry, Table};

/// The number of slots per page.
pub const PAGE_SLOTS: usize = 64;

/// The number of pages needed for all slots.
pub const PAGE_COUNT: usize = SLOT_COUNT as usize / PAGE_SLOTS;

/// All pages of slot tables. A page that is `None` holds no keys.
pub type Pages = Vec<Option<Rc<SlotPage>>>;

/// The tables of 64 neighbouring slots; a missing one holds no keys.
#[derive(Clone)]
pub struct SlotPage {
    pub(super) tables: [Option<Table>; PAGE_SLOTS],
    /// For each slot, the version of the last log entry that removed one of its keys. Not replicated.
    pub(super) last_key_removal_versions: [u64; PAGE_SLOTS],
    /// The wrapping sum of `last_key_removal_versions`.
    pub(super) removal_version_sum: u64,
    /// The keys in `tables`, by the database number that `page_map` gives.
    pub(super) database_sizes: DatabaseSizes,
    /// A copy of the page's `SWAPDB` mapping.
    pub(super) page_map: DatabaseMap,
    /// A copy of each slot's `SWAPDB` mapping, once one has any. `database_sizes` follows it.
    pub(super) slot_maps: Option<Box<[DatabaseMap; PAGE_SLOTS]>>,
}

impl SlotPage {
    pub(super) const EMPTY: Self = Self {
        tables: [const { None }; PAGE_SLOTS],
        last_key_removal_versions: [0; PAGE_SLOTS],
        removal_version_sum: 0,
        database_sizes: [(0, 0); _],
        page_map: DatabaseMap::IDENTITY,
        slot_maps: None,
    };

    #[inline]
    pub(super) fn slot_map(&self, index: usize) -> DatabaseMap {
        self.slot_maps.as_ref().map_or(DatabaseMap::IDENTITY, |maps| maps[index])
    }

    /// Returns the size of a database, as clients number it.
    #[inline]
    pub(super) fn database_size(&self, database: u8) -> DatabaseSize {
        self.database_sizes[usize::from(self.page_map.stored_number(database))]
    }

    /// Returns the counts to which the keys belong that the `index`th slot stores under a database number.
    #[inline]
    pub(super) fn database_size_mut(&mut self, index: usize, stored: u8) -> &mut DatabaseSize {
        let maps = self.slot_maps.as_ref();
        let database = maps.map_or(stored, |maps| maps[index].visible_number(stored));
        &mut self.database_sizes[usize::from(database)]
    }

    /// Records that the log entry with `version` has removed a key of this page's `index`th slot.
    #[inline]
    pub(super) const fn record_key_removal(&mut self, index: usize, version: u64) {
        let before = std::mem::replace(&mut self.last_key_removal_versions[index], version);
        self.removal_version_sum =
            self.removal_version_sum.wrapping_sub(before).wrapping_add(version);
    }

    /// Returns the entry at `position` in the table of this page's `index`th slot.
    #[inline]
    pub fn entry(&self, index: usize, position: usize) -> Option<&Entry> {
        self.tables[index].as_ref()?.entry(position)
    }

    /// Returns the table of this page's `index`th slot, if it has one.
    #[inline]
    pub const fn table(&self, index: usize) -> Option<&Table> {
        self.tables[index].as_ref()
    }

    /// Drops what a snapshot has written of its page: all before the entry at `position` of the `index`th slot, and that
    /// entry's value up to `within`. The rest can only be read by position.
    pub fn release_before(&mut self, index: usize, position: usize, within: &mut ValueDiffCursor) {
        self.tables[..index].fill(None);
        if let Some(table) = &mut self.tables[index] {
            table.release_before(position, within);
        }
    }

    pub(crate) fn into_tables(self) -> impl Iterator<Item = Table> {
        self.tables.into_iter().flatten()
    }

    /// Returns the memory of the largest table, which bounds the size of its allocations.
    pub(super) fn largest_table_bytes(&self) -> u64 {
        self.tables.iter().flatten().map(|it| it.totals().memory_bytes.bytes).max().unwrap_or(0)
    }

    pub(crate) fn key_count(&self) -> usize {
        self.tables.iter().flatten().map(Table::len).sum()
    }
}

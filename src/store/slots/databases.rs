//! Finding, counting and swapping the keys of numbered databases.

use std::ops::Range;

use sunstar_base::limits::DATABASES;
use sunstar_base::{Slot, SlotSet};

use super::page::{PAGE_COUNT, PAGE_SLOTS};
use super::tables::SlotTables;
use crate::indexes::{DATABASE_MAP_RECORD, DatabaseMap, DatabaseSize, DatabaseSizes};
use crate::table::{Entry, Location, Name};

/// The work of swapping two databases in one slot, in the meter's instructions.
const SLOT_SWAP_WORK: u64 = 64;

impl SlotTables {
    /// Returns the slot's mapping from client-visible to stored database numbers.
    pub fn database_map(&self, slot: Slot) -> DatabaseMap {
        let page = self.page(slot.position() / PAGE_SLOTS);
        page.map_or(DatabaseMap::IDENTITY, |it| it.database_map(slot.position() % PAGE_SLOTS))
    }

    /// Moves a slot's keys between its page's counts, if its `SWAPDB` mapping has changed.
    pub(super) fn follow_database_map(&mut self, slot: Slot) {
        if self.recorded_database_map(slot) != self.database_map(slot) {
            self.adjust_page_counts(slot, u64::strict_sub, u64::wrapping_sub);
            self.copy_database_map(slot);
            self.adjust_page_counts(slot, u64::strict_add, u64::wrapping_add);
        }
    }

    /// Updates the page's copy of a slot's mapping. The slot's keys must not be in the page's counts.
    pub(super) fn copy_database_map(&mut self, slot: Slot) {
        let map = self.recorded_database_map(slot);
        if map != self.database_map(slot) {
            let maps = &mut self.page_mut(slot).database_maps;
            maps.get_or_insert_with(|| Box::new([DatabaseMap::IDENTITY; _]))
                [slot.position() % PAGE_SLOTS] = map;
        }
    }

    fn recorded_database_map(&self, slot: Slot) -> DatabaseMap {
        let table = self.table(slot).filter(|_| self.database_stats.swapdb_slot_count > 0);
        table.map_or(DatabaseMap::IDENTITY, DatabaseMap::from_table)
    }

    /// Translates a client-visible key name into its stored location and name, taking `SWAPDB` into account.
    #[inline]
    pub(super) fn location_after_swapdb<'a>(
        &self,
        at: Location,
        name: Name<'a>,
    ) -> (Location, Name<'a>) {
        if self.database_stats.swapdb_slot_count == 0 || name.is_internal {
            return (at, name);
        }
        let name = self.key_name_after_swapdb(at.slot, name);
        (Location { hash: name.hash(), ..at }, name)
    }

    /// Translates a client-visible key name into its stored name, taking `SWAPDB` into account.
    #[inline(never)]
    pub fn key_name_after_swapdb<'a>(&self, slot: Slot, name: Name<'a>) -> Name<'a> {
        Name { database: self.database_map(slot).stored_number(name.database), ..name }
    }

    /// Returns the entry of `key` in each database that has it, even if expired.
    pub fn find_in_dbs<'a>(
        &'a self,
        slot: Slot,
        key: &[u8],
    ) -> impl Iterator<Item = (u8, &'a Entry)> {
        let is_plain = self.database_stats.swapdb_slot_count == 0
            && !self.database_stats.sizes_by_slot.contains_key(&slot);
        (0..if is_plain { 1 } else { DATABASES }).filter_map(move |database| {
            let name = Name { database, ..Name::of_user_key(key) };
            Some((database, self.stored_entry_hashed(Location { slot, hash: name.hash() }, name)?))
        })
    }

    /// Returns the number of keys of `database` in `slot`, including expired keys that are not yet removed.
    pub fn key_count_in(&self, slot: Slot, database: u8) -> u64 {
        match self.database_map(slot).stored_number(database) {
            0 => self.stored_size_of_first(slot).0,
            stored => self.counted_sizes(slot).map_or(0, |it| it[usize::from(stored)].0),
        }
    }

    /// Returns the keys that `slot` stores under each database number, whatever `SWAPDB` has made of it.
    #[inline]
    pub(super) fn stored_sizes(&self, slot: Slot) -> DatabaseSizes {
        let mut sizes = self.counted_sizes(slot).copied().unwrap_or_default();
        sizes[0] = self.stored_size_of_first(slot);
        sizes
    }

    fn counted_sizes(&self, slot: Slot) -> Option<&DatabaseSizes> {
        self.database_stats.sizes_by_slot.get(&slot)
    }

    /// Keys that are stored in database 0 are all those that are not counted for another. Scratch tables do not count a
    /// slot's expiring keys, so there that number wraps, and means nothing.
    #[inline]
    fn stored_size_of_first(&self, slot: Slot) -> DatabaseSize {
        let Some(table) = self.table(slot) else { return (0, 0) };
        let others = self.counted_sizes(slot).map_or_default(|it| sum_sizes(it));
        let keys = table.len() as u64 - u64::from(table.totals().internal_count);
        (keys - others.0, self.expiries.count_in_slot(slot).wrapping_sub(others.1))
    }

    /// Adds the key counts of all databases except 0 to `totals`.
    pub fn add_database_sizes(&self, totals: &mut DatabaseSizes) {
        if self.database_stats.sizes_by_slot.is_empty()
            && self.database_stats.swapdb_slot_count == 0
        {
            return;
        }
        for page in (0..PAGE_COUNT).filter_map(|number| self.page(number)) {
            for (total, size) in totals.iter_mut().zip(page.database_sizes).skip(1) {
                *total = sum_sizes(&[*total, size]);
            }
        }
    }

    /// Exchanges the keys of two databases in a run of slots. Only the slots that have such keys are visited.
    pub fn swap_databases(&mut self, run: Range<u16>, one: u8, other: u8) {
        if one == other {
            return;
        }
        let occupied: SlotSet = self
            .slots_with_keys(run.clone(), one)
            .chain(self.slots_with_keys(run, other))
            .collect();
        for slot in occupied.iter() {
            self.swap_databases_in_slot(slot, one, other);
            sunstar_meter::tick(SLOT_SWAP_WORK);
        }
    }

    fn swap_databases_in_slot(&mut self, slot: Slot, one: u8, other: u8) {
        self.record_bulk_removal();
        self.note_swap_for_feeds(slot, [one, other]);
        let mut order = self.database_map(slot);
        order.0.swap(one.into(), other.into());
        let mut record = self.raw_cursor(slot, DATABASE_MAP_RECORD);
        if order == DatabaseMap::IDENTITY {
            record.remove();
        } else {
            record.put(&order.0);
        }
        if let Some(changes) = &mut self.key_changes {
            changes.invalidate_all();
        }
    }
}

fn sum_sizes(sizes: &[DatabaseSize]) -> DatabaseSize {
    sizes.iter().fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1))
}

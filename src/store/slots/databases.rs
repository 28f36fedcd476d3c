//! Finding, counting and swapping the keys of numbered databases.

use std::ops::Range;

use sunstar_base::limits::DATABASES;
use sunstar_base::{Slot, SlotSet};

use super::page::PAGE_SLOTS;
use super::tables::SlotTables;
use crate::indexes::{DATABASE_MAP_RECORD, DatabaseMap, DatabaseSize};
use crate::table::{Entry, Location, Name};

impl SlotTables {
    /// Returns the slot's mapping from client-visible to stored database numbers.
    pub fn database_map(&self, slot: Slot) -> DatabaseMap {
        let page = self.page(slot.position() / PAGE_SLOTS);
        page.map_or(DatabaseMap::IDENTITY, |it| it.database_map(slot.position() % PAGE_SLOTS))
    }

    /// Moves a slot's keys between its page's counts, if its `SWAPDB` mapping has changed.
    pub(super) fn follow_database_map(&mut self, slot: Slot) {
        if self.recorded_database_map(slot) != self.database_map(slot) {
            self.adjust_page_counts(slot, u64::strict_sub);
            self.copy_database_map(slot);
            self.adjust_page_counts(slot, u64::strict_add);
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
        let sizes = self.database_stats.sizes_by_slot.get(&slot);
        match self.database_map(slot).stored_number(database) {
            0 => self.table(slot).map_or(0, |table| {
                let others = sizes.map_or(0, |it| sum_sizes(it).0);
                table.len() as u64 - u64::from(table.totals().internal_count) - others
            }),
            stored => sizes.map_or(0, |it| it[usize::from(stored)].0),
        }
    }

    /// Returns the number of keys that `slot` stores under each database number, whatever `SWAPDB` has made of it.
    #[inline]
    pub(super) fn stored_key_counts(&self, slot: Slot) -> [u64; DATABASES as usize] {
        let Some(table) = self.table(slot) else { return [0; _] };
        let sizes = self.database_stats.sizes_by_slot.get(&slot);
        let mut counts = sizes.map_or([0; _], |sizes| sizes.map(|size| size.0));
        let others: u64 = counts.iter().sum();
        counts[0] = table.len() as u64 - u64::from(table.totals().internal_count) - others;
        counts
    }

    /// Adds the key counts of all databases except 0 to `totals`. Visits every slot if those databases are in use.
    pub fn add_database_sizes(&self, totals: &mut [DatabaseSize; DATABASES as usize]) {
        if self.database_stats.sizes_by_slot.is_empty()
            && self.database_stats.swapdb_slot_count == 0
        {
            return;
        }
        for (slot, table) in Slot::all().filter_map(|slot| Some((slot, self.table(slot)?))) {
            let mut sizes =
                self.database_stats.sizes_by_slot.get(&slot).copied().unwrap_or_default();
            let (order, others) = (self.database_map(slot), sum_sizes(&sizes));
            let records = u64::from(table.totals().internal_count);
            let expiring = self.expiries.count_in_slot(slot).saturating_sub(others.1);
            sizes[0] = (table.len() as u64 - records - others.0, expiring);
            for (total, stored) in totals.iter_mut().zip(order.0).skip(1) {
                *total = sum_sizes(&[*total, sizes[usize::from(stored)]]);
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

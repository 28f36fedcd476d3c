//! Finding and counting the keys of numbered databases.

use sunstar_base::Slot;
use sunstar_base::limits::DATABASES;

use super::page::PAGE_COUNT;
use super::tables::SlotTables;
use crate::indexes::{DatabaseSize, DatabaseSizes};
use crate::table::{Entry, Location, Name};

impl SlotTables {
    /// Returns the entry of `key` in each database that has it, even if expired.
    pub fn find_in_dbs<'a>(
        &'a self,
        slot: Slot,
        key: &[u8],
    ) -> impl Iterator<Item = (u8, &'a Entry)> {
        let is_plain = self.database_stats.map_count == 0
            && !self.database_stats.sizes_by_slot.contains_key(&slot);
        (0..if is_plain { 1 } else { DATABASES }).filter_map(move |database| {
            let name = Name { database, ..Name::of_user_key(key) };
            Some((database, self.stored_entry_hashed(Location { slot, hash: name.hash() }, name)?))
        })
    }

    /// Returns the number of keys of `database` in `slot`, including expired keys that are not yet removed.
    pub fn key_count_in(&self, slot: Slot, database: u8) -> u64 {
        match self.stored_database(slot, database) {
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
        if self.database_stats.has_only_first() {
            return;
        }
        for page in (0..PAGE_COUNT).filter_map(|number| self.page(number)) {
            for (total, database) in totals.iter_mut().zip(0..).skip(1) {
                *total = sum_sizes(&[*total, page.database_size(database)]);
            }
        }
    }
}

fn sum_sizes(sizes: &[DatabaseSize]) -> DatabaseSize {
    sizes.iter().fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1))
}

//! Numbered databases. They share a slot's table, and each key has the number under which it is stored.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_base::limits::DATABASES;

use crate::table::{Name, Table};

/// The name of the record with a slot's `SWAPDB` mapping. Without it, each database is stored under its own number.
pub const DATABASE_MAP_RECORD: Name<'static> = Name::of_internal_record(b"=");

/// The name of the record, in a page's first slot, with the mapping that precedes those of the page's slots.
pub(crate) const PAGE_MAP_RECORD: Name<'static> = Name::of_internal_record(b"=+");

/// The names of all records that hold a [`DatabaseMap`].
pub(crate) const MAP_RECORDS: [Name<'static>; 2] = [DATABASE_MAP_RECORD, PAGE_MAP_RECORD];

/// Maps each client-visible database number to the number under which its keys are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct DatabaseMap(pub(crate) [u8; DATABASES as usize]);

/// The number of keys in a database, and the number that have an expiry.
pub type DatabaseSize = (u64, u64);

/// The size of each database, by its number.
pub type DatabaseSizes = [DatabaseSize; DATABASES as usize];

/// Per-slot database statistics. Derived from the tables, so not stored in snapshots.
#[derive(Clone, Default)]
pub(crate) struct DatabaseStats {
    /// Each slot's key counts by stored database number. Keys stored in database 0 are not counted, so the usual case costs nothing.
    pub(crate) sizes_by_slot: BTreeMap<Slot, DatabaseSizes>,
    /// The number of [`MAP_RECORDS`] in all slots.
    pub(crate) map_count: u64,
}

impl DatabaseMap {
    pub(crate) const IDENTITY: Self = Self([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]);

    pub(crate) fn from_table(table: &Table) -> Self {
        Self::from_record(table, DATABASE_MAP_RECORD)
    }

    pub(crate) fn from_record(table: &Table, name: Name<'_>) -> Self {
        let record = table.get(name);
        record.and_then(|record| Self::decode(record.short_value())).unwrap_or(Self::IDENTITY)
    }

    /// Parses the value of [`DATABASE_MAP_RECORD`]. Returns `None` unless it is a permutation of the database numbers.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let seen = bytes.iter().fold(0, |seen, &it| seen | 1_u16.unbounded_shl(it.into()));
        bytes.try_into().ok().filter(|_| seen == u16::MAX).map(Self)
    }

    /// Maps a client-visible database number to the stored one, which `SWAPDB` may have changed.
    pub fn stored_number(self, database: u8) -> u8 {
        self.0[usize::from(database)]
    }

    /// Returns this mapping with two databases exchanged.
    pub(crate) const fn swapped(mut self, [one, other]: [u8; 2]) -> Self {
        self.0.swap(one as usize, other as usize);
        self
    }

    /// Returns the mapping that has the effect of this one followed by `next`.
    pub(crate) fn then(self, next: Self) -> Self {
        Self(self.0.map(|database| next.stored_number(database)))
    }

    /// The inverse of [`Self::stored_number`].
    pub(crate) fn visible_number(self, stored: u8) -> u8 {
        (0..DATABASES).find(|&it| self.stored_number(it) == stored).expect("it is a permutation")
    }
}

/// What a key with this expiry adds to the size of its database. `None` means absent.
#[inline]
pub(crate) fn size_of_key(expiry: Option<u64>) -> DatabaseSize {
    (expiry.is_some().into(), (expiry > Some(0)).into())
}

impl DatabaseStats {
    /// Whether all keys are certainly in database 0.
    pub(crate) fn has_only_first(&self) -> bool {
        self.sizes_by_slot.is_empty() && self.map_count == 0
    }

    /// Updates a database's counts of keys and TTLs. `expiries` is the key's `[old, new]` expiry; `None` if absent.
    #[inline]
    pub(crate) fn update(&mut self, slot: Slot, name: Name<'_>, expiries: [Option<u64>; 2]) {
        if name.database == 0 && !name.is_internal {
            return;
        }
        let [old, new] = expiries.map(size_of_key);
        if name.is_internal && MAP_RECORDS.contains(&name) {
            self.map_count = self.map_count + new.0 - old.0;
        } else if !name.is_internal && old != new {
            let size = &mut self.sizes_by_slot.entry(slot).or_default()[usize::from(name.database)];
            *size = (size.0 + new.0 - old.0, size.1 + new.1 - old.1);
        }
    }

    pub(crate) fn clear(&mut self, slot: Slot, table: &Table) -> Option<Box<DatabaseSizes>> {
        self.map_count -= map_count_in(table);
        self.sizes_by_slot.remove(&slot).map(Box::new)
    }

    /// Undoes [`Self::clear`].
    pub(crate) fn restore(&mut self, slot: Slot, table: &Table, sizes: Option<Box<DatabaseSizes>>) {
        self.map_count += map_count_in(table);
        self.sizes_by_slot.extend(sizes.map(|sizes| (slot, *sizes)));
    }
}

fn map_count_in(table: &Table) -> u64 {
    MAP_RECORDS.into_iter().filter_map(|name| table.get(name)).count() as u64
}

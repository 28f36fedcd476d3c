//! Numbered databases. They share a slot's table, and each key has the number under which it is stored.
//!
//! `SWAPDB` touches no key. It stores a [`DatabaseMap`] as an internal record in the slot, through which clients'
//! numbers are translated.

use std::collections::BTreeMap;

use sunstar_base::Slot;
use sunstar_base::limits::DATABASES;

use crate::table::{Name, Table};

/// The name of the record with a slot's `SWAPDB` mapping. Without it, each database is stored under its own number.
pub const DATABASE_MAP_RECORD: Name<'static> = Name::of_internal_record(b"=");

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
    /// The number of slots that have a `SWAPDB` mapping.
    pub(crate) swapdb_slot_count: u64,
}

impl DatabaseMap {
    pub(crate) const IDENTITY: Self = Self([0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15]);

    pub(crate) fn from_table(table: &Table) -> Self {
        let record = table.get(DATABASE_MAP_RECORD);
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
    /// Updates a database's counts of keys and TTLs. `expiries` is the key's `[old, new]` expiry; `None` if absent.
    #[inline]
    pub(crate) fn update(&mut self, slot: Slot, name: Name<'_>, expiries: [Option<u64>; 2]) {
        if name.database == 0 && !name.is_internal {
            return;
        }
        let [old, new] = expiries.map(size_of_key);
        if name == DATABASE_MAP_RECORD {
            self.swapdb_slot_count = self.swapdb_slot_count + new.0 - old.0;
        } else if !name.is_internal && old != new {
            let size = &mut self.sizes_by_slot.entry(slot).or_default()[usize::from(name.database)];
            *size = (size.0 + new.0 - old.0, size.1 + new.1 - old.1);
        }
    }

    pub(crate) fn clear(&mut self, slot: Slot, table: &Table) -> Option<Box<DatabaseSizes>> {
        self.swapdb_slot_count -= u64::from(table.get(DATABASE_MAP_RECORD).is_some());
        self.sizes_by_slot.remove(&slot).map(Box::new)
    }

    /// Undoes [`Self::clear`].
    pub(crate) fn restore(&mut self, slot: Slot, table: &Table, sizes: Option<Box<DatabaseSizes>>) {
        self.swapdb_slot_count += u64::from(table.get(DATABASE_MAP_RECORD).is_some());
        self.sizes_by_slot.extend(sizes.map(|sizes| (slot, *sizes)));
    }
}

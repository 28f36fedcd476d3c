//! Which of the tables' bytes are *data*: the keys and values of clients, in slots that are served.
//!
//! All else is working memory: internal records, and slots that are migrating in or out.

use sunstar_base::Slot;
use sunstar_base::eviction::Policy;

use super::breakdown::BytesByCategory;
use super::tables::SlotTables;
use crate::table::{Table, entry_cost};

/// Bytes of clients' keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataSize {
    /// The size of all keys with their values.
    pub bytes: u64,
    /// The part of `bytes` in keys that have an expiry.
    pub expiring_bytes: u64,
}

/// Which keys a policy may evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evictable {
    /// No key may be evicted (`noeviction`).
    None,
    /// Only keys with an expiry may be evicted (the `volatile` policies).
    Expiring,
    /// Any key may be evicted (the `allkeys` policies).
    All,
}

impl DataSize {
    /// Returns the bytes of user data that the eviction policy may evict.
    pub const fn evictable(self, evictable: Evictable) -> u64 {
        match evictable {
            Evictable::None => 0,
            Evictable::Expiring => self.expiring_bytes,
            Evictable::All => self.bytes,
        }
    }

    /// Returns the bytes of user data that the eviction policy may not evict.
    pub const fn unevictable(self, evictable: Evictable) -> u64 {
        self.bytes - self.evictable(evictable)
    }
}

impl Evictable {
    /// Returns which keys `policy` may evict. `None` means `noeviction`.
    pub const fn from_policy(policy: Option<Policy>) -> Self {
        match policy {
            None => Self::None,
            Some(Policy { is_volatile: true, .. }) => Self::Expiring,
            Some(_) => Self::All,
        }
    }
}

impl SlotTables {
    /// Returns the size of the user data in served slots. Takes time linear in the number of migrating slots.
    pub fn data_size(&self) -> DataSize {
        let mut data = self.total_data();
        for (slot, _) in self.ownership.migrating_slots_from(Slot::default()) {
            let BytesByCategory { internal_records, expiring_keys } = self.breakdown.of_slot(slot);
            data.bytes -= self.slot_totals(slot).0.bytes.actual - internal_records;
            data.expiring_bytes -= expiring_keys;
        }
        data
    }

    /// Returns the size of the user data in all slots, in O(1). Commands change it by as much as [`Self::data_size`].
    #[inline]
    pub const fn total_data(&self) -> DataSize {
        let BytesByCategory { internal_records, expiring_keys: expiring_bytes } =
            self.breakdown.total();
        DataSize { bytes: self.memory_bytes.actual - internal_records, expiring_bytes }
    }

    /// Recomputes [`Self::data_size`] from every entry.
    pub fn recomputed_data_size(&self) -> DataSize {
        let tables = self.ownership.served_slots().iter().filter_map(|slot| self.table(slot));
        let keys = tables.flat_map(Table::entries).filter(|entry| !entry.is_record());
        keys.fold(DataSize::default(), |sum, entry| DataSize {
            bytes: sum.bytes + entry_cost(entry).actual,
            expiring_bytes: sum.expiring_bytes + BytesByCategory::of(entry).expiring_keys,
        })
    }
}

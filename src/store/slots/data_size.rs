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
pub struct UserDataSize {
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
    ExpiringKeys,
    /// Any key may be evicted (the `allkeys` policies).
    AllKeys,
}

impl UserDataSize {
    /// Returns the bytes of user data that the eviction policy may evict.
    pub const fn evictable_bytes(self, evictable: Evictable) -> u64 {
        match evictable {
            Evictable::None => 0,
            Evictable::ExpiringKeys => self.expiring_bytes,
            Evictable::AllKeys => self.bytes,
        }
    }

    /// Returns the bytes of user data that the eviction policy may not evict.
    pub const fn unevictable_bytes(self, evictable: Evictable) -> u64 {
        self.bytes - self.evictable_bytes(evictable)
    }
}

impl Evictable {
    /// Returns which keys `policy` may evict. `None` means `noeviction`.
    pub const fn from_eviction_policy(policy: Option<Policy>) -> Self {
        match policy {
            None => Self::None,
            Some(Policy { is_volatile: true, .. }) => Self::ExpiringKeys,
            Some(_) => Self::AllKeys,
        }
    }
}

impl SlotTables {
    /// Returns the size of the user data in served slots. Takes time linear in the number of migrating slots.
    pub fn served_data_size(&self) -> UserDataSize {
        let mut data = self.total_data();
        for (slot, _) in self.ownership.migrating_slots_from(Slot::default()) {
            let bytes = self.memory_breakdown.of_slot(slot);
            data.bytes -= self.slot_totals(slot).0.memory_bytes.bytes - bytes.internal_records;
            data.expiring_bytes -= bytes.expiring_keys;
        }
        data
    }

    /// Returns the size of the user data in all slots, in O(1). Unlike [`Self::served_data_size`] it includes slots that are
    /// not served, but a command changes both by the same amount.
    #[inline]
    pub const fn total_data(&self) -> UserDataSize {
        let BytesByCategory { internal_records, expiring_keys: expiring_bytes, .. } =
            self.memory_breakdown.total();
        UserDataSize { bytes: self.memory_bytes.bytes - internal_records, expiring_bytes }
    }

    /// Recomputes [`Self::served_data_size`] from every entry.
    pub fn recomputed_served_data_size(&self) -> UserDataSize {
        let tables = self.ownership.served_slots().iter().filter_map(|slot| self.table(slot));
        let keys = tables.flat_map(Table::entries).filter(|entry| !entry.is_internal_record());
        keys.fold(UserDataSize::default(), |sum, entry| UserDataSize {
            bytes: sum.bytes + entry_cost(entry).bytes,
            expiring_bytes: sum.expiring_bytes + BytesByCategory::from_entry(entry).expiring_keys,
        })
    }
}

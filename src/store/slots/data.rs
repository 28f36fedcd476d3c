//! Which of the tables' bytes are *data*: the keys and values of clients, in slots that are served.
//!
//! All else is working memory: records, and the slots that are on their way in or out.

use sunstar_base::Slot;
use sunstar_base::eviction::Policy;

use super::breakdown::Parts;
use super::tables::SlotTables;
use crate::table::{Table, cost_of};

/// Bytes of clients' keys and values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Data {
    /// The size of all keys with their values.
    pub bytes: u64,
    /// The part of `bytes` in keys that have an expiry.
    pub expiring: u64,
}

/// Which keys a policy may evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evictable {
    /// `noeviction`.
    None,
    /// The `volatile` policies.
    Expiring,
    /// The `allkeys` policies.
    All,
}

impl Data {
    /// The bytes that may be evicted.
    pub const fn evictable(self, evictable: Evictable) -> u64 {
        match evictable {
            Evictable::None => 0,
            Evictable::Expiring => self.expiring,
            Evictable::All => self.bytes,
        }
    }

    /// The bytes that may not be evicted.
    pub const fn kept(self, evictable: Evictable) -> u64 {
        self.bytes - self.evictable(evictable)
    }
}

impl Evictable {
    /// `policy`: `None` with `noeviction`.
    pub const fn under(policy: Option<Policy>) -> Self {
        match policy {
            None => Self::None,
            Some(Policy { is_volatile: true, .. }) => Self::Expiring,
            Some(_) => Self::All,
        }
    }
}

impl SlotTables {
    /// The keys and values of the slots that are served. Takes time for each slot that is moving.
    pub fn data(&self) -> Data {
        let mut data = self.all_data();
        for (slot, _) in self.ownership.moving_from(Slot::default()) {
            let Parts { records, expiring } = self.breakdown.of(slot);
            data.bytes -= self.slot_sums(slot).0.bytes.actual - records;
            data.expiring -= expiring;
        }
        data
    }

    /// The keys and values of all slots, in constant time. Commands change it by as much as [`Self::data`].
    #[inline]
    pub const fn all_data(&self) -> Data {
        let Parts { records, expiring } = self.breakdown.total();
        Data { bytes: self.bytes.actual - records, expiring }
    }

    /// [`Self::data`] by looking at every entry.
    pub fn recounted_data(&self) -> Data {
        let tables = self.ownership.served().iter().filter_map(|slot| self.table(slot));
        let keys = tables.flat_map(Table::entries).filter(|entry| !entry.is_record());
        keys.fold(Data::default(), |sum, entry| Data {
            bytes: sum.bytes + cost_of(entry).actual,
            expiring: sum.expiring + Parts::of(entry).expiring,
        })
    }
}

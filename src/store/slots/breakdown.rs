//! Tracks the memory used by internal records, by histories and by expiring keys (see `served_data_size`).
//!
//! Keys without an expiry are not counted here, so a plain write costs only one comparison.

use sunstar_base::Slot;

use crate::indexes::SlotArray;
use crate::table::records::FEED_HISTORY_PREFIX;
use crate::table::{Entry, Name, empty_history_cost, entry_cost};

/// The memory of internal records and expiring keys, by slot. Derived from the entries, so not in snapshots.
#[derive(Default)]
pub(super) struct MemoryBreakdown {
    total: BytesByCategory,
    slots: SlotArray<BytesByCategory>,
    /// Whether counting is disabled, as it is for scratch tables.
    is_disabled: bool,
}

#[derive(Clone, Copy, Default)]
pub(super) struct BytesByCategory {
    pub(super) internal_records: u64,
    /// The part of `internal_records` that trimming the histories of feeds can free.
    pub(super) histories: u64,
    pub(super) expiring_keys: u64,
}

impl BytesByCategory {
    /// Assigns one entry's `cost` to its category.
    #[inline]
    pub(super) fn new(name: Name<'_>, cost: u64, expiry: u64) -> Self {
        let none = Self::default();
        match (name.is_internal, name.key) {
            (true, [FEED_HISTORY_PREFIX, ..]) => {
                let histories = cost.saturating_sub(empty_history_cost(name));
                Self { internal_records: cost, histories, ..none }
            }
            (true, _) => Self { internal_records: cost, ..none },
            (false, _) if expiry == 0 => none,
            (false, _) => Self { expiring_keys: cost, ..none },
        }
    }

    pub(super) fn from_entry(entry: &Entry) -> Self {
        Self::new(entry.name(), entry_cost(entry).bytes, entry.expiry())
    }

    const fn replace(&mut self, old: Self, new: Self) {
        self.internal_records = self.internal_records - old.internal_records + new.internal_records;
        self.histories = self.histories - old.histories + new.histories;
        self.expiring_keys = self.expiring_keys - old.expiring_keys + new.expiring_keys;
    }
}

impl MemoryBreakdown {
    pub(super) fn new_disabled() -> Self {
        Self { is_disabled: true, ..Self::default() }
    }

    /// Updates the totals after some of the slot's entries changed in size from `old` to `new`.
    #[inline]
    pub(super) fn update_slot(&mut self, slot: Slot, old: BytesByCategory, new: BytesByCategory) {
        if old.internal_records != new.internal_records || old.expiring_keys != new.expiring_keys {
            self.replace_slot_bytes(slot, old, new);
        }
    }

    #[inline(never)]
    fn replace_slot_bytes(&mut self, slot: Slot, old: BytesByCategory, new: BytesByCategory) {
        if self.is_disabled {
            return;
        }
        self.slots.get_mut(slot).replace(old, new);
        self.total.replace(old, new);
    }

    #[inline]
    pub(super) fn prefetch_slot(&self, slot: Slot) {
        self.slots.prefetch(slot);
    }

    /// Resets a slot's byte counts, and returns their previous values.
    pub(super) fn clear(&mut self, slot: Slot) -> BytesByCategory {
        let parts = self.of_slot(slot);
        self.update_slot(slot, parts, BytesByCategory::default());
        parts
    }

    #[inline]
    pub(super) const fn total(&self) -> BytesByCategory {
        self.total
    }

    pub(super) fn of_slot(&self, slot: Slot) -> BytesByCategory {
        self.slots.get(slot)
    }
}

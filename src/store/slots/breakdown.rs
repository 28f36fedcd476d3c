//! How many of the tables' bytes are records, and how many are expiring keys (`data`).
//!
//! Lasting keys are not counted here, so a plain write pays for one comparison.

use sunstar_base::Slot;

use crate::indexes::BySlot;
use crate::table::{Entry, cost_of};

/// The bytes of records and of expiring keys, by slot. It follows from the entries, and is in no snapshot.
#[derive(Default)]
pub(super) struct Breakdown {
    total: Parts,
    slots: BySlot<Parts>,
    /// Tables that only serve to try commands on count nothing.
    is_off: bool,
}

/// Bytes of some entries that are not those of lasting keys.
#[derive(Clone, Copy, Default)]
pub(super) struct Parts {
    pub(super) records: u64,
    pub(super) expiring: u64,
}

impl Parts {
    /// Those of one entry with this cost and expiry.
    #[inline]
    pub(super) const fn new(is_record: bool, cost: u64, expiry: u64) -> Self {
        match (is_record, expiry) {
            (true, _) => Self { records: cost, expiring: 0 },
            (false, 0) => Self { records: 0, expiring: 0 },
            (false, _) => Self { records: 0, expiring: cost },
        }
    }

    pub(super) fn of(entry: &Entry) -> Self {
        Self::new(entry.is_record(), cost_of(entry).actual, entry.expiry())
    }

    const fn replace(&mut self, old: Self, new: Self) {
        self.records = self.records - old.records + new.records;
        self.expiring = self.expiring - old.expiring + new.expiring;
    }
}

impl Breakdown {
    pub(super) fn off() -> Self {
        Self { is_off: true, ..Self::default() }
    }

    /// Entries of the slot that came to `old` now come to `new`.
    #[inline]
    pub(super) fn replace(&mut self, slot: Slot, old: Parts, new: Parts) {
        if old.records != new.records || old.expiring != new.expiring {
            self.update(slot, old, new);
        }
    }

    #[inline(never)]
    fn update(&mut self, slot: Slot, old: Parts, new: Parts) {
        if self.is_off {
            return;
        }
        self.slots.get_mut(slot).replace(old, new);
        self.total.replace(old, new);
    }

    /// Forgets a slot's entries, and returns what they came to.
    pub(super) fn clear(&mut self, slot: Slot) -> Parts {
        let parts = self.of(slot);
        self.replace(slot, parts, Parts::default());
        parts
    }

    #[inline]
    pub(super) const fn total(&self) -> Parts {
        self.total
    }

    pub(super) fn of(&self, slot: Slot) -> Parts {
        self.slots.get(slot)
    }
}

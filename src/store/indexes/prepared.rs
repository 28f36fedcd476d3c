//! An index of the records of cross-group transactions: prepares (`HOLD`), decisions and fences.
//!
//! A prepared slot is not served, like a frozen one, so all checks for migrating slots also cover prepared slots.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use sunstar_base::Slot;

use crate::table::records::{DECISION_PREFIX, FENCE_RECORD, PREPARE, decision_name, prepare_name};
use crate::table::{Name, Table};

/// A record's type byte, its slot, and either a decision's nonce or the exclusive end of a prepared slot range.
type RecordKey = (u8, Slot, u64);

/// An index of transaction records. Derived from the tables, so not stored in snapshots.
#[derive(Default)]
pub(crate) struct PreparedTxnIndex {
    records: BTreeSet<RecordKey>,
    /// The number of prepare (`HOLD`) records.
    prepared_count: usize,
    /// The first and last slot of each range locked by a prepared transaction. The ranges do not overlap.
    locked_ranges: BTreeMap<Slot, Slot>,
}

fn record_key(slot: Slot, name: Name<'_>) -> Option<RecordKey> {
    match *name.key {
        _ if !name.is_internal => None,
        [tag @ (PREPARE | FENCE_RECORD)] => Some((tag, slot, 0)),
        [PREPARE, low, high] => {
            let last = Slot::new(u16::from_le_bytes([low, high]))?;
            Some((PREPARE, slot, u64::from(last.number()) + 1))
        }
        [DECISION_PREFIX, ref nonce @ ..] => {
            Some((DECISION_PREFIX, slot, u64::from_le_bytes(nonce.try_into().ok()?)))
        }
        _ => None,
    }
}

/// Returns the last slot of the range if the record prepares a slot range.
fn range_end((tag, _, end): RecordKey) -> Option<Slot> {
    Slot::new(u16::try_from(end.checked_sub(1)?).ok()?).filter(|_| tag == PREPARE)
}

fn record_key_range(tag: u8, slot: Slot) -> RangeInclusive<RecordKey> {
    (tag, slot, 0)..=(tag, slot, u64::MAX)
}

impl PreparedTxnIndex {
    /// Updates the index after a record was added or removed.
    pub(crate) fn update(&mut self, slot: Slot, name: Name<'_>, exists: bool) {
        let Some(key) = record_key(slot, name) else { return };
        let is_hold = key.0 == PREPARE;
        match range_end(key) {
            Some(last) if exists => _ = self.locked_ranges.insert(slot, last),
            Some(_) => _ = self.locked_ranges.remove(&slot),
            None => {}
        }
        if exists {
            self.prepared_count += usize::from(self.records.insert(key) && is_hold);
        } else {
            self.prepared_count -= usize::from(self.records.remove(&key) && is_hold);
        }
    }

    pub(crate) fn clear(&mut self, slot: Slot) {
        self.prepared_count -= self.records.range(record_key_range(PREPARE, slot)).count();
        self.locked_ranges.remove(&slot);
        for tag in [PREPARE, DECISION_PREFIX, FENCE_RECORD] {
            self.records.extract_if(record_key_range(tag, slot), |_| true).for_each(drop);
        }
    }

    /// Undoes [`Self::clear`].
    pub(crate) fn restore(&mut self, slot: Slot, table: &Table) {
        if table.totals().transient_count > 0 {
            table.entries().for_each(|entry| self.update(slot, entry.name(), true));
        }
    }

    #[inline]
    pub(crate) fn is_slot_prepared(&self, slot: Slot) -> bool {
        self.prepared_count > 0 && self.covers_slot(slot)
    }

    #[inline(never)]
    fn covers_slot(&self, slot: Slot) -> bool {
        self.records.contains(&(PREPARE, slot, 0)) || self.overlapping_range(slot..=slot).is_some()
    }

    pub(crate) fn overlapping_range(
        &self,
        slots: RangeInclusive<Slot>,
    ) -> Option<RangeInclusive<Slot>> {
        let (&first, &last) = self.locked_ranges.range(..=*slots.end()).next_back()?;
        (last >= *slots.start()).then_some(first..=last)
    }

    /// Returns whether any of `slots` is prepared individually instead of as part of a range.
    pub(crate) fn has_single_slot_prepare(&self, slots: &RangeInclusive<Slot>) -> bool {
        let mut keys = self.records.range((PREPARE, *slots.start(), 0)..);
        let single = keys.find(|&&key| range_end(key).is_none());
        single.is_some_and(|(tag, slot, _)| *tag == PREPARE && slots.contains(slot))
    }

    /// Returns the slot range and record name of each prepare and decision record.
    pub(crate) fn unfinished_records(
        &self,
    ) -> impl Iterator<Item = (RangeInclusive<Slot>, Vec<u8>)> {
        let keys = self.records.iter().take_while(|(tag, ..)| *tag != FENCE_RECORD);
        keys.map(|&key @ (tag, slot, nonce)| {
            let last = range_end(key);
            let name =
                if tag == PREPARE { prepare_name(last) } else { decision_name(nonce).into() };
            (slot..=last.unwrap_or(slot), name)
        })
    }

    #[inline]
    pub(crate) const fn has_prepared_slots(&self) -> bool {
        self.prepared_count > 0
    }
}

//! Indexes the two-phase commit records of cross-group transactions: prepares (`HOLD`), decisions and fencing tokens.
//!
//! A slot locked by a prepare counts as not served, as during migration, so the same checks cover both cases.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use sunstar_base::Slot;

use crate::table::records::{
    CLOSED_RECORD_NAME, HOLD_RECORD_NAME, TXN_DECISION_PREFIX, TXN_FENCE_RECORD_NAME,
    hold_record_name, txn_decision_record_name,
};
use crate::table::{Name, Table};

/// A transaction record's index key: its type, its slot, and a number. The number is the transaction's nonce for a
/// commit decision, or the exclusive end of the slot range for a prepare.
type TxnRecordKey = (u8, Slot, u64);

/// An index of transaction records. Derived from the tables, so not stored in snapshots.
#[derive(Default)]
pub(crate) struct PreparedTxnIndex {
    records: BTreeSet<TxnRecordKey>,
    /// The number of prepare (`HOLD`) records.
    prepared_count: usize,
    /// The first and last slot of each range locked by a prepared transaction. The ranges do not overlap.
    locked_ranges: BTreeMap<Slot, Slot>,
    /// The slots that a restore holds, much as a transaction would.
    pub(crate) closed_slots: BTreeSet<Slot>,
}

fn record_key(slot: Slot, name: Name<'_>) -> Option<TxnRecordKey> {
    match *name.key {
        _ if !name.is_internal => None,
        [tag @ (HOLD_RECORD_NAME | TXN_FENCE_RECORD_NAME)] => Some((tag, slot, 0)),
        [HOLD_RECORD_NAME, low, high] => {
            let last = Slot::new(u16::from_le_bytes([low, high]))?;
            Some((HOLD_RECORD_NAME, slot, u64::from(last.number()) + 1))
        }
        [TXN_DECISION_PREFIX, ref nonce @ ..] => {
            Some((TXN_DECISION_PREFIX, slot, u64::from_le_bytes(nonce.try_into().ok()?)))
        }
        _ => None,
    }
}

/// If the record is that of a transaction prepared on a range of slots, returns the last slot of that range.
fn range_end((tag, _, end): TxnRecordKey) -> Option<Slot> {
    Slot::new(u16::try_from(end.checked_sub(1)?).ok()?).filter(|_| tag == HOLD_RECORD_NAME)
}

fn record_key_range(tag: u8, slot: Slot) -> RangeInclusive<TxnRecordKey> {
    (tag, slot, 0)..=(tag, slot, u64::MAX)
}

impl PreparedTxnIndex {
    /// Updates the index after a record was added or removed.
    pub(crate) fn update(&mut self, slot: Slot, name: Name<'_>, exists: bool) {
        if name == Name::of_internal_record(CLOSED_RECORD_NAME) {
            _ = if exists {
                self.closed_slots.insert(slot)
            } else {
                self.closed_slots.remove(&slot)
            };
        }
        let Some(key) = record_key(slot, name) else { return };
        let is_hold = key.0 == HOLD_RECORD_NAME;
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
        self.prepared_count -= self.records.range(record_key_range(HOLD_RECORD_NAME, slot)).count();
        self.locked_ranges.remove(&slot);
        self.closed_slots.remove(&slot);
        for tag in [HOLD_RECORD_NAME, TXN_DECISION_PREFIX, TXN_FENCE_RECORD_NAME] {
            self.records.extract_if(record_key_range(tag, slot), |_| true).for_each(drop);
        }
    }

    /// Undoes [`Self::clear`].
    pub(crate) fn undo_clear(&mut self, slot: Slot, table: &Table) {
        if table.totals().transient_record_count > 0 {
            table.entries().for_each(|entry| self.update(slot, entry.name(), true));
        }
    }

    #[inline]
    pub(crate) fn is_slot_prepared(&self, slot: Slot) -> bool {
        self.prepared_count > 0 && self.covers_slot(slot)
    }

    #[inline(never)]
    fn covers_slot(&self, slot: Slot) -> bool {
        self.records.contains(&(HOLD_RECORD_NAME, slot, 0))
            || self.overlapping_range(slot..=slot).is_some()
    }

    /// Returns the first slot at or after `from` for which [`Self::is_slot_prepared`] holds.
    pub(crate) fn first_prepared_slot_from(&self, from: Slot) -> Option<Slot> {
        if self.is_slot_prepared(from) {
            return Some(from);
        }
        let &(tag, slot, _) = self.records.range((HOLD_RECORD_NAME, from, 0)..).next()?;
        (tag == HOLD_RECORD_NAME).then_some(slot)
    }

    pub(crate) fn overlapping_range(
        &self,
        slots: RangeInclusive<Slot>,
    ) -> Option<RangeInclusive<Slot>> {
        let (&first, &last) = self.locked_ranges.range(..=*slots.end()).next_back()?;
        (last >= *slots.start()).then_some(first..=last)
    }

    /// Returns whether a transaction has prepared (two-phase commit) in one of `slots` alone, not in a slot range.
    pub(crate) fn has_single_slot_prepare(&self, slots: &RangeInclusive<Slot>) -> bool {
        let mut keys = self.records.range((HOLD_RECORD_NAME, *slots.start(), 0)..);
        let single = keys.find(|&&key| range_end(key).is_none());
        single.is_some_and(|(tag, slot, _)| *tag == HOLD_RECORD_NAME && slots.contains(slot))
    }

    /// Iterates over the stored prepares and commit decisions of unfinished transactions, as slot range and record name.
    pub(crate) fn unfinished_records(
        &self,
    ) -> impl Iterator<Item = (RangeInclusive<Slot>, Vec<u8>)> {
        let keys = self.records.iter().take_while(|(tag, ..)| *tag != TXN_FENCE_RECORD_NAME);
        keys.map(|&key @ (tag, slot, nonce)| {
            let last = range_end(key);
            let name = match tag {
                HOLD_RECORD_NAME => hold_record_name(last),
                _ => txn_decision_record_name(nonce).into(),
            };
            (slot..=last.unwrap_or(slot), name)
        })
    }

    #[inline]
    pub(crate) const fn has_prepared_slots(&self) -> bool {
        self.prepared_count > 0
    }
}

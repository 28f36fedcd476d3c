//! Tracks the slots that are locked entirely, and so are not served. Only transactions on the whole keyspace, and those
//! of cluster version 4, lock entire slots.

use std::ops::RangeInclusive;

use sunstar_base::{SLOT_COUNT, Slot};

use super::tables::SlotTables;
use crate::indexes::LockKind;
use crate::table::records::HOLD_RECORD_NAME;
use crate::table::{Entry, Name};

impl SlotTables {
    /// Whether a transaction or a pipeline has locked the whole slot.
    #[inline]
    pub fn is_slot_locked(&self, slot: Slot) -> bool {
        self.has_locked_slots() && self.is_slot_blocked_by_lock(slot)
    }

    /// Whether a lock keeps the running command out of `slot`. It does not if the command's own pipeline has locked the
    /// slot, even if a transaction locks a range around it: that transaction waits for the pipeline.
    #[inline(never)]
    fn is_slot_blocked_by_lock(&self, slot: Slot) -> bool {
        self.slot_locked_by_caller() != Some(slot)
            && (self.prepared_txns.is_slot_prepared(slot) || self.has_slot_lock(slot))
    }

    /// Whether any slot may be locked as a whole.
    #[inline]
    pub const fn has_locked_slots(&self) -> bool {
        self.prepared_txns.has_prepared_slots() || self.slot_locks.has_locks()
    }

    /// Whether a restore has closed one of the group's slots, and with it the group.
    #[inline]
    pub fn is_closed(&self) -> bool {
        !self.prepared_txns.closed_slots.is_empty() && self.closed_slots().next().is_some()
    }

    /// Returns the slots that the group owns and a restore has closed.
    #[cold]
    pub fn closed_slots(&self) -> impl Iterator<Item = Slot> {
        self.prepared_txns.closed_slots.iter().copied().filter(|&slot| self.owns(slot))
    }

    /// Returns whether this group owns all slots, even if some are locked.
    pub fn owns_all_slots(&self) -> bool {
        self.ownership.served_count() == u32::from(SLOT_COUNT)
    }

    /// Returns a locked slot range that overlaps `slots`.
    pub fn locked_range(&self, slots: RangeInclusive<Slot>) -> Option<RangeInclusive<Slot>> {
        self.prepared_txns.overlapping_range(slots)
    }

    /// Returns whether a transaction or pipeline has locked any of `slots` individually, not as part of a range.
    pub fn has_locked_slot_in(&self, slots: &RangeInclusive<Slot>) -> bool {
        self.prepared_txns.has_single_slot_prepare(slots)
            || self.slot_locks.has_locks()
                && (slots.start().number()..=slots.end().number())
                    .filter_map(Slot::new)
                    .any(|slot| self.is_locked_or_stores_lock(slot))
    }

    /// Returns the records of unfinished transactions, even in migrating slots. Each comes with its slots, and with
    /// `true` for a hold record or `false` for a commit decision.
    pub fn unfinished_txn_records(
        &self,
    ) -> impl Iterator<Item = (RangeInclusive<Slot>, bool, &Entry)> {
        let slot_records = self.prepared_txns.unfinished_records().filter_map(|(slots, name)| {
            let record = self.live_entry(*slots.start(), Name::of_internal_record(&name))?;
            Some((slots, name[0] == HOLD_RECORD_NAME, record))
        });
        let locks = self.locks.all().filter(|lock| lock.kind == LockKind::Prepared);
        let records = locks.filter_map(|it| Some((it.stored_in_slot, self.lock_record(it)?)));
        records.map(|(slot, record)| (slot..=slot, true, record)).chain(slot_records)
    }
}

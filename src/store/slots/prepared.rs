//! Which slots are locked as a whole, and so are not served: by a transaction on the whole keyspace, or under cluster version 4.

use std::ops::RangeInclusive;

use sunstar_base::{SLOT_COUNT, Slot};

use super::tables::SlotTables;
use crate::indexes::LockKind;
use crate::table::records::PREPARE;
use crate::table::{Entry, Name};

impl SlotTables {
    /// Whether a transaction or a pipeline has locked the whole slot.
    #[inline]
    pub fn is_slot_locked(&self, slot: Slot) -> bool {
        self.has_locked_slots() && self.lock_blocks_slot(slot)
    }

    /// Returns whether a lock blocks `slot`. A pipeline that holds the slot's lock is exempt, even from range locks,
    /// because those wait for the pipeline.
    #[inline(never)]
    fn lock_blocks_slot(&self, slot: Slot) -> bool {
        self.accessible_locked_slot() != Some(slot)
            && (self.prepared_txns.is_slot_prepared(slot) || self.has_slot_lock(slot))
    }

    /// Whether any slot may be locked as a whole.
    #[inline]
    pub const fn has_locked_slots(&self) -> bool {
        self.prepared_txns.has_prepared_slots() || self.slot_locks.has_locks()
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
                    .any(|slot| self.is_involved_in_slot_lock(slot))
    }

    /// Returns all prepare and decision records, even of migrating slots, as (slots, is a prepare, record).
    pub fn unfinished_txn_records(
        &self,
    ) -> impl Iterator<Item = (RangeInclusive<Slot>, bool, &Entry)> {
        let slot_records = self.prepared_txns.unfinished_records().filter_map(|(slots, name)| {
            let record = self.live_entry(*slots.start(), Name::of_record(&name))?;
            Some((slots, name[0] == PREPARE, record))
        });
        let locks = self.locks.all().filter(|lock| lock.kind == LockKind::Prepared);
        locks
            .filter_map(|it| Some((it.record_slot..=it.record_slot, true, self.lock_record(it)?)))
            .chain(slot_records)
    }
}

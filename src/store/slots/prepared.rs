//! Which slots are locked as a whole, and so are not served: by a transaction on the whole keyspace, or under cluster version 4.

use std::ops::RangeInclusive;

use sunstar_base::{SLOT_COUNT, Slot};

use super::tables::SlotTables;
use crate::indexes::LockKind;
use crate::table::records::HOLD;
use crate::table::{Entry, Name};

impl SlotTables {
    /// Whether a transaction or a pipeline has locked the whole slot.
    #[inline]
    pub fn is_slot_locked(&self, slot: Slot) -> bool {
        self.has_locked_slots() && self.keeps_away(slot)
    }

    /// A pipeline's commands also pass the lock on a range, which is then waiting for that pipeline to end.
    #[inline(never)]
    fn keeps_away(&self, slot: Slot) -> bool {
        self.entered_slot() != Some(slot) && (self.prepared.has(slot) || self.has_slot_lock(slot))
    }

    /// Whether any slot may be locked as a whole.
    #[inline]
    pub const fn has_locked_slots(&self) -> bool {
        self.prepared.has_any() || self.slot_locks.has_any()
    }

    /// Whether all slots are served here, though some may be held.
    pub fn has_all_slots(&self) -> bool {
        self.ownership.served_count() == u32::from(SLOT_COUNT)
    }

    /// A locked range that has some of these slots.
    pub fn locked_range(&self, slots: RangeInclusive<Slot>) -> Option<RangeInclusive<Slot>> {
        self.prepared.range_among(slots)
    }

    /// Whether one of these slots is locked by itself, for a transaction or a pipeline.
    pub fn has_locked_slot_in(&self, slots: &RangeInclusive<Slot>) -> bool {
        self.prepared.has_single_among(slots)
            || self.slot_locks.has_any()
                && (slots.start().number()..=slots.end().number())
                    .filter_map(Slot::new)
                    .any(|slot| self.is_bound_by_slot_lock(slot))
    }

    /// The holds and decisions, also of moving slots: each with its slot or range, and whether it is a hold.
    pub fn unfinished_records(&self) -> impl Iterator<Item = (RangeInclusive<Slot>, bool, &Entry)> {
        let of_slots = self.prepared.unfinished().filter_map(|(slots, name)| {
            let record = self.live(*slots.start(), Name::of_record(&name))?;
            Some((slots, name[0] == HOLD, record))
        });
        let locks = self.locks.all().filter(|lock| lock.kind == LockKind::Prepared);
        locks
            .filter_map(|it| Some((it.keeper..=it.keeper, true, self.record_of(it)?)))
            .chain(of_slots)
    }
}

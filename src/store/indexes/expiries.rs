//! Tracks which slot has the next deadline. The slot's table identifies the entry (`table/deadlines.rs`).
//!
//! The index is derived from the tables and updated on every deadline change. It is neither stored in snapshots nor
//! migrated with slots, and its order is the same on every replica.

use std::collections::BTreeSet;
use std::mem;

use sunstar_base::Slot;

use super::by_slot::SlotArray;
use super::clock_offsets::SlotClockOffsets;

#[derive(Clone, Copy, Default)]
pub(crate) struct SlotExpiries {
    /// The earliest expiry time of the slot's entries and hash fields, by that slot's own clock. Zero if none expires.
    earliest: u64,
    expiring_keys: u64,
}

#[derive(Default)]
pub(crate) struct ExpiryIndex {
    slots: SlotArray<SlotExpiries>,
    /// Each slot's earliest expiry time, if it has one, by the clock of the group's log entries.
    first_deadline_by_slot: BTreeSet<(u64, Slot)>,
    /// The minimum of `first_deadline_by_slot`, cached because every command checks it.
    earliest_deadline: Option<u64>,
    /// The offset of each slot's clock from log time. Unlike the other fields, this is replicated state.
    slot_clock_offsets: SlotClockOffsets,
    expiring_keys: u64,
    /// Whether indexing is disabled, for scratch tables that are dropped before any expired key is freed.
    is_disabled: bool,
}

impl ExpiryIndex {
    /// Creates an index that tracks no deadlines.
    pub(crate) fn new_disabled(slot_clock_offsets: SlotClockOffsets) -> Self {
        Self { slot_clock_offsets, is_disabled: true, ..Self::default() }
    }

    /// Records that an entry's earliest deadline changed from `old` to `new` (0: none). `first_left` recomputes the
    /// slot's earliest deadline, and is called only if that was `old`.
    #[inline]
    pub(crate) fn update(
        &mut self,
        slot: Slot,
        old: u64,
        new: u64,
        first_left: impl FnOnce() -> u64,
    ) {
        let first = self.slots.get(slot).earliest;
        if new != 0 && (first == 0 || new < first) {
            self.set_first_deadline(slot, new);
        } else if old != 0 && old == first {
            self.set_first_deadline(slot, first_left());
        }
    }

    /// Updates the counts when a user key gains or loses an expiry.
    pub(crate) fn update_key_count(&mut self, slot: Slot, expires: bool) {
        if !self.is_disabled {
            for count in [&mut self.slots.get_mut(slot).expiring_keys, &mut self.expiring_keys] {
                *count = if expires { *count + 1 } else { *count - 1 };
            }
        }
    }

    /// Removes an emptied slot from the expiry index, and returns its index entry so that `undo_clear` can undo this.
    pub(crate) fn clear(&mut self, slot: Slot) -> SlotExpiries {
        let cleared = self.slots.get(slot);
        if cleared.earliest != 0 {
            self.set_first_deadline(slot, 0);
            self.expiring_keys -= mem::take(&mut self.slots.get_mut(slot).expiring_keys);
        }
        cleared
    }

    /// Undoes [`Self::clear`].
    pub(crate) fn undo_clear(&mut self, slot: Slot, saved: SlotExpiries) {
        let SlotExpiries { earliest, expiring_keys } = saved;
        assert!(!self.has_deadline_in(slot), "slot {slot} is empty");
        if earliest != 0 {
            self.set_first_deadline(slot, earliest);
            self.slots.get_mut(slot).expiring_keys = expiring_keys;
            self.expiring_keys += expiring_keys;
        }
    }

    /// Returns the offset of each slot's clock from the group's log time.
    #[inline]
    pub(crate) const fn slot_clock_offsets(&self) -> &SlotClockOffsets {
        &self.slot_clock_offsets
    }

    /// Sets the slot's clock to run `offset` milliseconds ahead of the group's log time.
    pub(crate) fn set_clock_offset(&mut self, slot: Slot, offset: i64) {
        let cleared = self.clear(slot);
        self.slot_clock_offsets.set(slot, offset);
        self.undo_clear(slot, cleared);
    }

    /// Returns the earliest key expiry of each slot, soonest first, on the clock of the Raft log's timestamps.
    pub(crate) fn first_deadline_by_slot(&self) -> impl Iterator<Item = (u64, Slot)> {
        self.first_deadline_by_slot.iter().copied()
    }

    /// Returns whether any slot has an expiry deadline at or before this log time.
    #[inline]
    pub(crate) fn has_due_expiry(&self, now_ms: u64) -> bool {
        self.earliest_deadline.is_some_and(|earliest| earliest <= now_ms)
    }

    #[inline]
    pub(crate) fn prefetch_slot(&self, slot: Slot) {
        self.slots.prefetch(slot);
    }

    #[inline]
    pub(crate) fn has_deadline_in(&self, slot: Slot) -> bool {
        self.slots.get(slot).earliest != 0
    }

    #[inline]
    pub(crate) const fn expiring_keys(&self) -> u64 {
        self.expiring_keys
    }

    pub(crate) fn count_in_slot(&self, slot: Slot) -> u64 {
        self.slots.get(slot).expiring_keys
    }

    fn set_first_deadline(&mut self, slot: Slot, new: u64) {
        if self.is_disabled {
            return;
        }
        let old = mem::replace(&mut self.slots.get_mut(slot).earliest, new);
        if old == new {
            return;
        }
        let key = |expiry| (self.slot_clock_offsets.to_log_time(slot, expiry), slot);
        if old != 0 {
            self.first_deadline_by_slot.remove(&key(old));
        }
        if new != 0 {
            self.first_deadline_by_slot.insert(key(new));
        }
        self.earliest_deadline = self.first_deadline_by_slot.first().map(|&(time, _)| time);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_earliest_deadline_of_each_slot_is_tracked() {
        let mut rng = fastrand::Rng::with_seed(11);
        let (mut expiries, mut model) = (ExpiryIndex::default(), BTreeMap::new());
        let first_in = |model: &BTreeMap<(Slot, u64), u64>, slot| {
            model.range((slot, 0)..(slot, 30)).map(|it| *it.1).filter(|&it| it != 0).min()
        };
        let slots = [0, 1, 63, 64, 16_383].map(|number| Slot::new(number).unwrap());
        for step in 0..5_000 {
            let (slot, key) = (slots[rng.usize(..5)], rng.u64(..30));
            match rng.u8(..100) {
                0 => {
                    expiries.clear(slot);
                    model.retain(|&(other, _), _| other != slot);
                }
                1 => expiries.set_clock_offset(slot, rng.i64(-5..5)),
                _ => {
                    let new = rng.u64(..60).saturating_sub(10);
                    let old = model.insert((slot, key), new).unwrap_or(0);
                    expiries.update(slot, old, new, || first_in(&model, slot).unwrap_or(0));
                    if (old == 0) != (new == 0) {
                        expiries.update_key_count(slot, new != 0);
                    }
                }
            }
            let offsets = &expiries.slot_clock_offsets;
            let first = |slot| Some((offsets.to_log_time(slot, first_in(&model, slot)?), slot));
            let firsts: BTreeSet<_> = slots.into_iter().filter_map(first).collect();
            assert!(expiries.first_deadline_by_slot().eq(firsts.iter().copied()), "step {step}");
            assert_eq!(expiries.has_due_expiry(3), firsts.first().is_some_and(|it| it.0 <= 3));
            assert_eq!(
                expiries.expiring_keys(),
                model.values().filter(|it| **it != 0).count() as u64
            );
        }
    }
}

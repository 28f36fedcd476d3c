//! Which slot has the next deadline. Its table knows which of its entries that is (`table/deadlines.rs`).
//!
//! It follows from the content of the tables alone, and is kept beside them by whoever changes a deadline:
//! so it is in no snapshot and moves with no slot, and its order is the same on every replica.

use std::collections::BTreeSet;
use std::mem;

use sunstar_base::Slot;

use super::by_slot::BySlot;
use super::offsets::Offsets;

/// What the deadlines of one slot come to.
#[derive(Clone, Copy, Default)]
pub(crate) struct SlotExpiries {
    /// The first of its entries and their fields, in the slot's time; 0 if there is none.
    first: u64,
    /// Its clients' keys that have an expiry.
    keys: u64,
}

/// The deadlines of all slots.
#[derive(Default)]
pub(crate) struct Expiries {
    slots: BySlot<SlotExpiries>,
    /// The first deadline of each slot that has one, in the group's log time.
    firsts: BTreeSet<(u64, Slot)>,
    /// The time of the first of those. Every command asks for it.
    earliest: Option<u64>,
    /// What lies between the two times. Unlike the rest it is part of the state.
    offsets: Offsets,
    /// Clients' keys that have an expiry, in all slots.
    count: u64,
    /// Nothing is filed, because its tables are given up before anything is freed.
    is_off: bool,
}

impl Expiries {
    /// One that files nothing.
    pub(crate) fn off(offsets: Offsets) -> Self {
        Self { offsets, is_off: true, ..Self::default() }
    }

    /// An entry of `slot` had the first deadline `old` and now has `new`; 0 is none. `first_left` gives the slot's first
    /// deadline as it is now, and is asked only if the entry had it.
    #[inline]
    pub(crate) fn replace(
        &mut self,
        slot: Slot,
        old: u64,
        new: u64,
        first_left: impl FnOnce() -> u64,
    ) {
        let first = self.slots.get(slot).first;
        if new != 0 && (first == 0 || new < first) {
            self.set_first(slot, new);
        } else if old != 0 && old == first {
            self.set_first(slot, first_left());
        }
    }

    /// A client's key has got an expiry, or has lost it.
    pub(crate) fn count_key(&mut self, slot: Slot, expires: bool) {
        if !self.is_off {
            for count in [&mut self.slots.get_mut(slot).keys, &mut self.count] {
                *count = if expires { *count + 1 } else { *count - 1 };
            }
        }
    }

    /// All of a slot's keys are gone. Returns what is needed to put them back.
    pub(crate) fn clear(&mut self, slot: Slot) -> SlotExpiries {
        let cleared = self.slots.get(slot);
        if cleared.first != 0 {
            self.set_first(slot, 0);
            self.count -= mem::take(&mut self.slots.get_mut(slot).keys);
        }
        cleared
    }

    /// The reverse of [`Self::clear`].
    pub(crate) fn put_back(&mut self, slot: Slot, SlotExpiries { first, keys }: SlotExpiries) {
        assert!(!self.has_any_in(slot), "slot {slot} is empty");
        if first != 0 {
            self.set_first(slot, first);
            self.slots.get_mut(slot).keys = keys;
            self.count += keys;
        }
    }

    /// How far the time of each slot is ahead of the group's.
    #[inline]
    pub(crate) const fn offsets(&self) -> &Offsets {
        &self.offsets
    }

    /// The slot's time is so many milliseconds ahead of the group's from now on.
    pub(crate) fn set_offset(&mut self, slot: Slot, offset: i64) {
        let cleared = self.clear(slot);
        self.offsets.set(slot, offset);
        self.put_back(slot, cleared);
    }

    /// The slots with a deadline, each with the log time of its first, in the order of those.
    pub(crate) fn firsts(&self) -> impl Iterator<Item = (u64, Slot)> {
        self.firsts.iter().copied()
    }

    /// Whether some slot has a deadline up to this log time.
    #[inline]
    pub(crate) fn is_any_due(&self, now_ms: u64) -> bool {
        self.earliest.is_some_and(|earliest| earliest <= now_ms)
    }

    #[inline]
    pub(crate) fn has_any_in(&self, slot: Slot) -> bool {
        self.slots.get(slot).first != 0
    }

    /// How many keys have an expiry.
    #[inline]
    pub(crate) const fn count(&self) -> u64 {
        self.count
    }

    pub(crate) fn count_in(&self, slot: Slot) -> u64 {
        self.slots.get(slot).keys
    }

    fn set_first(&mut self, slot: Slot, new: u64) {
        if self.is_off {
            return;
        }
        let old = mem::replace(&mut self.slots.get_mut(slot).first, new);
        if old == new {
            return;
        }
        if old != 0 {
            self.firsts.remove(&(self.offsets.log_time(slot, old), slot));
        }
        if new != 0 {
            self.firsts.insert((self.offsets.log_time(slot, new), slot));
        }
        self.earliest = self.firsts.first().map(|&(time, _)| time);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_first_of_every_slot_is_known() {
        let mut rng = fastrand::Rng::with_seed(11);
        let (mut expiries, mut model) = (Expiries::default(), BTreeMap::new());
        let first_in = |model: &BTreeMap<(Slot, u64), u64>, slot| {
            model.range((slot, 0)..(slot, 30)).map(|it| *it.1).filter(|&it| it != 0).min()
        };
        let slots = [0, 1, 63, 64, 16_383].map(|number| Slot::new(number).unwrap());
        for step in 0..5_000 {
            let (slot, key) = (slots[rng.usize(..5)], rng.u64(..30));
            match rng.u8(..100) {
                0 => {
                    expiries.clear(slot);
                    model.retain(|&(held, _), _| held != slot);
                }
                1 => expiries.set_offset(slot, rng.i64(-5..5)),
                _ => {
                    let new = rng.u64(..60).saturating_sub(10);
                    let old = model.insert((slot, key), new).unwrap_or(0);
                    expiries.replace(slot, old, new, || first_in(&model, slot).unwrap_or(0));
                    if (old == 0) != (new == 0) {
                        expiries.count_key(slot, new != 0);
                    }
                }
            }
            let first =
                |slot| Some((expiries.offsets.log_time(slot, first_in(&model, slot)?), slot));
            let firsts: BTreeSet<_> = slots.into_iter().filter_map(first).collect();
            assert!(expiries.firsts().eq(firsts.iter().copied()), "step {step}");
            assert_eq!(expiries.is_any_due(3), firsts.first().is_some_and(|it| it.0 <= 3));
            assert_eq!(expiries.count(), model.values().filter(|it| **it != 0).count() as u64);
        }
    }
}

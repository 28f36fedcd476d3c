//! Which keys are to go when: what of them is due is found without a look at the others.
//!
//! ```text
//! firsts   (10:03, slot 7) (10:04, slot 2) …                 one row a slot
//! slots    slot 2: (10:04, hash) (11:00, hash) …             one row a key, and one a hash whose fields expire
//!          slot 7: (10:03, hash) …
//! ```
//!
//! It follows from the content of the tables alone, and is kept beside them by whoever changes an expiry:
//! so it is in no snapshot and moves with no slot, and its order is the same on every replica.
//!
//! Keys are named by their hashes. Two keys of one slot with one hash and one expiry are counted, and go
//! together.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::Slot;

use super::offsets::Offsets;

/// A slot's expiries.
#[derive(Default)]
pub(crate) struct Soonest {
    /// Each with its key's hash, and how often the two were filed.
    rows: BTreeMap<(u64, u64), u32>,
    /// Those of whole keys.
    keys: usize,
}

/// The expiries of all slots.
#[derive(Default)]
pub(crate) struct Expiries {
    /// No slot without an expiry.
    slots: BTreeMap<Slot, Soonest>,
    /// The first expiry of each slot in `slots`, in the group's log time.
    firsts: BTreeSet<(u64, Slot)>,
    /// What lies between the two. Unlike the rest it is part of the state.
    offsets: Offsets,
    /// The expiries of whole keys, in all slots.
    count: usize,
    /// Of slots that were dropped, to be freed in steps. No part of the state.
    discarded: Vec<Soonest>,
    /// Nothing is filed, because its tables are given up before anything is freed.
    is_off: bool,
}

impl Expiries {
    /// One that files nothing.
    pub(crate) fn off(offsets: Offsets) -> Self {
        Self { offsets, is_off: true, ..Self::default() }
    }

    /// A key of `slot` has the expiry `new` in the place of `old`; 0 is none.
    #[inline]
    pub(crate) fn replace(&mut self, slot: Slot, hash: u64, (old, new): (u64, u64)) {
        if old != new {
            self.replace_row(slot, hash, (old, new), 1);
        }
    }

    /// The same of a record, or of the first field that a hash is to lose.
    #[inline]
    pub(crate) fn replace_uncounted(&mut self, slot: Slot, hash: u64, (old, new): (u64, u64)) {
        if old != new {
            self.replace_row(slot, hash, (old, new), 0);
        }
    }

    /// The row counts as so many `keys`.
    fn replace_row(&mut self, slot: Slot, hash: u64, (old, new): (u64, u64), keys: usize) {
        if self.is_off {
            return;
        }
        let before = self.first_of(slot);
        if old != 0 {
            self.remove(slot, (old, hash), keys);
        }
        if new != 0 {
            let soonest = self.slots.entry(slot).or_default();
            *soonest.rows.entry((new, hash)).or_default() += 1;
            soonest.keys += keys;
            self.count += keys;
        }
        self.file(slot, before);
    }

    /// All of a slot's keys are gone. Returns their expiries, to be discarded or put back.
    pub(crate) fn clear(&mut self, slot: Slot) -> Option<Soonest> {
        let (before, soonest) = (self.first_of(slot), self.slots.remove(&slot));
        self.count -= soonest.as_ref().map_or(0, |it| it.keys);
        self.file(slot, before);
        soonest
    }

    /// The reverse of [`Self::clear`].
    pub(crate) fn put_back(&mut self, slot: Slot, soonest: Option<Soonest>) {
        assert!(!self.slots.contains_key(&slot), "slot {slot} is empty");
        self.count += soonest.as_ref().map_or(0, |it| it.keys);
        self.slots.extend(soonest.map(|soonest| (slot, soonest)));
        self.file(slot, None);
    }

    /// Has expiries freed by [`Self::reclaim`].
    pub(crate) fn discard(&mut self, soonest: Option<Soonest>) {
        self.discarded.extend(soonest);
    }

    /// How far the time of each slot is ahead of the group's.
    #[inline]
    pub(crate) const fn offsets(&self) -> &Offsets {
        &self.offsets
    }

    /// The slot's time is so many milliseconds ahead of the group's from now on.
    pub(crate) fn set_offset(&mut self, slot: Slot, offset: i64) {
        let before = self.first_of(slot);
        self.offsets.set(slot, offset);
        self.file(slot, before);
    }

    /// The slots with an expiry, each with the log time of its first, in the order of those.
    pub(crate) fn firsts(&self) -> impl Iterator<Item = (u64, Slot)> {
        self.firsts.iter().copied()
    }

    /// Whether nothing is to go.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// How many keys have an expiry.
    #[inline]
    pub(crate) const fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn count_in(&self, slot: Slot) -> u64 {
        self.slots.get(&slot).map_or(0, |it| it.keys) as u64
    }

    /// The expiries of a slot, each with the hash of its key, earliest first.
    pub(crate) fn of_slot(&self, slot: Slot) -> impl Iterator<Item = (u64, u64)> {
        self.slots.get(&slot).into_iter().flat_map(|it| it.rows.keys()).copied()
    }

    /// A row of a slot. `draw` is a random number, and picks the time between its first and last expiry to look from.
    pub(crate) fn any(&self, slot: Slot, draw: u64) -> Option<(u64, u64)> {
        let rows = &self.slots.get(&slot)?.rows;
        let (first, last) = (rows.first_key_value()?.0, rows.last_key_value()?.0);
        let from = (first.0 + draw % (last.0 - first.0 + 1), draw.rotate_left(32));
        Some(*rows.range(from..).next().map_or(first, |(row, _)| row))
    }

    /// The first expiry of a slot and the hash of its key.
    pub(crate) fn first(&self, slot: Slot) -> Option<(u64, u64)> {
        self.slots.get(&slot)?.rows.first_key_value().map(|(&first, _)| first)
    }

    /// Gives back the memory of about so many expiries of dropped slots; returns whether there is more.
    pub(crate) fn reclaim(&mut self, count_max: usize) -> bool {
        for _ in 0..count_max {
            let Some(last) = self.discarded.last_mut() else { return false };
            if last.rows.pop_first().is_none() {
                self.discarded.pop();
            }
        }
        !self.discarded.is_empty()
    }

    fn first_of(&self, slot: Slot) -> Option<u64> {
        self.first(slot).map(|(expiry, _)| self.offsets.log_time(slot, expiry))
    }

    fn remove(&mut self, slot: Slot, row: (u64, u64), keys: usize) {
        let soonest = self.slots.get_mut(&slot).expect("it has this expiry");
        let count = soonest.rows.get_mut(&row).expect("the key's expiry is filed");
        *count -= 1;
        if *count == 0 {
            soonest.rows.remove(&row);
        }
        soonest.keys -= keys;
        self.count -= keys;
        if soonest.rows.is_empty() {
            self.slots.remove(&slot);
        }
    }

    /// The slot's first expiry was `before`.
    fn file(&mut self, slot: Slot, before: Option<u64>) {
        let after = self.first_of(slot);
        if before == after {
            return;
        }
        if let Some(before) = before {
            self.firsts.remove(&(before, slot));
        }
        self.firsts.extend(after.map(|after| (after, slot)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_every_slot_is_known() {
        let slot = |number| Slot::new(number).expect("in range");
        let mut rng = fastrand::Rng::with_seed(11);
        let (mut expiries, mut model) = (Expiries::default(), BTreeMap::new());
        for step in 0..5_000 {
            let (at, hash) = (rng.u16(..5), rng.u64(..30));
            if rng.u8(..200) == 0 {
                let cleared = expiries.clear(slot(at));
                expiries.discard(cleared);
                model.retain(|&(held, _), _| held != at);
            } else {
                let new = rng.u64(..6);
                let old = model.insert((at, hash), new).unwrap_or(0);
                expiries.replace(slot(at), hash, (old, new));
            }
            let mut firsts = BTreeMap::<u16, u64>::new();
            for (&(at, _), &expiry) in model.iter().filter(|(_, expiry)| **expiry != 0) {
                let first = firsts.entry(at).or_insert(expiry);
                *first = expiry.min(*first);
            }
            let mut firsts: Vec<_> = firsts.into_iter().map(|(at, e)| (e, slot(at))).collect();
            firsts.sort_unstable();
            assert!(expiries.firsts().eq(firsts), "step {step}");
            assert_eq!(expiries.count(), model.values().filter(|expiry| **expiry != 0).count());
        }
        while expiries.reclaim(7) {}
    }

    #[test]
    fn keys_of_one_hash_and_expiry_are_counted() {
        let (slot, mut expiries) = (Slot::default(), Expiries::default());
        expiries.replace(slot, 1, (0, 5));
        expiries.replace(slot, 1, (0, 5));
        expiries.replace(slot, 1, (5, 0));
        assert_eq!(expiries.first(slot), Some((5, 1)));
        expiries.replace(slot, 1, (5, 0));
        assert_eq!(expiries.first(slot), None);
    }
}

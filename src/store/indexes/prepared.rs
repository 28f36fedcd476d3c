//! Finds the records of transactions across groups: holds, decisions and fences.
//!
//! A slot with a hold is not served, like one that is frozen. So whatever honours a moving slot honours a hold.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use sunstar_base::Slot;

use crate::table::records::{DECISION, FENCE, HOLD, decision_name, hold_name};
use crate::table::{Name, Table};

/// The first byte of a record's name, its slot, and the nonce if it is a decision. Of the hold of a range, the number of the
/// slot behind it.
type Place = (u8, Slot, u64);

/// Follows from the content of the tables, so it is in no snapshot.
#[derive(Default)]
pub(crate) struct PreparedIndex {
    records: BTreeSet<Place>,
    /// How many of them are holds.
    count: usize,
    /// The first and the last slot of each range that is held. They do not overlap.
    ranges: BTreeMap<Slot, Slot>,
}

fn place_of(slot: Slot, name: Name<'_>) -> Option<Place> {
    match *name.key {
        _ if !name.is_record => None,
        [sign @ (HOLD | FENCE)] => Some((sign, slot, 0)),
        [HOLD, low, high] => {
            let last = Slot::new(u16::from_le_bytes([low, high]))?;
            Some((HOLD, slot, u64::from(last.number()) + 1))
        }
        [DECISION, ref nonce @ ..] => {
            Some((DECISION, slot, u64::from_le_bytes(nonce.try_into().ok()?)))
        }
        _ => None,
    }
}

/// The last slot, if it is the hold of a range.
fn last_of((sign, _, behind): Place) -> Option<Slot> {
    Slot::new(u16::try_from(behind.checked_sub(1)?).ok()?).filter(|_| sign == HOLD)
}

fn all_of(sign: u8, slot: Slot) -> RangeInclusive<Place> {
    (sign, slot, 0)..=(sign, slot, u64::MAX)
}

impl PreparedIndex {
    /// A record has come or gone.
    pub(crate) fn note(&mut self, slot: Slot, name: Name<'_>, is_there: bool) {
        let Some(place) = place_of(slot, name) else { return };
        let is_hold = place.0 == HOLD;
        match last_of(place) {
            Some(last) if is_there => _ = self.ranges.insert(slot, last),
            Some(_) => _ = self.ranges.remove(&slot),
            None => {}
        }
        if is_there {
            self.count += usize::from(self.records.insert(place) && is_hold);
        } else {
            self.count -= usize::from(self.records.remove(&place) && is_hold);
        }
    }

    pub(crate) fn clear(&mut self, slot: Slot) {
        self.count -= self.records.range(all_of(HOLD, slot)).count();
        self.ranges.remove(&slot);
        for sign in [HOLD, DECISION, FENCE] {
            self.records.extract_if(all_of(sign, slot), |_| true).for_each(drop);
        }
    }

    /// The reverse of [`Self::clear`].
    pub(crate) fn put_back(&mut self, slot: Slot, table: &Table) {
        if table.sums().marks > 0 {
            table.entries().for_each(|entry| self.note(slot, entry.name(), true));
        }
    }

    #[inline]
    pub(crate) fn has(&self, slot: Slot) -> bool {
        self.count > 0 && self.look_up(slot)
    }

    #[inline(never)]
    fn look_up(&self, slot: Slot) -> bool {
        self.records.contains(&(HOLD, slot, 0)) || self.range_among(slot..=slot).is_some()
    }

    pub(crate) fn range_among(&self, slots: RangeInclusive<Slot>) -> Option<RangeInclusive<Slot>> {
        let (&first, &last) = self.ranges.range(..=*slots.end()).next_back()?;
        (last >= *slots.start()).then_some(first..=last)
    }

    /// Whether one of these slots has a hold of its own.
    pub(crate) fn has_single_among(&self, slots: &RangeInclusive<Slot>) -> bool {
        let mut places = self.records.range((HOLD, *slots.start(), 0)..);
        let single = places.find(|&&place| last_of(place).is_none());
        single.is_some_and(|(sign, slot, _)| *sign == HOLD && slots.contains(slot))
    }

    /// The slots and the record's name of each hold and decision.
    pub(crate) fn unfinished(&self) -> impl Iterator<Item = (RangeInclusive<Slot>, Vec<u8>)> {
        let places = self.records.iter().take_while(|(sign, ..)| *sign != FENCE);
        places.map(|&place @ (sign, slot, nonce)| {
            let last = last_of(place);
            let name = if sign == HOLD { hold_name(last) } else { decision_name(nonce).into() };
            (slot..=last.unwrap_or(slot), name)
        })
    }

    #[inline]
    pub(crate) const fn has_any(&self) -> bool {
        self.count > 0
    }
}

//! A partition of all slots into ranges, which a whole-keyspace transaction locks one by one (`schema/across.md`).

use std::collections::BTreeSet;

use sunstar_base::{SLOT_COUNT, Slot};

use crate::encoding::{bytes_of, slots_of};

/// When a range of slots to lock is split at a slot that has migrated, the next split is this many slots further on.
const SPLIT_RANGE_SLOTS_MIN: u16 = 16;

/// The first slot of each range. Slot 0 is always among them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotRanges(BTreeSet<Slot>);

impl SlotRanges {
    /// Splits all slots into ranges that begin at `firsts`. The `home` slot gets its own range.
    pub fn new(firsts: impl IntoIterator<Item = Slot>, home: Slot) -> Self {
        let required = [Some(Slot::default()), Some(home), Slot::new(home.number() + 1)];
        Self(firsts.into_iter().chain(required.into_iter().flatten()).collect())
    }

    /// Decodes the ranges that [`Self::to_bytes`] has encoded.
    pub fn read(bytes: &[u8], home: Slot) -> Option<Self> {
        Some(Self::new(slots_of(bytes)?, home))
    }

    /// Encodes the first slot of each range.
    pub fn to_bytes(&self) -> Vec<u8> {
        bytes_of(&self.firsts().collect::<Vec<_>>())
    }

    /// The first slot of each range.
    pub fn firsts(&self) -> impl Iterator<Item = Slot> {
        self.0.iter().copied()
    }

    /// Returns the first slot of the range that contains `slot`.
    pub fn first_of(&self, slot: Slot) -> Slot {
        self.0.range(..=slot).next_back().copied().unwrap_or_default()
    }

    /// Returns the last slot of the range that contains `slot`.
    pub fn last_of(&self, slot: Slot) -> Slot {
        let next = self.0.range(slot..).find(|&&first| first != slot);
        Slot::new(next.map_or(SLOT_COUNT, |next| next.number()) - 1).expect("below the count")
    }

    /// Splits the range at `slot` and at growing distances after it. Slots migrate in ascending order, so with a single
    /// split each retry could find the next slot gone. The extra ranges get locked ahead of the migration and stop it.
    pub fn cut(&mut self, slot: Slot) {
        let last = self.last_of(slot);
        let distances = std::iter::successors(Some(SPLIT_RANGE_SLOTS_MIN), |it| it.checked_mul(4));
        let ahead = distances.map_while(|distance| Slot::new(slot.number() + distance));
        self.0.extend(ahead.filter(|&first| first <= last).chain([slot]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(number: u16) -> Slot {
        Slot::new(number).unwrap()
    }

    fn range_bounds(ranges: &SlotRanges) -> Vec<(u16, u16)> {
        ranges.firsts().map(|first| (first.number(), ranges.last_of(first).number())).collect()
    }

    #[test]
    fn the_home_slot_has_its_own_range_and_a_split_affects_one_range() {
        let mut ranges = SlotRanges::new([slot(200)], slot(7));
        assert_eq!(range_bounds(&ranges), [(0, 6), (7, 7), (8, 199), (200, 16_383)]);
        assert_eq!(ranges.first_of(slot(199)), slot(8));
        ranges.cut(slot(100));
        let expected = [(8, 99), (100, 115), (116, 163), (164, 199), (200, 16_383)];
        assert_eq!(range_bounds(&ranges)[2..], expected);
        assert_eq!(SlotRanges::read(&ranges.to_bytes(), slot(7)), Some(ranges));
        let home_last = SlotRanges::new([], slot(16_383));
        assert_eq!(range_bounds(&home_last), [(0, 16_382), (16_383, 16_383)]);
    }
}

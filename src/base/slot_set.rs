//! A set of hash slots, such as the slots that a group owns.

use std::fmt;

use super::slot::{SLOT_COUNT, Slot};

const WORD_COUNT: usize = SLOT_COUNT as usize / 64;

/// A set of hash slots, one bit each.
#[derive(Clone, PartialEq, Eq)]
pub struct SlotSet {
    /// Bit `s % 64` of word `s / 64` says whether slot `s` belongs to the set.
    words: Box<[u64; WORD_COUNT]>,
}

impl SlotSet {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self { words: Box::new([0; WORD_COUNT]) }
    }

    /// Creates the set of all slots.
    pub fn full() -> Self {
        Self { words: Box::new([u64::MAX; WORD_COUNT]) }
    }

    /// Adds a slot.
    pub fn insert(&mut self, slot: Slot) {
        self.words[slot.position() / 64] |= 1 << (slot.position() % 64);
    }

    /// Removes a slot.
    pub fn remove(&mut self, slot: Slot) {
        self.words[slot.position() / 64] &= !(1 << (slot.position() % 64));
    }

    /// Whether the slot belongs to the set.
    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.words[slot.position() / 64] >> (slot.position() % 64) & 1 == 1
    }

    /// Returns the number of the first slot from `from` on that is not in the set, or `SLOT_COUNT`.
    pub fn end_of_run(&self, from: Slot) -> u16 {
        let (first, skipped) = (from.position() / 64, from.position() % 64);
        let words = [self.words[first] | ((1 << skipped) - 1)].into_iter();
        let mut words = words.chain(self.words[first + 1..].iter().copied()).zip(first..);
        let end = words.find(|it| it.0 != u64::MAX).map_or(SLOT_COUNT.into(), |(word, number)| {
            64 * number + word.trailing_ones() as usize
        });
        u16::try_from(end).expect("at most the number of slots")
    }

    /// How many slots belong to the set.
    pub fn len(&self) -> u32 {
        self.words.iter().map(|word| word.count_ones()).sum()
    }

    /// Whether no slot belongs to the set.
    pub fn is_empty(&self) -> bool {
        self.words.iter().all(|&word| word == 0)
    }

    /// The slots of the set, ascending.
    pub fn iter(&self) -> impl Iterator<Item = Slot> + '_ {
        slots_in_bitmap(self.words.iter().copied())
    }

    /// The slots of the set that are not in `other`, ascending.
    pub fn without<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = Slot> + 'a {
        slots_in_bitmap(
            self.words.iter().zip(other.words.iter()).map(|(word, other)| word & !other),
        )
    }
}

/// Iterates over the slots whose bits are set. Skips zero words, which dominate when there are many groups.
fn slots_in_bitmap(words: impl Iterator<Item = u64>) -> impl Iterator<Item = Slot> {
    let used = words.zip(0_u16..).filter(|(word, _)| *word != 0);
    used.flat_map(|(word, at)| {
        let set_bits = (0..64).filter(move |bit| word >> bit & 1 == 1);
        set_bits.filter_map(move |bit| Slot::new(at * 64 + bit))
    })
}

impl Default for SlotSet {
    fn default() -> Self {
        Self::new()
    }
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> Self {
        let mut set = Self::new();
        for slot in slots {
            set.insert(slot);
        }
        set
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SlotSet({} slots)", self.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot_from_number(number: u16) -> Slot {
        Slot::new(number).expect("in range")
    }

    #[test]
    fn a_run_ends_at_the_first_absent_slot() {
        let mut set = SlotSet::full();
        assert_eq!(set.end_of_run(slot_from_number(5)), SLOT_COUNT);
        for number in [0, 63, 128, 200, 201] {
            set.remove(slot_from_number(number));
        }
        let ends =
            [0, 1, 63, 64, 127, 129, 201, 202].map(|it| set.end_of_run(slot_from_number(it)));
        assert_eq!(ends, [0, 63, 63, 128, 128, 200, 201, SLOT_COUNT]);
    }

    #[test]
    fn contains_inserted_slots_but_not_removed_ones() {
        let mut set: SlotSet = [0, 63, 64, 16_383].into_iter().map(slot_from_number).collect();
        set.remove(slot_from_number(64));
        let numbers: Vec<u16> = set.iter().map(Slot::number).collect();
        assert_eq!(numbers, [0, 63, 16_383]);
        assert_eq!(set.len(), 3);
        assert!(!set.contains(slot_from_number(64)) && set.contains(slot_from_number(63)));
    }

    #[test]
    fn full_set_has_all_slots_and_new_set_has_none() {
        assert_eq!(SlotSet::full().len(), u32::from(SLOT_COUNT));
        assert!(SlotSet::new().is_empty() && !SlotSet::full().is_empty());
    }
}

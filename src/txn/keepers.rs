//! The slots of a transaction by group (`schema/across.md`).
//!
//! A transaction prepares and commits once in each group. One of its slots there, the *keeper*, gets the steps and has the record.

use std::collections::BTreeMap;

use sunstar_base::Slot;

use crate::encoding::{bytes_of, slots_of};

/// The keeper of each slot that a transaction names. The primary slot is the keeper of its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keepers {
    primary: Slot,
    /// Each slot with its keeper, sorted.
    slots: Vec<[Slot; 2]>,
    /// The keeper for each number of a group. Only the coordinator knows these.
    groups: BTreeMap<u32, Slot>,
}

impl Keepers {
    /// The most slots. A larger transaction prepares slot by slot, so that each of its steps stays short.
    pub(crate) const SLOTS_MAX: usize = 2_048;

    /// The keepers of a transaction that has no slot but its primary, which is in this group.
    pub fn new(primary: Slot, group: u32) -> Self {
        Self { primary, slots: vec![[primary; 2]], groups: BTreeMap::from([(group, primary)]) }
    }

    /// Adds a slot of this group, and returns its keeper. A slot that is known already stays with its keeper, which may have locked it.
    pub fn add(&mut self, slot: Slot, group: u32) -> Slot {
        match self.slots.binary_search_by_key(&slot, |it| it[0]) {
            Ok(at) => self.slots[at][1],
            Err(at) => {
                let keeper = *self.groups.entry(group).or_insert(slot);
                self.slots.insert(at, [slot, keeper]);
                keeper
            }
        }
    }

    /// The primary slot.
    pub const fn primary(&self) -> Slot {
        self.primary
    }

    /// The keeper of a slot; `None` if the transaction has not named the slot.
    pub fn keeper_of(&self, slot: Slot) -> Option<Slot> {
        self.slots.binary_search_by_key(&slot, |it| it[0]).ok().map(|at| self.slots[at][1])
    }

    /// The slots whose keepers are `chosen`, in ascending order.
    pub fn slots_of(&self, chosen: impl Fn(Slot) -> bool) -> Vec<Slot> {
        self.slots.iter().filter(|it| chosen(it[1])).map(|it| it[0]).collect()
    }

    /// Encodes each slot and its keeper.
    pub fn to_bytes(&self) -> Vec<u8> {
        bytes_of(self.slots.as_flattened())
    }

    /// Decodes what [`Self::to_bytes`] has encoded. `None` unless the slots ascend.
    pub fn read(bytes: &[u8], primary: Slot) -> Option<Self> {
        let all = slots_of(bytes)?;
        let (slots, []) = all.as_chunks() else { return None };
        let ascends = slots.is_sorted_by(|a: &[Slot; 2], b| a[0] < b[0]);
        ascends.then(|| Self { primary, slots: slots.to_vec(), groups: BTreeMap::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(number: u16) -> Slot {
        Slot::new(number).unwrap()
    }

    #[test]
    fn the_first_slot_of_a_group_keeps_the_others_whatever_the_map_says_later() {
        let mut keepers = Keepers::new(slot(50), 1);
        let added =
            [(90, 2), (7, 1), (80, 2), (80, 1)].map(|(it, group)| keepers.add(slot(it), group));
        assert_eq!(added, [90, 50, 90, 90].map(slot));

        let read = Keepers::read(&keepers.to_bytes(), slot(50)).unwrap();
        assert_eq!(
            [7, 8, 80].map(|it| read.keeper_of(slot(it))),
            [Some(slot(50)), None, Some(slot(90))]
        );
        assert_eq!(read.slots_of(|it| it == slot(90)), [80, 90].map(slot));
        assert_eq!(Keepers::read(&bytes_of(&[9, 9, 8, 8].map(slot)), slot(9)), None);
        assert_eq!(Keepers::read(&bytes_of(&[slot(9)]), slot(9)), None);
    }
}

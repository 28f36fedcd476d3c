//! Maps a transaction's slots to one keeper per group (`schema/across.md`).
//!
//! A transaction prepares and commits once in each group. The group's *keeper* receives the steps and stores the
//! record.

use sunstar_base::Slot;
use sunstar_base::collections::VecMap;

use crate::encoding::{bytes_of, slots_of};

/// Maps each slot of a transaction to the one slot of the same group that stores that group's hold record. In the
/// group of the home slot, this is the home itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keepers {
    home_slot: Slot,
    /// Sorted `[slot, keeper]` pairs. The keeper is the slot that stores the transaction's locks for its group.
    keeper_by_slot: Vec<[Slot; 2]>,
    /// For each group number, the one slot that acts for all of the transaction's slots there. Coordinator only.
    keeper_by_group: VecMap<u32, Slot>,
}

impl Keepers {
    /// Up to this many slots, a transaction sends one prepare per group. Beyond, one per slot keeps each one short.
    pub(crate) const SLOTS_PER_TXN_MAX: usize = 2_048;

    /// Creates a mapping that contains only `home_slot`, which belongs to `group`.
    pub fn new(home_slot: Slot, group: u32) -> Self {
        let keeper_by_group = VecMap::from_iter([(group, home_slot)]);
        Self { home_slot, keeper_by_slot: vec![[home_slot; 2]], keeper_by_group }
    }

    /// Adds a slot of `group`, and returns its keeper: the slot that stores the transaction's locks for that group. A
    /// slot's keeper never changes, because it may already hold locks for the slot.
    pub fn add(&mut self, slot: Slot, group: u32) -> Slot {
        match self.keeper_by_slot.binary_search_by_key(&slot, |it| it[0]) {
            Ok(at) => self.keeper_by_slot[at][1],
            Err(at) => {
                let keeper = *self.keeper_by_group.entry(group).or_insert(slot);
                self.keeper_by_slot.insert(at, [slot, keeper]);
                keeper
            }
        }
    }

    /// Returns the transaction's home slot: the one whose Raft log decides whether it commits.
    pub const fn home(&self) -> Slot {
        self.home_slot
    }

    /// Returns the slot that gets the transaction's requests for the whole group of `slot`; `None` if `slot` is unused.
    pub fn keeper_of(&self, slot: Slot) -> Option<Slot> {
        let at = self.keeper_by_slot.binary_search_by_key(&slot, |it| it[0]).ok()?;
        Some(self.keeper_by_slot[at][1])
    }

    /// Returns the transaction's slots in the chosen groups, ascending. `chosen` gets each group's keeper.
    pub fn represented_slots(&self, chosen: impl Fn(Slot) -> bool) -> Vec<Slot> {
        self.keeper_by_slot.iter().filter(|it| chosen(it[1])).map(|it| it[0]).collect()
    }

    /// Encodes pairs of slots: each slot of the transaction, and the slot that stores the locks for its Raft group.
    pub fn to_bytes(&self) -> Vec<u8> {
        bytes_of(self.keeper_by_slot.as_flattened())
    }

    /// Decodes the mapping that [`Self::to_bytes`] encoded. Returns `None` unless the slots are in ascending order.
    pub fn read(bytes: &[u8], home_slot: Slot) -> Option<Self> {
        let all = slots_of(bytes)?;
        let (slots, []) = all.as_chunks() else { return None };
        let ascends = slots.is_sorted_by(|a: &[Slot; 2], b| a[0] < b[0]);
        let keeper_by_slot = ascends.then(|| slots.to_vec())?;
        Some(Self { home_slot, keeper_by_slot, keeper_by_group: VecMap::new() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(number: u16) -> Slot {
        Slot::new(number).unwrap()
    }

    #[test]
    fn a_slot_keeps_its_representative_when_the_map_changes() {
        let mut mapping = Keepers::new(slot(50), 1);
        let added =
            [(90, 2), (7, 1), (80, 2), (80, 1)].map(|(it, group)| mapping.add(slot(it), group));
        assert_eq!(added, [90, 50, 90, 90].map(slot));

        let read = Keepers::read(&mapping.to_bytes(), slot(50)).unwrap();
        let keepers = [7, 8, 80].map(|it| read.keeper_of(slot(it)));
        assert_eq!(keepers, [Some(slot(50)), None, Some(slot(90))]);
        assert_eq!(read.represented_slots(|it| it == slot(90)), [80, 90].map(slot));
        assert_eq!(Keepers::read(&bytes_of(&[9, 9, 8, 8].map(slot)), slot(9)), None);
        assert_eq!(Keepers::read(&bytes_of(&[slot(9)]), slot(9)), None);
    }
}

//! Maps a transaction's slots to one delegate slot per group (`schema/across.md`).
//!
//! A transaction prepares and commits once in each group. The group's *delegate* slot receives the steps and stores the
//! record.

use std::collections::BTreeMap;

use sunstar_base::Slot;

use crate::encoding::{bytes_of, slots_of};

/// Maps each slot of a transaction to the slot that represents its group. The primary slot represents its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keepers {
    primary_slot: Slot,
    /// Sorted pairs of a slot and the slot that represents its group.
    by_slot: Vec<[Slot; 2]>,
    /// The slot that represents each group in the transaction, by group number. Only the coordinator fills this in.
    groups: BTreeMap<u32, Slot>,
}

impl Keepers {
    /// The most slots of a transaction that prepares per group. Larger ones prepare per slot, to keep each step short.
    pub(crate) const SLOTS_MAX: usize = 2_048;

    /// Creates a mapping that contains only `primary_slot`, which belongs to `group`.
    pub fn new(primary_slot: Slot, group: u32) -> Self {
        let groups = BTreeMap::from([(group, primary_slot)]);
        Self { primary_slot, by_slot: vec![[primary_slot; 2]], groups }
    }

    /// Adds a slot of `group`, and returns the slot that represents it in the transaction. That choice never changes,
    /// because the representative may already hold the slot's locks.
    pub fn add(&mut self, slot: Slot, group: u32) -> Slot {
        match self.by_slot.binary_search_by_key(&slot, |it| it[0]) {
            Ok(at) => self.by_slot[at][1],
            Err(at) => {
                let delegate = *self.groups.entry(group).or_insert(slot);
                self.by_slot.insert(at, [slot, delegate]);
                delegate
            }
        }
    }

    /// Returns the transaction's primary slot.
    pub const fn primary(&self) -> Slot {
        self.primary_slot
    }

    /// Returns the slot that represents the group of `slot`, or `None` if `slot` is not part of the transaction.
    pub fn delegate_of(&self, slot: Slot) -> Option<Slot> {
        self.by_slot.binary_search_by_key(&slot, |it| it[0]).ok().map(|at| self.by_slot[at][1])
    }

    /// Returns, in ascending order, the slots for which `chosen` accepts the slot that represents their group.
    pub fn represented_slots(&self, chosen: impl Fn(Slot) -> bool) -> Vec<Slot> {
        self.by_slot.iter().filter(|it| chosen(it[1])).map(|it| it[0]).collect()
    }

    /// Encodes each slot together with the slot that represents its group in the transaction.
    pub fn to_bytes(&self) -> Vec<u8> {
        bytes_of(self.by_slot.as_flattened())
    }

    /// Decodes the mapping that [`Self::to_bytes`] encoded. Returns `None` unless the slots are in ascending order.
    pub fn read(bytes: &[u8], primary_slot: Slot) -> Option<Self> {
        let all = slots_of(bytes)?;
        let (slots, []) = all.as_chunks() else { return None };
        let ascends = slots.is_sorted_by(|a: &[Slot; 2], b| a[0] < b[0]);
        ascends.then(|| Self { primary_slot, by_slot: slots.to_vec(), groups: BTreeMap::new() })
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
        let delegates = [7, 8, 80].map(|it| read.delegate_of(slot(it)));
        assert_eq!(delegates, [Some(slot(50)), None, Some(slot(90))]);
        assert_eq!(read.represented_slots(|it| it == slot(90)), [80, 90].map(slot));
        assert_eq!(Keepers::read(&bytes_of(&[9, 9, 8, 8].map(slot)), slot(9)), None);
        assert_eq!(Keepers::read(&bytes_of(&[slot(9)]), slot(9)), None);
    }
}

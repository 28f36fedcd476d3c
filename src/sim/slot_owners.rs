//! Checks that no slot is ever served by two groups.
//!
//! The slots that a group serves depend only on its applied index, and an entry applied by any replica is committed. So
//! the check uses the newest state that any replica of each group has reached: no slot may be in two of these states.
//!
//! The check is sound under any fault. A group starts serving a slot with the entry for the slot's last piece, and that
//! piece comes from a replica of the old owner that had *applied* the freeze. So the old owner's newest state froze the
//! slot first. The check depends only on committed state, not on leaders, clocks or messages. The history checker
//! covers the replies of lagging replicas.

use std::collections::BTreeMap;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Index, Micros, SLOT_COUNT, Slot, SlotSet, Time};

/// The group that serves each slot, according to each group's newest state.
#[derive(Debug)]
pub(super) struct SlotOwners {
    /// Each group's highest observed applied index, and the slots that the group served at that index.
    served_by_group: VecMap<GroupId, (Index, SlotSet)>,
    /// The serving group of each slot, if any.
    by_slot: Vec<Option<GroupId>>,
    move_count: u64,
    /// The slots that no group serves, each with its last group and the time when that group stopped.
    unserved_slots: BTreeMap<Slot, (GroupId, Time)>,
    total_downtime: Vec<Micros>,
}

impl Default for SlotOwners {
    fn default() -> Self {
        let slots = usize::from(SLOT_COUNT);
        Self {
            served_by_group: VecMap::new(),
            by_slot: vec![None; slots],
            move_count: 0,
            unserved_slots: BTreeMap::new(),
            total_downtime: vec![Micros(0); slots],
        }
    }
}

impl SlotOwners {
    /// Records that `group` serves the slots `served` at index `applied`.
    ///
    /// # Panics
    /// If another group serves one of the slots.
    pub(super) fn observe(&mut self, now: Time, group: GroupId, applied: Index, served: &SlotSet) {
        let known = self.served_by_group.entry(group).or_default();
        if applied <= known.0 {
            return;
        }
        known.0 = applied;
        if known.1 == *served {
            return;
        }
        let before = std::mem::replace(&mut known.1, served.clone());
        for slot in before.without(served) {
            self.by_slot[slot.position()] = None;
            self.unserved_slots.insert(slot, (group, now));
        }
        for slot in served.without(&before) {
            let other = self.by_slot[slot.position()].replace(group);
            assert!(other.is_none(), "{slot:?} is served by {group} and by {other:?}");
            if let Some((last, since)) = self.unserved_slots.remove(&slot) {
                self.move_count += u64::from(last != group);
                self.total_downtime[slot.position()].0 += now.since(since).0;
            }
        }
    }

    pub(super) fn serving_group(&self, slot: Slot) -> Option<GroupId> {
        self.by_slot[slot.position()]
    }

    /// Returns the slots that no group serves, each with its last group and the time when that group stopped.
    pub(super) fn unserved_slots(&self) -> impl Iterator<Item = (Slot, GroupId, Time)> {
        self.unserved_slots.iter().map(|(&slot, &(group, since))| (slot, group, since))
    }

    /// Returns the total time for which `slot` was unserved during its completed migrations.
    pub(super) fn total_downtime(&self, slot: Slot) -> Micros {
        self.total_downtime[slot.position()]
    }

    pub(super) fn served_slots(&self, group: GroupId) -> Option<&SlotSet> {
        self.served_by_group.get(&group).map(|(_, served)| served)
    }

    pub(super) const fn move_count(&self) -> u64 {
        self.move_count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot_set(numbers: &[u16]) -> SlotSet {
        numbers.iter().filter_map(|&number| Slot::new(number)).collect()
    }

    #[test]
    fn a_slot_goes_from_one_group_to_another_only_by_way_of_nobody() {
        let (one, other) = (GroupId(1), GroupId(2));
        let mut owners = SlotOwners::default();
        owners.observe(Time(0), one, Index(1), &slot_set(&[1, 2]));
        owners.observe(Time(0), one, Index(5), &slot_set(&[1]));
        owners.observe(Time(0), other, Index(1), &slot_set(&[2]));
        // An outdated observation from a lagging replica does not change slot ownership.
        owners.observe(Time(0), one, Index(3), &slot_set(&[1, 2]));
        assert_eq!((owners.move_count(), owners.served_slots(one)), (1, Some(&slot_set(&[1]))));
        let both = std::panic::catch_unwind(move || {
            owners.observe(Time(0), other, Index(2), &slot_set(&[1, 2]));
        });
        assert!(both.is_err());
    }
}

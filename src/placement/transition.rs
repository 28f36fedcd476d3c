//! The slots that one group gains and loses between two epochs.

use sunstar_base::{GroupId, Slot};

use super::ShardMap;

/// The slots that one group gains and loses between two maps, ascending.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotTransition {
    /// The gained slots, each with its previous owner.
    pub gained_slots: Vec<(Slot, GroupId)>,
    /// The slots that the group gives up, each with the group that receives it.
    pub lost_slots: Vec<(Slot, GroupId)>,
}

impl SlotTransition {
    /// Compares the slots of `group` in two maps. The group need not be listed in either.
    pub fn between_maps(before: &ShardMap, after: &ShardMap, group: GroupId) -> Self {
        let mut transition = Self::default();
        for slot in Slot::all() {
            match (before.group_of(slot), after.group_of(slot)) {
                (was, is) if was == is => {}
                (was, is) if is == group => transition.gained_slots.push((slot, was)),
                (was, is) if was == group => transition.lost_slots.push((slot, is)),
                _ => {}
            }
        }
        transition
    }

    /// Whether the group neither gains nor loses a slot.
    pub fn is_empty(&self) -> bool {
        self.gained_slots.is_empty() && self.lost_slots.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::WallTime;

    use super::*;
    use crate::Master;
    use crate::layout_owners::tests::node_info;
    use crate::master::tests::join;

    #[test]
    fn slots_gained_by_one_group_are_lost_by_another() {
        let mut master = Master::new(ShardMap::initial(vec![node_info(1)], 3).expect("valid"));
        let before = master.latest().clone();
        master.apply(&join(1, 1), WallTime(0)).expect("accepted");
        let after = master.latest();
        let transition_of = |group| SlotTransition::between_maps(&before, after, GroupId(group));
        assert_eq!(transition_of(4).gained_slots.len(), 4096);
        assert_eq!(transition_of(4).lost_slots, []);
        for group in 1..=3 {
            let transition = transition_of(group);
            assert_eq!(transition.gained_slots, []);
            assert!(transition.lost_slots.iter().all(|&(_, to)| to == GroupId(4)));
            let (from, lost) = (GroupId(group), transition.lost_slots);
            let taken = transition_of(4).gained_slots.into_iter().filter(|&(_, was)| was == from);
            assert!(taken.map(|(slot, _)| slot).eq(lost.into_iter().map(|(slot, _)| slot)));
        }
        assert!(SlotTransition::between_maps(after, after, GroupId(1)).is_empty());
        assert!(transition_of(0).is_empty(), "the meta group owns no slots");
    }
}

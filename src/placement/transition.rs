//! The slots that one group gains and loses between two epochs.

use sunstar_base::{GroupId, Slot};

use super::ShardMap;

/// The slots that one group gains and loses between two maps, ascending.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotTransition {
    /// The gained slots, each with its previous owner.
    pub incoming_slots: Vec<(Slot, GroupId)>,
    /// The slots that the group gives up, each with the group that receives it.
    pub outgoing_slots: Vec<(Slot, GroupId)>,
}

impl SlotTransition {
    /// Compares the slots of `group` in two maps. The group need not be listed in either.
    pub fn between_maps(before: &ShardMap, after: &ShardMap, group: GroupId) -> Self {
        let mut transition = Self::default();
        for slot in Slot::all() {
            match (before.group_of(slot), after.group_of(slot)) {
                (was, is) if was == is => {}
                (was, is) if is == group => transition.incoming_slots.push((slot, was)),
                (was, is) if was == group => transition.outgoing_slots.push((slot, is)),
                _ => {}
            }
        }
        transition
    }

    /// Whether the group neither gains nor loses a slot.
    pub fn is_empty(&self) -> bool {
        self.incoming_slots.is_empty() && self.outgoing_slots.is_empty()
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
        let before = master.map().clone();
        master.apply(&join(1, 1), WallTime(0)).expect("accepted");
        let after = master.map();
        let transition_of = |group| SlotTransition::between_maps(&before, after, GroupId(group));
        assert_eq!(transition_of(4).incoming_slots.len(), 4096);
        assert_eq!(transition_of(4).outgoing_slots, []);
        for group in 1..=3 {
            let transition = transition_of(group);
            assert_eq!(transition.incoming_slots, []);
            assert!(transition.outgoing_slots.iter().all(|&(_, to)| to == GroupId(4)));
            let (from, lost) = (GroupId(group), transition.outgoing_slots);
            let taken = transition_of(4).incoming_slots.into_iter().filter(|&(_, was)| was == from);
            assert!(taken.map(|(slot, _)| slot).eq(lost.into_iter().map(|(slot, _)| slot)));
        }
        assert!(SlotTransition::between_maps(after, after, GroupId(1)).is_empty());
        assert!(transition_of(0).is_empty(), "the meta group owns no slots");
    }
}

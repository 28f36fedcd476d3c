//! Finds the group to redirect to for a migrating slot, from the map's recent `handovers`.
//!
//! ```text
//!  epoch      4        5        6        7        8, the newest
//!  owner      A ─────▶ B ─────▶ C ─────▶ A ─────▶ D
//!                               └ has it still: B is done with it, A and D have yet to get it
//! ```
//!
//! Groups go through the epochs each at its own pace, so a slot may be several hand-overs behind the newest map. A
//! future owner redirects to its predecessor, and every other group to the newest owner. Redirects thus walk back
//! through the owners and end at the current holder, since all later owners are still waiting. With the newest map
//! alone they would loop. This applies to cluster version 1. From version 2 on groups skip epochs and their logs say
//! where slots are; the handovers are a first guess for clients until the logs have newer information.
//!
//! A new group that waits for its founders cannot take slots or respond. Meanwhile clients are sent to the previous
//! owner, which serves the slots or redirects.

use std::collections::BTreeSet;

use sunstar_base::{GroupId, Slot};

use super::ranges::owner_ranges;
use super::{ShardMap, SlotRange};

impl ShardMap {
    /// Returns the group to which `group`, which lacks `slot` at shard map `epoch`, should redirect clients. Returns
    /// `None` if the history of slot moves is too short.
    ///
    /// Moves in `epoch` itself are ignored, because the group's own log records them.
    pub fn redirect_target(&self, slot: Slot, group: GroupId, epoch: u64) -> Option<GroupId> {
        let mut owner = self.group_of(slot);
        let mut named = Some(owner).filter(|&owner| owner != group);
        let later = self.handovers().rev().take_while(|handover| handover.epoch > epoch);
        for former in later.filter_map(|handover| handover.former_owner(slot)) {
            if owner == group {
                named = Some(former);
            }
            owner = former;
        }
        named
    }

    /// Returns the owner of `slot` before `group`, walking back from the current owner and visiting each listed group
    /// once. Returns `None` if `group` is the oldest recorded owner or not an owner.
    pub fn owner_before(&self, slot: Slot, group: GroupId) -> Option<GroupId> {
        let former_owners =
            self.handovers().rev().filter_map(|handover| handover.former_owner(slot));
        let mut named = BTreeSet::new();
        let owners = std::iter::once(self.group_of(slot)).chain(former_owners);
        let owners = owners.filter(|&owner| self.group(owner).is_some() && named.insert(owner));
        owners.skip_while(|&owner| owner != group).nth(1)
    }

    /// Like [`ShardMap::ranges`], but gives each slot its latest owner that satisfies `has_started`, since the previous
    /// owner serves a slot until a new group has started. Falls back to the newest owner.
    pub fn serving_ranges(&self, has_started: impl Fn(GroupId) -> bool) -> Vec<SlotRange> {
        let listed = self.groups.iter().map(|info| info.id);
        let started: BTreeSet<GroupId> = listed.filter(|&group| has_started(group)).collect();
        if started.len() == self.groups.len() {
            return self.ranges();
        }
        let mut owners = self.owners().to_vec();
        for &(first, last, former) in self.handovers().rev().flat_map(|it| &it.ranges) {
            let run = &mut owners[usize::from(first)..=usize::from(last)];
            let absent = run.iter_mut().filter(|owner| !started.contains(owner));
            absent.for_each(|owner| *owner = former);
        }
        for (owner, newest) in owners.iter_mut().zip(self.owners()) {
            if !started.contains(owner) {
                *owner = *newest;
            }
        }
        owner_ranges(&owners)
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::{SLOT_COUNT, WallTime};

    use super::*;
    use crate::layout_owners::tests::node_info;
    use crate::{Command, HANDOVER_EPOCHS_KEPT, Handover, Master, PlacementError};

    const SLOT: Slot = Slot::new(7).expect("a slot");
    const OTHER_SLOT: Slot = Slot::new(9_000).expect("a slot");
    const TEST_GROUP_COUNT: u32 = 4;

    fn new_master() -> Master {
        Master::new(ShardMap::initial(vec![node_info(1)], TEST_GROUP_COUNT).expect("valid"))
    }

    /// Moves `slot` to group `to`, unless that group already owns it.
    fn move_slot(master: &mut Master, slot: Slot, to: u32) {
        _ = master.apply(&Command::Move { slots: vec![slot], to: GroupId(to) }, WallTime(0));
    }

    /// A model of one migrating slot and of the epoch that each group has reached.
    struct MigrationModel {
        master: Master,
        epoch_by_group: Vec<u64>,
        owner_group: GroupId,
        /// The epoch in which `owner` received the slot.
        owned_since_epoch: u64,
    }

    impl MigrationModel {
        fn epoch(&self, group: GroupId) -> u64 {
            self.epoch_by_group[group.0 as usize - 1]
        }

        /// Returns the groups that own the test slot in the shard maps of `epoch - 1` and `epoch`.
        fn owners_before_and_at(&self, epoch: u64) -> (GroupId, GroupId) {
            let owner_at = |epoch| self.master.map_at(epoch).map(|map| map.group_of(SLOT));
            let is = owner_at(epoch).expect("remembered");
            (owner_at(epoch - 1).unwrap_or(is), is)
        }

        /// Lets a random group complete its slot migration or adopt the next shard map epoch, if it can.
        fn advance_one_group(&mut self, random: &mut fastrand::Rng) {
            let group = GroupId(random.u32(1..=TEST_GROUP_COUNT));
            let epoch = self.epoch(group);
            let (was, is) = self.owners_before_and_at(epoch);
            if was != is && [was, is].contains(&group) && epoch > self.owned_since_epoch {
                if self.owner_group == was && [was, is].map(|group| self.epoch(group)) == [epoch; 2]
                {
                    (self.owner_group, self.owned_since_epoch) = (is, epoch);
                }
            } else if epoch < self.master.map().epoch {
                self.epoch_by_group[group.0 as usize - 1] += 1;
            }
        }

        /// Returns the group to which `group` redirects requests when it lacks the slot.
        fn redirect_target_of(&self, group: GroupId) -> GroupId {
            let epoch = self.epoch(group);
            match self.owners_before_and_at(epoch) {
                (was, is) if was != is && is == group && epoch > self.owned_since_epoch => was,
                _ => self.master.map().redirect_target(SLOT, group, epoch).expect("remembered"),
            }
        }
    }

    #[test]
    fn redirects_from_any_group_reach_the_slot_holder() {
        let (mut far, mut newest_is_wrong) = (0, 0);
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let master = new_master();
            let owner_group = master.map().group_of(SLOT);
            let epoch_by_group = vec![1; TEST_GROUP_COUNT as usize];
            let mut world =
                MigrationModel { master, epoch_by_group, owner_group, owned_since_epoch: 1 };
            for _ in 0..100 {
                if random.u32(0..4) == 0 && world.master.map().epoch < 12 {
                    let slot = if random.u32(0..4) == 0 { OTHER_SLOT } else { SLOT };
                    move_slot(&mut world.master, slot, random.u32(1..=TEST_GROUP_COUNT));
                }
                world.advance_one_group(&mut random);
                newest_is_wrong +=
                    u32::from(world.master.map().group_of(SLOT) != world.owner_group);
                for first in (1..=TEST_GROUP_COUNT).map(GroupId) {
                    let (mut current, mut hops) = (first, 0);
                    while current != world.owner_group {
                        current = world.redirect_target_of(current);
                        hops += 1;
                        assert!(hops <= 13, "seed {seed}: from {first} in a circle");
                    }
                    far = far.max(hops);
                }
            }
        }
        assert!(far > 1 && newest_is_wrong > 1_000, "{far} {newest_is_wrong}");
    }

    #[test]
    fn old_handovers_are_dropped() {
        let mut master = new_master();
        for turn in 0..2 * HANDOVER_EPOCHS_KEPT as u64 {
            move_slot(&mut master, SLOT, u32::try_from(turn % 2).expect("small") + 2);
        }
        let map = master.map();
        assert_eq!(map.handovers().count(), HANDOVER_EPOCHS_KEPT);
        assert_eq!(map.group_of(SLOT), GroupId(3));
        assert_eq!(map.redirect_target(SLOT, GroupId(3), 1), Some(GroupId(2)));
        assert_eq!(map.redirect_target(SLOT, GroupId(1), 1), Some(GroupId(3)));
        let before = master.map_at(map.epoch - 1).expect("remembered");
        assert_eq!(before.handovers().count(), HANDOVER_EPOCHS_KEPT - 1);
        let parts = before.to_parts();
        assert_eq!(ShardMap::from_parts(parts), Ok(before));
    }

    #[test]
    fn a_map_with_an_invalid_slot_move_history_is_rejected() {
        let mut master = new_master();
        move_slot(&mut master, SLOT, 2);
        move_slot(&mut master, SLOT, 3);
        let parts = master.map().to_parts();
        let corruptions: [fn(&mut Vec<Handover>); 7] = [
            |list| list[1].epoch = 4,
            |list| list[0].epoch = 1,
            |list| list.swap(0, 1),
            |list| list[0].ranges.clear(),
            |list| list[0].ranges[0] = (7, 3, GroupId(1)),
            |list| list[0].ranges[0] = (7, SLOT_COUNT, GroupId(1)),
            |list| list[0].ranges.push((7, 7, GroupId(1))),
        ];
        for (place, corrupt) in corruptions.into_iter().enumerate() {
            let mut parts = parts.clone();
            corrupt(&mut parts.handovers);
            let refused = ShardMap::from_parts(parts);
            assert!(matches!(refused, Err(PlacementError::BadHandover(_))), "{place}: {refused:?}");
        }
    }
}

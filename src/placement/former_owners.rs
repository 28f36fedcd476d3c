//! Whom to ask for a slot that is on its way, by the `handovers` that a map remembers.
//!
//! ```text
//!  epoch      4        5        6        7        8, the newest
//!  owner      A ─────▶ B ─────▶ C ─────▶ A ─────▶ D
//!                               └ has it still: B is done with it, A and D have yet to get it
//! ```
//!
//! Groups go through the epochs each at its own pace, so a slot may be several hand-overs behind the newest
//! map. A group that is to own it names the owner before its own next turn, every other one the newest owner.
//! Where the answers lead, they lead from there on back from turn to turn, and end with the one who has it:
//! all later ones have their turn before them still. By the newest map alone they lead in circles.
//! That is version 1 of the cluster. From version 2 on groups skip epochs and their logs say where slots are; the
//! handovers are a first guess, and a way for clients until the logs know better.
//!
//! A new group that waits for its founders can take nothing over, and answers nobody. Whoever asks where slots
//! are is told the owner before it meanwhile: that one serves them, or knows better.

use std::collections::BTreeSet;

use sunstar_base::{GroupId, Slot};

use super::ranges::runs_of;
use super::{ShardMap, SlotRange};

impl ShardMap {
    /// Whom to ask for `slot` instead of `group`, which has come to `epoch` and has not got it. Nothing if
    /// that is longer ago than is remembered.
    ///
    /// What that epoch itself has moved is nothing that is on its way still: of that the group's own log knows.
    pub fn whom_to_ask(&self, slot: Slot, group: GroupId, epoch: u64) -> Option<GroupId> {
        let mut owner = self.group_of(slot);
        let mut named = Some(owner).filter(|&owner| owner != group);
        let to_come = self.handovers().rev().take_while(|handover| handover.epoch > epoch);
        for former in to_come.filter_map(|handover| handover.former_owner(slot)) {
            if owner == group {
                named = Some(former);
            }
            owner = former;
        }
        named
    }

    /// The next owner of `slot` behind `group`, going back from the newest and naming each listed group once. Nothing if
    /// `group` is the oldest one that is remembered, or none of them.
    pub fn owner_before(&self, slot: Slot, group: GroupId) -> Option<GroupId> {
        let formers = self.handovers().rev().filter_map(|handover| handover.former_owner(slot));
        let mut named = BTreeSet::new();
        let owners = std::iter::once(self.group_of(slot)).chain(formers);
        let owners = owners.filter(|&owner| self.group(owner).is_some() && named.insert(owner));
        owners.skip_while(|&owner| owner != group).nth(1)
    }

    /// The slots as [`ShardMap::ranges`] gives them, but each with the latest owner that `is_there`: the one before
    /// serves what a group that is not there yet cannot take over. With the newest owner where none of those
    /// remembered is.
    pub fn ranges_where(&self, is_there: impl Fn(GroupId) -> bool) -> Vec<SlotRange> {
        let listed = self.groups.iter().map(|info| info.id);
        let there: BTreeSet<GroupId> = listed.filter(|&group| is_there(group)).collect();
        if there.len() == self.groups.len() {
            return self.ranges();
        }
        let mut owners = self.owners().to_vec();
        for &(first, last, former) in self.handovers().rev().flat_map(|it| &it.ranges) {
            let run = &mut owners[usize::from(first)..=usize::from(last)];
            let absent = run.iter_mut().filter(|owner| !there.contains(owner));
            absent.for_each(|owner| *owner = former);
        }
        for (owner, newest) in owners.iter_mut().zip(self.owners()) {
            if !there.contains(owner) {
                *owner = *newest;
            }
        }
        runs_of(&owners)
    }
}

#[cfg(test)]
mod tests {
    use sunstar_base::{SLOT_COUNT, WallTime};

    use super::*;
    use crate::gathering::tests::node;
    use crate::{Command, HANDOVERS_KEPT, Handover, Master, PlacementError};

    const SLOT: Slot = Slot::new(7).expect("a slot");
    const OTHER: Slot = Slot::new(9_000).expect("a slot");
    const GROUPS: u32 = 4;

    fn master() -> Master {
        Master::new(ShardMap::initial(vec![node(1)], GROUPS).expect("valid"))
    }

    /// Nothing happens if it is there.
    fn move_to(master: &mut Master, slot: Slot, to: u32) {
        _ = master.apply(&Command::Move { slots: vec![slot], to: GroupId(to) }, WallTime(0));
    }

    /// One slot, and how far each group is.
    struct World {
        master: Master,
        epochs: Vec<u64>,
        has_it: GroupId,
        /// The epoch that gave it to that one.
        since: u64,
    }

    impl World {
        fn epoch(&self, group: GroupId) -> u64 {
            self.epochs[group.0 as usize - 1]
        }

        /// Whose the slot was before the epoch, and whose it is in it.
        fn owners(&self, epoch: u64) -> (GroupId, GroupId) {
            let of = |epoch| self.master.query(epoch).map(|map| map.group_of(SLOT));
            let is = of(epoch).expect("remembered");
            (of(epoch - 1).unwrap_or(is), is)
        }

        /// One group goes on, if it can.
        fn go_on(&mut self, random: &mut fastrand::Rng) {
            let group = GroupId(random.u32(1..=GROUPS));
            let epoch = self.epoch(group);
            let (was, is) = self.owners(epoch);
            if was != is && [was, is].contains(&group) && epoch > self.since {
                if self.has_it == was && [was, is].map(|group| self.epoch(group)) == [epoch; 2] {
                    (self.has_it, self.since) = (is, epoch);
                }
            } else if epoch < self.master.latest().epoch {
                self.epochs[group.0 as usize - 1] += 1;
            }
        }

        /// Whom a group names that has not got it.
        fn named_by(&self, group: GroupId) -> GroupId {
            let epoch = self.epoch(group);
            match self.owners(epoch) {
                (was, is) if was != is && is == group && epoch > self.since => was,
                _ => self.master.latest().whom_to_ask(SLOT, group, epoch).expect("remembered"),
            }
        }
    }

    #[test]
    fn whoever_is_asked_first_the_answers_lead_to_the_one_who_has_it() {
        let (mut far, mut newest_is_wrong) = (0, 0);
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let master = master();
            let has_it = master.latest().group_of(SLOT);
            let mut world = World { master, epochs: vec![1; GROUPS as usize], has_it, since: 1 };
            for _ in 0..100 {
                if random.u32(0..4) == 0 && world.master.latest().epoch < 12 {
                    let slot = if random.u32(0..4) == 0 { OTHER } else { SLOT };
                    move_to(&mut world.master, slot, random.u32(1..=GROUPS));
                }
                world.go_on(&mut random);
                newest_is_wrong += u32::from(world.master.latest().group_of(SLOT) != world.has_it);
                for first in (1..=GROUPS).map(GroupId) {
                    let (mut asked, mut hops) = (first, 0);
                    while asked != world.has_it {
                        asked = world.named_by(asked);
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
    fn what_is_too_long_ago_is_forgotten() {
        let mut master = master();
        for turn in 0..2 * HANDOVERS_KEPT as u64 {
            move_to(&mut master, SLOT, u32::try_from(turn % 2).expect("small") + 2);
        }
        let map = master.latest();
        assert_eq!(map.handovers().count(), HANDOVERS_KEPT);
        assert_eq!(map.group_of(SLOT), GroupId(3));
        assert_eq!(map.whom_to_ask(SLOT, GroupId(3), 1), Some(GroupId(2)));
        assert_eq!(map.whom_to_ask(SLOT, GroupId(1), 1), Some(GroupId(3)));
        let before = master.query(map.epoch - 1).expect("remembered");
        assert_eq!(before.handovers().count(), HANDOVERS_KEPT - 1);
        let parts = before.parts();
        assert_eq!(ShardMap::from_parts(parts), Ok(before));
    }

    #[test]
    fn strange_ones_are_refused() {
        let mut master = master();
        move_to(&mut master, SLOT, 2);
        move_to(&mut master, SLOT, 3);
        let parts = master.latest().parts();
        let harms: [fn(&mut Vec<Handover>); 7] = [
            |list| list[1].epoch = 4,
            |list| list[0].epoch = 1,
            |list| list.swap(0, 1),
            |list| list[0].ranges.clear(),
            |list| list[0].ranges[0] = (7, 3, GroupId(1)),
            |list| list[0].ranges[0] = (7, SLOT_COUNT, GroupId(1)),
            |list| list[0].ranges.push((7, 7, GroupId(1))),
        ];
        for (place, harm) in harms.into_iter().enumerate() {
            let mut parts = parts.clone();
            harm(&mut parts.handovers);
            let refused = ShardMap::from_parts(parts);
            assert!(matches!(refused, Err(PlacementError::Handover(_))), "{place}: {refused:?}");
        }
    }
}

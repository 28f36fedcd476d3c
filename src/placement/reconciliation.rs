//! Decides which group keeps each slot after groups have lost the tails of their logs.
//!
//! A survivor that lags may still hold a slot that its group gave away, or lack one that it took. The copies of a slot
//! can still be ordered, because its freezes have rising epochs:
//!
//! ```text
//!  A serves in 3  <  A is to give it up in 5 = A froze it in 5  <  B serves in 5  <  B froze it in 8  <  …
//! ```
//!
//! A group that has forgotten its freeze is in that freeze's epoch at most, and any later holder of the slot is in that
//! epoch at least. So the copy of the highest epoch is the newest, and within an epoch that of the group that stays its
//! owner.

use std::collections::BTreeMap;

use sunstar_base::{GroupId, SLOT_COUNT, Slot, SlotSet};

use super::ranges::ranges_where;
use super::{ShardMap, SlotRange};

/// The state of a group's copy of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotCopyState {
    /// An outdated copy from a finished copy pass of an incoming migration. Used only if no group holds the slot.
    StaleCopy,
    /// The group has handed the slot over, but has not deleted its copy yet.
    Frozen,
    /// The group serves the slot, but its current shard map epoch requires migrating the slot to another group.
    MustMigrateAway,
    /// The group serves the slot.
    Served,
}

/// A range of slots that one group holds, all in the same migration state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldSlotRange {
    /// The first slot.
    pub first: u16,
    /// The last slot, inclusive; less than `SLOT_COUNT`.
    pub last: u16,
    /// The state of these slots in the group, for example whether the group serves them.
    pub state: SlotCopyState,
    /// The shard map epoch in which the slots were frozen for migration, or else the group's current epoch.
    pub epoch: u64,
}

/// The list of slots whose data one group holds, taken while its slot migrations are halted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotInventory {
    /// Whether the group went through a forced quorum recovery, and so may have lost log entries.
    pub is_force_recovered: bool,
    /// The slot ranges that the group holds, ascending.
    pub ranges: Vec<HeldSlotRange>,
}

/// The slots that may have lost data in a recovery, ascending, each with its new owner.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostSlots {
    /// Slots that may have lost writes.
    pub maybe_stale_slots: Vec<SlotRange>,
    /// Slots of which no copy is left, and which restart empty.
    pub emptied_slots: Vec<SlotRange>,
    /// Slots of cross-group transactions that may be partly applied. The slots themselves may have lost nothing.
    pub partly_applied_slots: Vec<SlotRange>,
}

/// The outcome of a recovery: one owner for each slot, and the possible data loss.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotReconciliation {
    /// The owner of every slot, ascending.
    pub owners: Vec<SlotRange>,
    /// The data that may have been lost.
    pub losses: LostSlots,
}

/// One group's copy of one slot.
#[derive(Clone, Copy)]
struct SlotCopy {
    group: GroupId,
    is_force_recovered: bool,
    state: SlotCopyState,
    epoch: u64,
}

impl SlotReconciliation {
    /// Gives each slot to the group with its newest copy, or to its owner in `map`. Needs every group's inventory.
    pub fn new(inventories: &BTreeMap<GroupId, &SlotInventory>, map: &ShardMap) -> Self {
        let mut newest: Vec<Option<SlotCopy>> = vec![None; usize::from(SLOT_COUNT)];
        for (&group, &&SlotInventory { is_force_recovered, ref ranges }) in inventories {
            for &HeldSlotRange { first, last, state, epoch } in ranges {
                let claim = SlotCopy { group, is_force_recovered, state, epoch };
                for slot in (first..=last).filter_map(Slot::new) {
                    let (known, owner) = (&mut newest[slot.position()], map.group_of(slot));
                    if known.is_none_or(|known| known.recency_key(owner) < claim.recency_key(owner))
                    {
                        *known = Some(claim);
                    }
                }
            }
        }
        let runs_where = |is_wanted: fn(Option<SlotCopy>) -> bool| {
            ranges_where(|slot| {
                let claim = newest[slot.position()];
                is_wanted(claim).then(|| claim.map_or(map.group_of(slot), |claim| claim.group))
            })
        };
        let maybe_stale_slots = runs_where(|claim| claim.is_some_and(SlotCopy::may_lack_writes));
        let emptied_slots = runs_where(|claim| claim.is_none());
        let losses =
            LostSlots { maybe_stale_slots, emptied_slots, partly_applied_slots: Vec::new() };
        Self { owners: runs_where(|_| true), losses }
    }

    /// Returns the group that keeps `slot`.
    pub fn owner_of(&self, slot: Slot) -> GroupId {
        self.owners[self.owners.partition_point(|run| run.1 < slot.number())].2
    }

    /// Marks `slots` as possibly having partly applied transactions; see [`LostSlots::partly_applied_slots`].
    pub fn mark_partly_applied_slots(&mut self, slots: &SlotSet) {
        self.losses.partly_applied_slots =
            ranges_where(|slot| slots.contains(slot).then(|| self.owner_of(slot)));
    }
}

impl SlotCopy {
    /// Ranks the groups' copies of one slot: a newer copy sorts higher. The tuple's last two fields only break ties,
    /// which occur if groups have followed conflicting shard maps.
    fn recency_key(self, owner: GroupId) -> impl Ord {
        let (is_slot, stays) =
            (self.state != SlotCopyState::StaleCopy, self.state == SlotCopyState::Served);
        (is_slot, self.epoch, stays, !self.is_force_recovered, self.group == owner)
    }

    /// Whether the copy may be stale. A frozen slot may have been served by a destination that has since lost it.
    fn may_lack_writes(self) -> bool {
        self.is_force_recovered
            || matches!(self.state, SlotCopyState::StaleCopy | SlotCopyState::Frozen)
    }
}

/// Formats ascending slot ranges in command-line syntax, such as `0-99,3300`.
pub fn slots_text(runs: impl IntoIterator<Item = (u16, u16)>) -> String {
    let mut joined: Vec<(u16, u16)> = Vec::new();
    for (first, last) in runs {
        match joined.last_mut() {
            Some((_, end)) if end.checked_add(1) == Some(first) => *end = last,
            _ => joined.push((first, last)),
        }
    }
    if joined.is_empty() { "none".to_owned() } else { sunstar_base::runs::format(&joined) }
}

impl std::fmt::Display for LostSlots {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [stale, emptied, torn] =
            [&self.maybe_stale_slots, &self.emptied_slots, &self.partly_applied_slots]
                .map(|runs| slots_text(runs.iter().map(|run| (run.0, run.1))));
        write!(f, "slots that may have lost writes: {stale}; slots that lost all data: {emptied}")?;
        if !self.partly_applied_slots.is_empty() {
            write!(f, "; slots of transactions that may be left in part: {torn}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::layout_owners::tests::node_info;

    /// Decides whether group 2, which was recovered after losing its majority, or group 3 keeps slot 7. `copies` is
    /// what each holds of the slot. Returns the winner, and whether its data may be stale.
    fn reconcile_slot(copies: [Option<(SlotCopyState, u64)>; 2]) -> (u32, bool) {
        let map = ShardMap::initial(vec![node_info(1)], 3).expect("valid");
        let inventory = |at: usize| {
            let holding = |(state, epoch)| HeldSlotRange { first: 7, last: 7, state, epoch };
            let ranges = copies[at].map(holding).into_iter().collect();
            SlotInventory { is_force_recovered: at == 0, ranges }
        };
        let (two, three) = (inventory(0), inventory(1));
        let all = SlotReconciliation::new(&[(GroupId(2), &two), (GroupId(3), &three)].into(), &map);
        let find = |runs: &[SlotRange]| runs.iter().find(|it| (it.0..=it.1).contains(&7)).copied();
        assert_eq!(find(&all.losses.emptied_slots).is_some(), copies == [None, None]);
        (
            find(&all.owners).expect("each has one").2.0,
            find(&all.losses.maybe_stale_slots).is_some(),
        )
    }

    #[test]
    fn the_newest_copy_is_kept() {
        use SlotCopyState::{Frozen, MustMigrateAway, Served, StaleCopy};
        assert_eq!(reconcile_slot([Some((Served, 4)), Some((Served, 5))]), (3, false));
        assert_eq!(reconcile_slot([Some((MustMigrateAway, 5)), Some((Served, 5))]), (3, false));
        assert_eq!(reconcile_slot([Some((Frozen, 5)), Some((MustMigrateAway, 6))]), (3, false));
        assert_eq!(reconcile_slot([Some((Served, 4)), Some((Frozen, 8))]), (3, true));
        assert_eq!(reconcile_slot([Some((Served, 5)), Some((Frozen, 5))]), (2, true));
        assert_eq!(reconcile_slot([Some((StaleCopy, 9)), Some((MustMigrateAway, 5))]), (3, false));
        assert_eq!(reconcile_slot([Some((StaleCopy, 9)), None]), (2, true));
        assert_eq!(reconcile_slot([None, None]), (1, false));
    }

    #[test]
    fn adjacent_ranges_are_formatted_as_one() {
        assert_eq!(slots_text([(0, 4), (5, 9), (11, 11)]), "0-9,11");
        assert_eq!(slots_text([]), "none");
    }
}

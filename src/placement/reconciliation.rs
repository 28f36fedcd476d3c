//! Who keeps which slot when groups have lost the ends of their logs.
//!
//! A survivor that lags may still hold a slot that its group gave away, or lack one that it took. The copies of a slot
//! are ordered all the same, because its freezes have rising epochs:
//!
//! ```text
//!  A serves in 3  <  A is to give it up in 5 = A froze it in 5  <  B serves in 5  <  B froze it in 8  <  …
//! ```
//!
//! A group that has forgotten its freeze is in that freeze's epoch at most, and whoever held the slot later is in that
//! epoch at least. So the copy of the highest epoch is the newest, and within an epoch that of the group that stays its owner.

use std::collections::BTreeMap;

use sunstar_base::{GroupId, SLOT_COUNT, Slot, SlotSet};

use super::ranges::runs_of;
use super::{META, ShardMap, SlotRange};

/// What a group has of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Held {
    /// A whole round of an arrival: the slot as it once was. Counts only where no group holds the slot itself.
    Copied,
    /// It has given it away, and not dropped it yet.
    Frozen,
    /// It serves it, and is to give it away in its present epoch.
    Leaving,
    /// It serves it.
    Served,
}

/// A run of slots of which a group has the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holding {
    /// The first slot.
    pub first: u16,
    /// The last one, included; less than `SLOT_COUNT`.
    pub last: u16,
    /// What it has.
    pub held: Held,
    /// The epoch of the freeze if they are frozen, else the group's.
    pub epoch: u64,
}

/// All that one group has, while none of its slots changes its state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// Whether it may have lost entries.
    pub is_recovered: bool,
    /// Ascending.
    pub holdings: Vec<Holding>,
}

/// The slots that may have lost data, each with the group that takes it up; ascending.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    /// They may lack writes.
    pub doubted: Vec<SlotRange>,
    /// No copy is left: they begin empty.
    pub emptied: Vec<SlotRange>,
    /// They belong to transactions across groups that may be left in part. They need not have lost anything themselves.
    pub torn: Vec<SlotRange>,
}

/// One group for each slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reconciliation {
    /// Who keeps which slots: all of them, ascending.
    pub keepers: Vec<SlotRange>,
    /// What that may have cost.
    pub losses: Losses,
}

/// One group's copy of one slot.
#[derive(Clone, Copy)]
struct Claim {
    group: GroupId,
    is_recovered: bool,
    held: Held,
    epoch: u64,
}

impl Reconciliation {
    /// Gives each slot to the group with its newest copy, or else to its owner by `map`. `inventories`: of all groups.
    pub fn of(inventories: &BTreeMap<GroupId, &Inventory>, map: &ShardMap) -> Self {
        let mut newest: Vec<Option<Claim>> = vec![None; usize::from(SLOT_COUNT)];
        for (&group, &&Inventory { is_recovered, ref holdings }) in inventories {
            for &Holding { first, last, held, epoch } in holdings {
                let claim = Claim { group, is_recovered, held, epoch };
                for slot in (first..=last).filter_map(Slot::new) {
                    let (known, owner) = (&mut newest[slot.position()], map.group_of(slot));
                    if known.is_none_or(|known| known.rank(owner) < claim.rank(owner)) {
                        *known = Some(claim);
                    }
                }
            }
        }
        let runs_where = |is_wanted: fn(Option<Claim>) -> bool| {
            let keeper = |(slot, &claim): (Slot, &Option<Claim>)| {
                let keeper = claim.map_or(map.group_of(slot), |claim| claim.group);
                if is_wanted(claim) { keeper } else { META }
            };
            let mut runs = runs_of(&Slot::all().zip(&newest).map(keeper).collect::<Vec<_>>());
            runs.retain(|run| run.2 != META);
            runs
        };
        let doubted = runs_where(|claim| claim.is_some_and(Claim::may_lack_writes));
        let emptied = runs_where(|claim| claim.is_none());
        Self {
            keepers: runs_where(|_| true),
            losses: Losses { doubted, emptied, torn: Vec::new() },
        }
    }

    /// Who keeps a slot.
    pub fn keeper_of(&self, slot: Slot) -> GroupId {
        self.keepers[self.keepers.partition_point(|run| run.1 < slot.number())].2
    }

    /// Names the slots of [`Losses::torn`].
    pub fn set_torn(&mut self, slots: &SlotSet) {
        let keeper = |slot| if slots.contains(slot) { self.keeper_of(slot) } else { META };
        self.losses.torn = runs_of(&Slot::all().map(keeper).collect::<Vec<_>>());
        self.losses.torn.retain(|run| run.2 != META);
    }
}

impl Claim {
    /// Higher for a newer copy. The last two parts matter only if maps have forked.
    fn rank(self, owner: GroupId) -> impl Ord {
        let (is_slot, stays) = (self.held != Held::Copied, self.held == Held::Served);
        (is_slot, self.epoch, stays, !self.is_recovered, self.group == owner)
    }

    /// A frozen slot may have been served by a taker that has forgotten it.
    fn may_lack_writes(self) -> bool {
        self.is_recovered || matches!(self.held, Held::Copied | Held::Frozen)
    }
}

/// Ascending runs of slots as an operator writes them, such as `0-99,3300`.
pub fn slots_text(runs: impl IntoIterator<Item = (u16, u16)>) -> String {
    let mut joined: Vec<(u16, u16)> = Vec::new();
    for (first, last) in runs {
        match joined.last_mut() {
            Some((_, end)) if end.checked_add(1) == Some(first) => *end = last,
            _ => joined.push((first, last)),
        }
    }
    let text = |&(first, last): &(u16, u16)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    let texts: Vec<String> = joined.iter().map(text).collect();
    if texts.is_empty() { "none".to_owned() } else { texts.join(",") }
}

impl std::fmt::Display for Losses {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [doubted, emptied, torn] = [&self.doubted, &self.emptied, &self.torn]
            .map(|runs| slots_text(runs.iter().map(|run| (run.0, run.1))));
        write!(
            f,
            "slots that may have lost writes: {doubted}; slots that lost all data: {emptied}"
        )?;
        if !self.torn.is_empty() {
            write!(f, "; slots of transactions that may be left in part: {torn}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::gathering::tests::node;

    /// Who keeps slot 7 when g2 and g3 have this of it, and whether it is doubted. Only g2 was recovered.
    fn keeper(copies: [Option<(Held, u64)>; 2]) -> (u32, bool) {
        let map = ShardMap::initial(vec![node(1)], 3).expect("valid");
        let inventory = |at: usize| {
            let holding = |(held, epoch)| Holding { first: 7, last: 7, held, epoch };
            let holdings = copies[at].map(holding).into_iter().collect();
            Inventory { is_recovered: at == 0, holdings }
        };
        let (two, three) = (inventory(0), inventory(1));
        let all = Reconciliation::of(&[(GroupId(2), &two), (GroupId(3), &three)].into(), &map);
        let find = |runs: &[SlotRange]| runs.iter().find(|it| (it.0..=it.1).contains(&7)).copied();
        assert_eq!(find(&all.losses.emptied).is_some(), copies == [None, None]);
        (find(&all.keepers).expect("each has one").2.0, find(&all.losses.doubted).is_some())
    }

    #[test]
    fn the_newest_copy_is_kept() {
        use Held::{Copied, Frozen, Leaving, Served};
        assert_eq!(keeper([Some((Served, 4)), Some((Served, 5))]), (3, false));
        assert_eq!(keeper([Some((Leaving, 5)), Some((Served, 5))]), (3, false));
        assert_eq!(keeper([Some((Frozen, 5)), Some((Leaving, 6))]), (3, false));
        assert_eq!(keeper([Some((Served, 4)), Some((Frozen, 8))]), (3, true));
        assert_eq!(keeper([Some((Served, 5)), Some((Frozen, 5))]), (2, true));
        assert_eq!(keeper([Some((Copied, 9)), Some((Leaving, 5))]), (3, false));
        assert_eq!(keeper([Some((Copied, 9)), None]), (2, true));
        assert_eq!(keeper([None, None]), (1, false));
    }

    #[test]
    fn neighbouring_runs_are_written_as_one() {
        assert_eq!(slots_text([(0, 4), (5, 9), (11, 11)]), "0-9,11");
        assert_eq!(slots_text([]), "none");
    }
}

//! How much memory the slots and the groups take.
//!
//! A group that is silent does not weigh zero: what it has last reported stands. Sizes are kept by slot, so they say what
//! any other map would put on each node.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, SLOT_COUNT};

use super::report::{GroupUsage, NodeState};
use crate::{ShardMap, SlotRange};

/// A group's memory beside its keys counts from this size on. Less would keep empty groups off nodes that are nearly full.
const EXCESS_MIN: u64 = 256 << 10;

/// The last sizes that were reported.
#[derive(Debug)]
pub(super) struct Sizes {
    /// By the slot's number.
    slots: Vec<Option<u64>>,
    /// With their working memory, as their leaders have said.
    groups: BTreeMap<GroupId, u64>,
    /// An epoch and its runs of slots by their groups, which every report is compared with.
    ranges: (u64, Vec<SlotRange>),
}

/// The sizes at one moment.
#[derive(Debug)]
pub(super) struct Weights {
    /// For each slot, the bytes of those below it; and last, the bytes of all.
    below: Vec<u64>,
    /// What a group holds beside the slots that the map gives it: working memory, and slots that have yet to leave.
    excess: BTreeMap<GroupId, u64>,
    /// Groups with slots of which nothing was ever heard.
    pub(super) unknown: BTreeSet<GroupId>,
    /// The `unknown` groups of which some node reports a partial replica.
    pub(super) loading: BTreeSet<GroupId>,
}

impl Default for Sizes {
    fn default() -> Self {
        Self {
            slots: vec![None; SLOT_COUNT.into()],
            groups: BTreeMap::new(),
            ranges: (0, Vec::new()),
        }
    }
}

impl Sizes {
    /// Takes the sizes of the groups that a node leads.
    pub(super) fn note(&mut self, map: &ShardMap, state: &NodeState) {
        if self.ranges.0 != map.epoch {
            self.ranges = (map.epoch, map.ranges());
            self.ranges.1.sort_by_key(|range| range.2);
            self.groups.retain(|group, _| map.group(*group).is_some());
        }
        for (usage, bytes) in measured(state) {
            self.groups.insert(usage.group, bytes);
            // While slots move, the map does not say which ones a group has, so its parts only fill gaps.
            let rests = usage.epoch == map.epoch;
            let from = self.ranges.1.partition_point(|it| it.2 < usage.group);
            for &(first, last, _) in
                self.ranges.1[from..].iter().take_while(|it| rests && it.2 == usage.group)
            {
                self.slots[usize::from(first)..=usize::from(last)].fill(Some(0));
            }
            for part in &usage.parts {
                let run = usize::from(part.run.0)..=usize::from(part.run.1.min(SLOT_COUNT - 1));
                let is_its = |&slot: &usize| {
                    if rests {
                        map.owners()[slot] == usage.group
                    } else {
                        self.slots[slot].is_none()
                    }
                };
                let slots: Vec<_> = run.filter(is_its).collect();
                share_out(&mut self.slots, &slots, part.bytes);
            }
        }
    }

    /// The sizes in `map`. `fresh`: the reports that still count, the latest last.
    pub(super) fn weights(&self, map: &ShardMap, fresh: &[&NodeState]) -> Weights {
        let mut of_members = BTreeMap::<GroupId, u64>::new();
        for &(group, bytes) in fresh.iter().flat_map(|state| state.whole_replicas()) {
            of_members.entry(group).and_modify(|it| *it = bytes.max(*it)).or_insert(bytes);
        }
        let mut sizes = self.groups.clone();
        sizes.extend(of_members);
        for state in fresh {
            sizes.extend(measured(state).map(|(usage, bytes)| (usage.group, bytes)));
        }
        let mut owned = BTreeMap::<GroupId, (u64, Vec<usize>)>::new();
        for (first, last, group) in map.ranges() {
            let (known, gaps) = owned.entry(group).or_default();
            for slot in usize::from(first)..=usize::from(last) {
                match self.slots[slot] {
                    Some(bytes) => *known += bytes,
                    None => gaps.push(slot),
                }
            }
        }
        let (mut slots, mut excess) = (self.slots.clone(), BTreeMap::new());
        for (&group, &bytes) in &sizes {
            let (known, gaps) = owned.remove(&group).unwrap_or_default();
            let rest = bytes.saturating_sub(known);
            share_out(&mut slots, &gaps, rest);
            excess.extend((gaps.is_empty() && rest >= EXCESS_MIN).then_some((group, rest)));
        }
        let sums = slots.into_iter().scan(0, |sum, bytes| {
            *sum += bytes.unwrap_or(0);
            Some(*sum)
        });
        let unknown = owned.into_iter().filter(|(_, (_, gaps))| !gaps.is_empty()).map(|it| it.0);
        let unknown: BTreeSet<_> = unknown.collect();
        let partial = fresh.iter().flat_map(|state| &state.partial);
        let loading = partial.filter(|it| unknown.contains(it)).copied().collect();
        Weights { below: [0].into_iter().chain(sums).collect(), excess, unknown, loading }
    }
}

impl Weights {
    /// The bytes of the slots from `first` to `last`.
    pub(super) fn of_run(&self, (first, last): (u16, u16)) -> u64 {
        self.below[usize::from(last) + 1] - self.below[usize::from(first)]
    }

    /// What each replica of a group takes under `map`, which need not be in force. Empty groups may be missing.
    pub(super) fn by_group(&self, map: &ShardMap) -> BTreeMap<GroupId, u64> {
        let mut groups = self.excess.clone();
        for (first, last, group) in map.ranges() {
            *groups.entry(group).or_default() += self.of_run((first, last));
        }
        groups
    }
}

/// The groups that a node leads and has loaded, each with its size there.
fn measured(state: &NodeState) -> impl Iterator<Item = (&GroupUsage, u64)> {
    let replicas: BTreeMap<GroupId, u64> = state.replicas.iter().copied().collect();
    let partial: BTreeSet<GroupId> = state.partial.iter().copied().collect();
    let loaded = state.groups.iter().filter(move |it| !partial.contains(&it.group));
    loaded.map(move |it| (it, replicas.get(&it.group).copied().unwrap_or(0).max(it.bytes())))
}

/// Gives each of `slots` an even share of `bytes`.
fn share_out(sizes: &mut [Option<u64>], slots: &[usize], mut bytes: u64) {
    for (done, &slot) in slots.iter().enumerate() {
        let share = bytes / (slots.len() - done) as u64;
        (sizes[slot], bytes) = (Some(share), bytes - share);
    }
}

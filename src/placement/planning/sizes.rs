//! How much memory the slots and the groups take.
//!
//! A group that stops reporting keeps its last reported size. Sizes are kept by slot, so they say what any other map
//! would put on each node.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::{GroupId, SLOT_COUNT};

use super::report::{GroupUsage, NodeState};
use crate::{ShardMap, SlotRange};

/// A group's memory overhead counts only from this many bytes on. Otherwise no empty group would fit a nearly full node.
const COUNTED_OVERHEAD_BYTES_MIN: u64 = 256 << 10;

#[derive(Debug)]
pub(super) struct ReportedSizes {
    /// The bytes of each slot, if known, indexed by slot number.
    slot_bytes: Vec<Option<u64>>,
    /// The bytes of each group including working memory, as reported by its leader.
    group_bytes: VecMap<GroupId, u64>,
    /// A shard map epoch with its slot ranges sorted by group, cached because every node's size report needs them.
    cached_slot_ranges: (u64, Vec<SlotRange>),
}

/// A snapshot of the estimated sizes of slots and groups.
#[derive(Debug)]
pub(super) struct SizeEstimates {
    /// The prefix sums of the slot sizes. The last element is the total.
    cumulative_slot_bytes: Vec<u64>,
    /// Each group's bytes beyond its assigned slots: working memory, and slots that have yet to migrate away.
    overhead_bytes: VecMap<GroupId, u64>,
    /// The groups that own slots whose size was never reported.
    pub(super) unreported_groups: BTreeSet<GroupId>,
    /// The groups of unknown size for which some node reports a partially loaded replica.
    pub(super) loading_groups: BTreeSet<GroupId>,
}

impl Default for ReportedSizes {
    fn default() -> Self {
        let slot_bytes = vec![None; SLOT_COUNT.into()];
        Self { slot_bytes, group_bytes: VecMap::new(), cached_slot_ranges: (0, Vec::new()) }
    }
}

impl ReportedSizes {
    /// Records the sizes of the groups that the reporting node leads.
    pub(super) fn record_report(&mut self, map: &ShardMap, state: &NodeState) {
        if self.cached_slot_ranges.0 != map.epoch {
            self.cached_slot_ranges = (map.epoch, map.ranges());
            self.cached_slot_ranges.1.cold_sort_by_key(|range| range.2);
            self.group_bytes.retain(|group, _| map.group(*group).is_some());
        }
        for (usage, bytes) in led_group_sizes(state) {
            self.group_bytes.insert(usage.group, bytes);
            // A group in another epoch may have other slots than the map says, so use its report only for unknown sizes.
            let is_settled = usage.epoch == map.epoch;
            let from = self.cached_slot_ranges.1.partition_point(|it| it.2 < usage.group);
            let ranges = self.cached_slot_ranges.1[from..].iter();
            for &(first, last, _) in ranges.take_while(|it| is_settled && it.2 == usage.group) {
                self.slot_bytes[usize::from(first)..=usize::from(last)].fill(Some(0));
            }
            for part in &usage.parts {
                let run = usize::from(part.run.0)..=usize::from(part.run.1.min(SLOT_COUNT - 1));
                let is_owned = |&slot: &usize| {
                    if is_settled {
                        map.owners()[slot] == usage.group
                    } else {
                        self.slot_bytes[slot].is_none()
                    }
                };
                let slots: Vec<_> = run.filter(is_owned).collect();
                distribute_bytes(&mut self.slot_bytes, &slots, part.bytes);
            }
        }
    }

    /// Estimates the sizes under `map`. `fresh` holds the unexpired reports, oldest first.
    pub(super) fn estimate(&self, map: &ShardMap, fresh: &[&NodeState]) -> SizeEstimates {
        let mut of_members = VecMap::<GroupId, u64>::new();
        for &(group, bytes) in fresh.iter().flat_map(|state| state.loaded_replicas()) {
            of_members.entry(group).and_modify(|it| *it = bytes.max(*it)).or_insert(bytes);
        }
        let mut sizes = self.group_bytes.clone();
        sizes.extend(of_members);
        for state in fresh {
            sizes.extend(led_group_sizes(state).map(|(usage, bytes)| (usage.group, bytes)));
        }
        let mut owned = VecMap::<GroupId, (u64, Vec<usize>)>::new();
        for (first, last, group) in map.ranges() {
            let (known, gaps) = owned.entry(group).or_default();
            let slots = usize::from(first)..=usize::from(last);
            for (slot, &bytes) in slots.clone().zip(&self.slot_bytes[slots]) {
                match bytes {
                    Some(bytes) => *known += bytes,
                    None => gaps.push(slot),
                }
            }
        }
        let (mut slots, mut overhead_bytes) = (self.slot_bytes.clone(), VecMap::new());
        for (&group, &bytes) in &sizes {
            let (known, gaps) = owned.remove(&group).unwrap_or_default();
            let rest = bytes.saturating_sub(known);
            distribute_bytes(&mut slots, &gaps, rest);
            overhead_bytes.extend(
                (gaps.is_empty() && rest >= COUNTED_OVERHEAD_BYTES_MIN).then_some((group, rest)),
            );
        }
        let sums = slots.into_iter().scan(0, |sum, bytes| {
            *sum += bytes.unwrap_or(0);
            Some(*sum)
        });
        let unreported_groups =
            owned.into_iter().filter(|(_, (_, gaps))| !gaps.is_empty()).map(|it| it.0);
        let unreported_groups: BTreeSet<_> = unreported_groups.collect();
        let partial = fresh.iter().flat_map(|state| &state.partial);
        let loading_groups = partial.filter(|it| unreported_groups.contains(it)).copied().collect();
        let cumulative_slot_bytes = [0].into_iter().chain(sums).collect();
        SizeEstimates { cumulative_slot_bytes, overhead_bytes, unreported_groups, loading_groups }
    }
}

impl SizeEstimates {
    pub(super) fn range_bytes(&self, slots: RangeInclusive<u16>) -> u64 {
        let (first, last) = slots.into_inner();
        self.cumulative_slot_bytes[usize::from(last) + 1]
            - self.cumulative_slot_bytes[usize::from(first)]
    }

    /// Returns the bytes per replica of each group under `map`, which may be hypothetical. Empty groups may be missing.
    pub(super) fn by_group(&self, map: &ShardMap) -> VecMap<GroupId, u64> {
        let mut groups = self.overhead_bytes.clone();
        for (first, last, group) in map.ranges() {
            *groups.entry(group).or_default() += self.range_bytes(first..=last);
        }
        groups
    }
}

/// Returns the size of each fully loaded group that a node leads.
fn led_group_sizes(state: &NodeState) -> impl Iterator<Item = (&GroupUsage, u64)> {
    let replicas: VecMap<GroupId, u64> = state.replicas.iter().copied().collect();
    let partial: BTreeSet<GroupId> = state.partial.iter().copied().collect();
    let loaded = state.groups.iter().filter(move |it| !partial.contains(&it.group));
    loaded.map(move |it| (it, replicas.get(&it.group).copied().unwrap_or(0).max(it.bytes())))
}

/// Gives each of `slots` an even share of `bytes`.
fn distribute_bytes(sizes: &mut [Option<u64>], slots: &[usize], mut bytes: u64) {
    for (done, &slot) in slots.iter().enumerate() {
        let share = bytes / (slots.len() - done) as u64;
        (sizes[slot], bytes) = (Some(share), bytes - share);
    }
}

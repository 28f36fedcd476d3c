//! Assigns a backup's slots to groups, and computes the resulting memory utilization of the nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sunstar_admin::{GroupPlacement, PlacementView};
use sunstar_base::{GroupId, NodeId, SLOT_COUNT};

/// The approximate number of slot ranges per group. More would balance the nodes better but enlarge the shard map.
const RANGES_PER_GROUP: u64 = 32;

/// The utilization of a node that is exactly full, in parts per million.
pub(super) const FULL_UTILIZATION: u64 = 1_000_000;

/// The bytes that each node can hold.
pub(super) type NodeCapacities = BTreeMap<NodeId, u64>;

#[derive(Clone)]
pub(super) struct SlotOwner {
    pub(super) group: GroupId,
    pub(super) members: Vec<NodeId>,
    /// Inclusive ranges of slots.
    pub(super) ranges: Vec<(u16, u16)>,
}

/// Returns the groups that are not leaving, each with its slots in the current shard map.
pub(super) fn current_slot_owners(view: &PlacementView) -> Vec<SlotOwner> {
    let owner =
        |GroupPlacement { group, members, slots, .. }| SlotOwner { group, members, ranges: slots };
    view.groups.iter().filter(|it| !it.leaving).cloned().map(owner).collect()
}

/// The sum of `slot_bytes` over the slots that `node` holds.
pub(super) fn bytes_on_node(owners: &[SlotOwner], node: NodeId, slot_bytes: &[u64]) -> u64 {
    let runs = owners.iter().filter(|it| it.members.contains(&node)).flat_map(|it| &it.ranges);
    let slots = runs.flat_map(|&(first, last)| first..=last);
    slots.filter_map(|slot| slot_bytes.get(usize::from(slot))).sum()
}

/// Returns the memory utilization of the fullest node, in parts per million.
pub(super) fn peak_node_utilization(
    owners: &[SlotOwner],
    slot_bytes: &[u64],
    capacities: &NodeCapacities,
) -> u64 {
    let usage = |(&node, &capacity)| utilization(bytes_on_node(owners, node, slot_bytes), capacity);
    capacities.iter().map(usage).max().unwrap_or(0)
}

/// Reassigns the non-empty slots, largest range first, each to the group whose nodes end up least full. Skips groups
/// that lack replicas or have a node of unknown capacity. Returns `None` if no group remains.
pub(super) fn balance_slots(
    owners: &[SlotOwner],
    slot_bytes: &[u64],
    capacities: &NodeCapacities,
) -> Option<Vec<SlotOwner>> {
    let replicas = owners.iter().map(|it| it.members.len()).max()?;
    let is_usable = |it: &&SlotOwner| {
        it.members.len() == replicas && it.members.iter().all(|node| capacities.contains_key(node))
    };
    let without_slots = |it: &SlotOwner| SlotOwner { ranges: Vec::new(), ..it.clone() };
    let mut owners: Vec<_> = owners.iter().filter(is_usable).map(without_slots).collect();
    let mut runs = split_into_ranges(slot_bytes, RANGES_PER_GROUP * owners.len().max(1) as u64);
    // Skip empty ranges, because even an empty slot takes time to migrate.
    runs.retain(|&(_, bytes)| bytes > 0);
    runs.sort_by_key(|&(_, bytes)| Reverse(bytes));
    let mut used: BTreeMap<_, _> = capacities.keys().map(|&node| (node, 0)).collect();
    for (run, bytes) in runs {
        let owner = owners.iter_mut().min_by_key(|owner| {
            let shares =
                owner.members.iter().map(|node| utilization(used[node] + bytes, capacities[node]));
            (shares.clone().max(), shares.fold(0, u64::saturating_add))
        })?;
        owner.ranges.push(run);
        for &node in &owner.members {
            *used.entry(node).or_default() += bytes;
        }
    }
    Some(owners)
}

/// Splits the slots into ranges, with their sizes. A multi-slot range has at most `1 / count` of all bytes and slots.
fn split_into_ranges(slot_bytes: &[u64], count: u64) -> Vec<((u16, u16), u64)> {
    let (bytes_max, slots_max) =
        (slot_bytes.iter().sum::<u64>() / count, u64::from(SLOT_COUNT) / count);
    let mut runs: Vec<((u16, u16), u64)> = Vec::new();
    for (slot, &bytes) in (0..SLOT_COUNT).zip(slot_bytes) {
        match runs.last_mut() {
            Some(((first, last), sum))
                if *sum + bytes <= bytes_max && u64::from(slot - *first) < slots_max =>
            {
                (*last, *sum) = (slot, *sum + bytes);
            }
            _ => runs.push(((slot, slot), bytes)),
        }
    }
    runs
}

fn utilization(bytes: u64, capacity: u64) -> u64 {
    let share = (u128::from(bytes) * u128::from(FULL_UTILIZATION)).div_ceil(capacity.max(1).into());
    u64::try_from(share).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uneven_slots_fill_nodes_of_any_size_evenly() {
        for seed in 0..20 {
            let mut random = fastrand::Rng::with_seed(seed);
            let (nodes, mut slot_bytes) =
                (if seed % 2 == 0 { 6 } else { random.u32(4..10) }, vec![0; SLOT_COUNT.into()]);
            (0..500).for_each(|_| slot_bytes[random.usize(..2_000)] += 1_000);
            let node = |number: u32| NodeId((number % nodes).into());
            let members = |first: u32| (first..first + 3).map(node).collect();
            let owner = |at| SlotOwner { group: GroupId(at), members: members(at), ranges: vec![] };
            let weight = |at| if seed % 2 == 0 && at < 3 { 3 } else { 1 };
            // Size the nodes so that three replicas of the data fill 90 % of their total capacity.
            let unit = 3 * 500_000 * 10 / 9 / (0..nodes).map(weight).sum::<u64>();
            let capacities = (0..nodes).map(|at| (node(at), unit * weight(at))).collect();
            let empty: Vec<_> = (0..nodes).map(owner).collect();
            let owners = balance_slots(&empty, &slot_bytes, &capacities).unwrap();
            let peak = peak_node_utilization(&owners, &slot_bytes, &capacities);
            assert!(peak <= FULL_UTILIZATION, "seed {seed}");
            let mut slots: Vec<_> =
                owners.iter().flat_map(|it| &it.ranges).flat_map(|it| it.0..=it.1).collect();
            slots.sort_unstable();
            let has_keys = |slot: &u16| slot_bytes[usize::from(*slot)] > 0;
            let occupied = slots.into_iter().filter(has_keys);
            assert!(occupied.eq((0..SLOT_COUNT).filter(has_keys)), "seed {seed}");
        }
    }
}

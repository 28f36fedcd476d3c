//! Which group gets which slots of a backup, and how full that makes the nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sunstar_admin::PlacementView;
use sunstar_base::{GroupId, NodeId, SLOT_COUNT};

/// The slots are cut into about this many runs for each group. More would fill the nodes more evenly, and lengthen the map.
const RUNS_PER_GROUP: u64 = 32;

/// The share of a node that is exactly full.
pub(super) const FULL: u64 = 1_000_000;

/// The bytes that each node can hold.
pub(super) type Rooms = BTreeMap<NodeId, u64>;

/// A group and its slots.
#[derive(Clone)]
pub(super) struct Owner {
    pub(super) group: GroupId,
    pub(super) members: Vec<NodeId>,
    /// Runs of slots, with both ends included.
    pub(super) slots: Vec<(u16, u16)>,
}

/// The groups that may own slots, with those that they own in the map.
pub(super) fn present(view: &PlacementView) -> Vec<Owner> {
    let staying = view.groups.iter().filter(|it| !it.leaving);
    staying
        .map(|it| Owner { group: it.group, members: it.members.clone(), slots: it.slots.clone() })
        .collect()
}

/// The sum of `slot_bytes` over the slots that `node` holds.
pub(super) fn bytes_on(owners: &[Owner], node: NodeId, slot_bytes: &[u64]) -> u64 {
    let runs = owners.iter().filter(|it| it.members.contains(&node)).flat_map(|it| &it.slots);
    runs.flat_map(|&(first, last)| first..=last)
        .filter_map(|slot| slot_bytes.get(usize::from(slot)))
        .sum()
}

/// The share of its room that the fullest node needs.
pub(super) fn peak(owners: &[Owner], slot_bytes: &[u64], rooms: &Rooms) -> u64 {
    rooms
        .iter()
        .map(|(&node, &room)| share(bytes_on(owners, node, slot_bytes), room))
        .max()
        .unwrap_or(0)
}

/// Deals the slots with keys anew, the largest run first, each to the group whose nodes it leaves emptiest. A group gets none if it
/// lacks replicas or has a node whose room is unknown. Returns `None` if that leaves no group.
pub(super) fn even(owners: &[Owner], slot_bytes: &[u64], rooms: &Rooms) -> Option<Vec<Owner>> {
    let replicas = owners.iter().map(|it| it.members.len()).max()?;
    let is_usable = |it: &&Owner| {
        it.members.len() == replicas && it.members.iter().all(|node| rooms.contains_key(node))
    };
    let mut owners: Vec<_> = owners
        .iter()
        .filter(is_usable)
        .map(|it| Owner { slots: Vec::new(), ..it.clone() })
        .collect();
    let mut runs = runs_of(slot_bytes, RUNS_PER_GROUP * owners.len().max(1) as u64);
    // Even an empty slot takes time to move.
    runs.retain(|&(_, bytes)| bytes > 0);
    runs.sort_by_key(|&(_, bytes)| Reverse(bytes));
    let mut held: BTreeMap<_, _> = rooms.keys().map(|&node| (node, 0)).collect();
    for (run, bytes) in runs {
        let owner = owners.iter_mut().min_by_key(|owner| {
            let shares = owner.members.iter().map(|node| share(held[node] + bytes, rooms[node]));
            (shares.clone().max(), shares.fold(0, u64::saturating_add))
        })?;
        owner.slots.push(run);
        for &node in &owner.members {
            *held.entry(node).or_default() += bytes;
        }
    }
    Some(owners)
}

/// Cuts the slots into runs, each with its bytes. A run has at most one `count`th of the bytes and of the slots, or one slot.
fn runs_of(slot_bytes: &[u64], count: u64) -> Vec<((u16, u16), u64)> {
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

fn share(bytes: u64, room: u64) -> u64 {
    let share = (u128::from(bytes) * u128::from(FULL)).div_ceil(room.max(1).into());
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
            let owner = |at| Owner {
                group: GroupId(at),
                members: (at..at + 3).map(node).collect(),
                slots: Vec::new(),
            };
            let weight = |at| if seed % 2 == 0 && at < 3 { 3 } else { 1 };
            // The three replicas take 90 % of all room.
            let unit = 3 * 500_000 * 10 / 9 / (0..nodes).map(weight).sum::<u64>();
            let rooms = (0..nodes).map(|at| (node(at), unit * weight(at))).collect();
            let owners =
                even(&(0..nodes).map(owner).collect::<Vec<_>>(), &slot_bytes, &rooms).unwrap();
            assert!(peak(&owners, &slot_bytes, &rooms) <= FULL, "seed {seed}");
            let mut slots: Vec<_> =
                owners.iter().flat_map(|it| &it.slots).flat_map(|it| it.0..=it.1).collect();
            slots.sort_unstable();
            let has_keys = |slot: &u16| slot_bytes[usize::from(*slot)] > 0;
            assert!(
                slots.into_iter().filter(has_keys).eq((0..SLOT_COUNT).filter(has_keys)),
                "seed {seed}"
            );
        }
    }
}

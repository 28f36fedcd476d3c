//! Splits groups that are too large, over the cores of their own nodes.
//!
//! One core writes, sends and loads a group's whole state. So the largest group decides how long a restart or a repair
//! takes, however many cores a node has.
//!
//! The parts go to idle groups on the emptiest cores, or else to new groups.

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::{CoreId, GroupId, NodeId};

use super::formatting::{format_mebibytes, join};
use super::plan_input::{DATA_MOVE_DEBOUNCE_DELAY, PlanInput, ProposedStep};
use super::split::{GroupSplit, may_move_slots};
use crate::{Action, GROUPS_MAX, GroupInfo, ShardMap};

/// A group's default size limit once several groups own slots. A restarting core loads this in about a minute.
const DEFAULT_GROUP_BYTES_MAX: u64 = 8 << 30;

/// Proposes the next step in splitting the largest splittable group that exceeds the size limit.
pub(super) fn plan_largest_group_split(input: &PlanInput<'_>) -> Option<ProposedStep> {
    let (bytes_max, map) = (size_limit(input)?, input.map);
    // Measure a group by the slots that the map gives it. A split cannot move its working memory or departing slots.
    let mut sizes = VecMap::<GroupId, u64>::new();
    for (first, last, group) in map.ranges() {
        *sizes.entry(group).or_default() += input.stats.sizes.range_bytes(first..=last);
    }
    let mut large: Vec<_> = sizes.into_iter().filter(|it| it.1 > bytes_max).collect();
    large.cold_sort_by_key(|it| std::cmp::Reverse(it.1));
    large.into_iter().find_map(|(group, bytes)| {
        let info = map.group(group).filter(|_| may_move_slots(map, input.policy, group))?;
        let (what, action) = plan_split(input, info, bytes, bytes_max)?;
        let [size, most] = [bytes, bytes_max].map(format_mebibytes);
        let reason = format!("{group} holds {size}, and a group is to hold {most}: {what}");
        Some(ProposedStep { reason, action, debounce_delay: DATA_MOVE_DEBOUNCE_DELAY })
    })
}

/// Returns the lowest `--max-group-size` of any node. The default applies only if several groups own slots.
fn size_limit(input: &PlanInput<'_>) -> Option<u64> {
    let named = input.health.values().filter_map(|health| health.state()?.group_bytes_max);
    named.min().or_else(|| (input.slot_counts.len() > 1).then_some(DEFAULT_GROUP_BYTES_MAX))
}

fn plan_split(
    input: &PlanInput<'_>,
    group: &GroupInfo,
    bytes: u64,
    bytes_max: u64,
) -> Option<(String, Action)> {
    let PlanInput { stats, map, policy, .. } = *input;
    let (from, members) = (group.id, group.members.clone());
    let split = GroupSplit { stats, map, policy, group: from, target_members: members.clone() };
    // Aim for three quarters of the size limit, so that each resulting group can grow by a third.
    let parts = bytes.div_ceil((bytes_max - bytes_max / 4).max(1));
    let selection = split.select_slots(bytes / parts, &[]);
    // Skip a very uneven split, as when one huge slot dominates: the small remainder is not worth its own group.
    if selection.bytes.min(bytes - selection.bytes) <= bytes_max / 8 {
        return None;
    }
    let loads = bytes_by_core(input, &members);
    let load = |id| members.iter().map(|&it| loads.get(&core_of_group(input, id, it))).max();
    let idle = split.candidate_groups().filter(|it| {
        !input.slot_counts.contains_key(&it.id)
            && it.members.len() == members.len()
            && input.has_majority(it)
    });
    let place = join(&members);
    let is_at_limit = map.groups.len() + map.lanes.len() >= GROUPS_MAX;
    match idle.min_by_key(|it| (load(it.id), it.members != members)) {
        Some(&GroupInfo { id: to, members: ref to_members, .. }) if *to_members == members => {
            let what = format!("give {} to {to}", format_mebibytes(selection.bytes));
            Some((what, Action::MoveSlots { from, to, ranges: selection.ranges }))
        }
        Some(idle) => Some((
            format!("put the idle {} on {place}", idle.id),
            Action::Place { groups: vec![(idle.id, members)], lost_nodes: Vec::new() },
        )),
        None if is_at_limit || map.is_multi_leader(from) => None,
        None => Some((
            format!("add a group on {place}"),
            Action::AddGroup { members, incarnations: Vec::new() },
        )),
    }
}

/// Returns the bytes stored on each core of `nodes` that runs a slot-owning group.
fn bytes_by_core(input: &PlanInput<'_>, nodes: &[NodeId]) -> VecMap<(NodeId, CoreId), u64> {
    let mut loads = VecMap::new();
    for group in input.groups().filter(|it| input.slot_counts.contains_key(&it.id)) {
        for &node in group.members.iter().filter(|it| nodes.contains(it)) {
            *loads.entry(core_of_group(input, group.id, node)).or_default() +=
                input.group_size(group.id).bytes;
        }
    }
    loads
}

fn core_of_group(input: &PlanInput<'_>, group: GroupId, node: NodeId) -> (NodeId, CoreId) {
    let cores = input.health[&node].state().map_or(0, |state| state.cores);
    (node, ShardMap::core_of_group(group, cores.max(1)))
}

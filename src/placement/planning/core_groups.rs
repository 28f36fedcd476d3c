//! Adds groups for cores that the nodes have gained, since a core executes only the commands of its groups.
//!
//! The cluster gets the groups that a first start would make now. Further nodes add none: they take replicas instead.

use std::cmp::Reverse;

use sunstar_base::Micros;
use sunstar_base::collections::{ColdSort, VecSet};

use super::plan_input::{DATA_MOVE_DEBOUNCE_DELAY, PlanInput, ProposedStep};
use crate::{Action, Command, FIRST_EPOCH, Layout};

/// Proposes the next change that adds missing groups, and how long it must stay necessary.
pub(super) fn plan_groups_for_cores(input: &PlanInput<'_>) -> Option<(Command, Micros)> {
    let wanted = wanted_group_count(input).filter(|_| !is_placed_by_hand(input))?;
    let missing = u32::try_from(wanted.checked_sub(input.map.groups.len())?).ok()?;
    let join = Command::Join { groups: missing, lanes: 1, incarnations: Vec::new() };
    let mut joined = input.view.master.working_copy();
    joined.apply(&join).ok()?;
    if !input.map.layout.is_automatic() {
        return Some((join, DATA_MOVE_DEBOUNCE_DELAY));
    }
    // A join would spread the keys. So the groups come one by one, and stay idle until spreading pays.
    let members = joined.map.group(input.view.master.next_group())?.members.clone();
    let step = ProposedStep {
        reason: format!("the nodes have cores for {wanted} groups: add one"),
        action: Action::AddGroup { members, incarnations: Vec::new() },
        debounce_delay: Micros(0),
    };
    Some((step.to_command(input.map), step.debounce_delay))
}

/// Returns the first nodes' number times their cores, and at least the cores of the largest node. `None` unless all
/// nodes leave the placement to the cluster.
fn wanted_group_count(input: &PlanInput<'_>) -> Option<usize> {
    let cores_of =
        |node| input.health[node].state().filter(|it| it.auto_placement).map(|it| it.cores);
    let mut cores: Vec<u16> =
        input.available_nodes().iter().map(cores_of).collect::<Option<_>>()?;
    cores.cold_sort_by_key(|&it| Reverse(it));
    let first_groups = input.map.groups.iter().filter(|it| it.born == FIRST_EPOCH);
    let founders: VecSet<_> = first_groups.flat_map(|it| &it.founders).collect();
    // The largest nodes stand for the first ones, which may have been replaced.
    cores.truncate(founders.len());
    Some((cores.len() * usize::from(*cores.last()?)).max(cores[0].into()))
}

/// Whether an operator has placed slots or replicas, removed a group, or chosen lanes.
fn is_placed_by_hand(input: &PlanInput<'_>) -> bool {
    let (map, next_group) = (input.map, input.view.master.next_group());
    let has_lost_groups = map.active_groups().count() + 1 < next_group.0 as usize;
    map.layout == Layout::Pinned
        || has_lost_groups
        || !map.lanes.is_empty()
        || map.groups.iter().any(|it| input.policy.is_balancing_exempt(it.id))
}

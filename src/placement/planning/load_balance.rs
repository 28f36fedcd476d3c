//! Balances command load off the busiest node: by moving a leader, which copies nothing, or else hot slots.

use std::cmp::Reverse;

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::{Micros, NodeId};

use super::plan_input::{NodeHealth, PlanInput, ProposedStep};
use super::split;
use crate::{Action, GroupInfo};

/// The minimum by which a balancing move must cut the busiest node's load, in percent and in commands per second.
const LOAD_DROP_PERCENT_MIN: u64 = 20;
const RATE_DROP_PER_S_MIN: u64 = 500;

/// The core utilization that a node must reach before its hot slots are moved.
const BUSY_CORE_PERCENT: u64 = 50;
/// One load-balancing step moves hot slots of at most 1/N of their group's size.
const HOT_SLOT_MOVE_SIZE_DIVISOR: u64 = 8;

/// How long a load imbalance must persist. It is longer than for memory, because load fluctuates more.
const LOAD_DEBOUNCE_DELAY: Micros = Micros::from_secs(30);

/// The commands per second of the groups that each node is the preferred leader of.
struct LeaderLoads<'a> {
    plan_input: &'a PlanInput<'a>,
    rate_by_node: VecMap<NodeId, u64>,
    busiest_node: NodeId,
}

/// Proposes a step that clearly reduces the busiest node's load, if there is one.
pub(super) fn plan_load_balance(input: &PlanInput<'_>) -> Option<ProposedStep> {
    let mut rate_by_node: VecMap<_, _> =
        input.available_nodes().into_iter().map(|node| (node, 0)).collect();
    for group in &input.map.groups {
        let rate = group_command_rate(input, group);
        rate_by_node.entry(group.preferred_leader).and_modify(|sum| *sum += rate);
    }
    let (&busiest, &most) = rate_by_node.iter().max_by_key(|(_, sum)| **sum)?;
    let led = input.map.groups.iter().filter(|it| it.preferred_leader == busiest);
    let groups: Vec<_> = led.filter(|it| !input.policy.is_balancing_exempt(it.id)).collect();
    let loads = LeaderLoads { plan_input: input, rate_by_node, busiest_node: busiest };
    let (what, action) =
        loads.plan_leader_change(&groups).or_else(|| loads.plan_hot_slot_move(&groups))?;
    let reason = format!("{busiest} leads {most} commands a second: {what}");
    Some(ProposedStep { reason, action, debounce_delay: LOAD_DEBOUNCE_DELAY })
}

fn group_command_rate(input: &PlanInput<'_>, group: &GroupInfo) -> u64 {
    input.group_usage.get(&group.id).map_or(0, |usage| usage.command_rate())
}

impl LeaderLoads<'_> {
    /// Returns how much the peak load drops if `commands` per second move to `to`, unless the drop is too small.
    fn peak_load_drop(&self, commands: u64, to: NodeId) -> Option<u64> {
        let most = self.rate_by_node[&self.busiest_node];
        let gain = commands.min(most.checked_sub(self.rate_by_node.get(&to)? + commands)?);
        (gain >= RATE_DROP_PER_S_MIN && gain * 100 >= most * LOAD_DROP_PERCENT_MIN).then_some(gain)
    }

    fn plan_leader_change(&self, groups: &[&GroupInfo]) -> Option<(String, Action)> {
        let input = self.plan_input;
        let single_leader_groups = groups.iter().filter(|it| !input.map.is_multi_leader(it.id));
        let choices = single_leader_groups.flat_map(|&group| {
            let has_led = move |node| {
                input.recent_group_placements(group.id).any(|it| it.preferred_leader == node)
            };
            input.policy.electable_members(&group.members).into_iter().filter_map(move |to| {
                let gain = self.peak_load_drop(group_command_rate(input, group), to)?;
                (!has_led(to)).then_some((gain, group.id, to))
            })
        });
        let (_, group, to) = choices.max()?;
        Some((format!("have {to} lead {group}"), Action::SetLeader(group, to)))
    }

    fn plan_hot_slot_move(&self, groups: &[&GroupInfo]) -> Option<(String, Action)> {
        let input @ &PlanInput { map, policy, .. } = self.plan_input;
        let NodeHealth::Up(_, state) = input.health[&self.busiest_node] else { return None };
        let from = groups.iter().max_by_key(|group| group_command_rate(input, group))?.id;
        // Move hot slots only to groups that own slots already. Putting empty groups to use is up to `LoadForecast`.
        let may_shift = |id| split::may_move_slots(map, policy, id) && !map.is_multi_leader(id);
        let may_take = |it: &&GroupInfo| input.slot_counts.contains_key(&it.id) && may_shift(it.id);
        let owners = map.groups.iter().filter(may_take);
        let rates =
            owners.filter_map(|it| Some((self.rate_by_node.get(&it.preferred_leader)?, it)));
        let (least, to) = rates.min_by_key(|it| it.0)?;
        let (mut parts, given) = (
            input.group_usage.get(&from)?.parts.clone(),
            input.ranges_recently_moved_from(Some(to.id)),
        );
        parts.retain(|part| given.iter().all(|it| it.1 < part.run.0 || part.run.1 < it.0));
        parts.cold_sort_by_key(|part| Reverse(part.commands));
        let wanted = (self.rate_by_node[&self.busiest_node] - least) / 2;
        let allowed = input.group_size(from).bytes / HOT_SLOT_MOVE_SIZE_DIVISOR;
        let (mut moved, mut bytes) = (0, 0);
        parts.retain(|it| {
            let fits =
                it.commands > 0 && moved + it.commands <= wanted && bytes + it.bytes <= allowed;
            if fits {
                (moved, bytes) = (moved + it.commands, bytes + it.bytes);
            }
            fits
        });
        let held = input.sizes_by_node();
        let has_room =
            to.members.iter().all(|node| input.stats.fits(*node, held[node].bytes + bytes));
        let is_allowed = state.busy_percent >= BUSY_CORE_PERCENT && may_shift(from) && has_room;
        self.peak_load_drop(moved, to.preferred_leader).filter(|_| is_allowed)?;
        let ranges = parts.iter().map(|part| part.run).collect();
        let what = format!("give the slots of {from} with {moved} of them to {}", to.id);
        Some((what, Action::MoveSlots { from, to: to.id, ranges }))
    }
}

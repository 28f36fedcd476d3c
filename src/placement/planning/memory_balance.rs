//! Balances memory utilization between interchangeable nodes.
//!
//! A whole replica moves if one fits the gap. Otherwise a group is `split`. Both nodes end up less full than the source
//! was, so balancing terminates.
//!
//! A cluster that is filling up cannot wait for one step after another. So all steps are planned on a working copy of
//! the map, and logged as one.

use sunstar_base::collections::{ColdSort, VecMap};
use sunstar_base::{GroupId, Micros, NodeId};

use super::admission::MasterView;
use super::capacity::MemoryUtilization;
use super::formatting::{format_mebibytes, join};
use super::group_size::plan_largest_group_split;
use super::plan_input::{DATA_MOVE_DEBOUNCE_DELAY, GroupOrNodeSize, PlanInput, ProposedStep};
use super::safety_check::{Initiator, check_safety};
use super::split::{GroupSplit, with_member_replaced};
use crate::{Action, Command, GroupInfo, Layout, MapAmendment};

/// The tolerated difference in memory use between two nodes, in percent and in bytes.
const IMBALANCE_PERCENT_MIN: u128 = 15;
const IMBALANCE_BYTES_MIN: u64 = 256 << 10;

/// The maximum number of balancing steps in one log entry. Planning them blocks the shard master's core.
const BATCH_STEPS_MAX: usize = 64;

/// A memory imbalance between two nodes: `fuller_node` has a clearly higher utilization than the target node.
struct MemoryImbalance<'a> {
    plan_input: &'a PlanInput<'a>,
    sizes_by_node: &'a VecMap<NodeId, GroupOrNodeSize>,
    fuller_node: NodeId,
    target_node: NodeId,
    /// Twice the bytes that must move for the two nodes to be equally full.
    gap_bytes: u64,
}

/// Proposes a step that reduces the largest reducible memory imbalance, if a node is full enough to justify it.
pub(super) fn plan_memory_balance(input: &PlanInput<'_>) -> Option<ProposedStep> {
    // An operator who distributes slots manually wants all nodes used, so balance even at low memory utilization.
    let is_manual = input.map.layout == Layout::Manual;
    plan_offload(input, if is_manual { MemoryUtilization(0) } else { MemoryUtilization::HALF_FULL })
}

/// Merges the balancing step `first` and its follow-up steps into one command.
pub(super) fn merge_balance_steps(input: &PlanInput<'_>, first: &ProposedStep) -> Option<Command> {
    let PlanInput { map, stats, view: MasterView { master, .. }, .. } = *input;
    if map.layout == Layout::Manual {
        return None;
    }
    let mut draft = master.working_copy();
    draft.apply(&first.to_command(map)).ok()?;
    check_safety(stats, master, &draft, Initiator::Automatic).ok()?;
    let (plain, is_for_memory) = (draft.map.clone(), plan_memory_balance(input).is_some());
    for _ in 1..BATCH_STEPS_MAX {
        let then = input.with_proposed_map(&draft);
        // Once several groups own slots, also unload nodes that are under half full, to postpone the next rebalancing.
        let is_spread = then.slot_counts.len() > 1;
        let floor = if is_spread { MemoryUtilization(0) } else { MemoryUtilization::HALF_FULL };
        let narrowing = is_for_memory.then(|| plan_offload(&then, floor)).flatten();
        let Some(step) = narrowing.or_else(|| plan_largest_group_split(&then)) else { break };
        let mut next = draft.clone();
        if next.apply(&step.to_command(map)).is_err()
            || check_safety(stats, master, &next, Initiator::Automatic).is_err()
        {
            break;
        }
        draft = next;
    }
    let Some(amendment) = MapAmendment::from_diff(&plain, &draft.map) else {
        return Some(first.to_command(map));
    };
    let ((share, node), owners) = (input.fullest_node()?, join(draft.map.owning_groups()));
    let reason = if is_for_memory {
        format!("{node} uses {}% of its memory: even out the nodes with {owners}", share.percent())
    } else {
        format!("{}, and so on, until the keys are in {owners}", first.reason)
    };
    Some(ProposedStep { reason, ..first.clone() }.to_command(map).with_amendment(Some(amendment)))
}

/// Proposes a shard map change that moves data off a node whose memory utilization exceeds `floor`.
fn plan_offload(input: &PlanInput<'_>, floor: MemoryUtilization) -> Option<ProposedStep> {
    let (held, mut nodes) = (&input.sizes_by_node(), input.available_nodes());
    let share = |node: NodeId| input.stats.utilization(node, held[&node].bytes);
    // Among equally full nodes, such as empty ones, the largest comes first.
    nodes.cold_sort_by_key(|&it| (share(it), u64::MAX - input.stats.capacity(it).soft_limit_bytes));
    nodes.iter().rev().take_while(|&&from| share(from) > floor).find_map(|&from| {
        let hosted = input.map.groups.iter().filter(|it| it.members.contains(&from));
        let groups: Vec<_> = hosted.filter(|it| !input.policy.is_balancing_exempt(it.id)).collect();
        let is_emptier =
            |&&to: &&NodeId| share(to).0 * 100 < share(from).0 * (100 - IMBALANCE_PERCENT_MIN);
        let emptier = nodes.iter().take_while(is_emptier);
        let gaps = emptier.map(|&to| MemoryImbalance::between_nodes(input, held, from, to));
        gaps.filter(|gap| gap.gap_bytes >= IMBALANCE_BYTES_MIN)
            .find_map(|gap| gap.propose_step(&groups))
    })
}

impl<'a> MemoryImbalance<'a> {
    fn between_nodes(
        plan_input: &'a PlanInput<'a>,
        sizes_by_node: &'a VecMap<NodeId, GroupOrNodeSize>,
        fuller_node: NodeId,
        target_node: NodeId,
    ) -> Self {
        let gap = Self { plan_input, sizes_by_node, fuller_node, target_node, gap_bytes: 0 };
        let balanced = gap.node_bytes_if_balanced(fuller_node, &[fuller_node, target_node]);
        Self { gap_bytes: 2 * sizes_by_node[&fuller_node].bytes.saturating_sub(balanced), ..gap }
    }

    /// Returns the bytes that `node` would hold if all `peers` were equally full.
    fn node_bytes_if_balanced(&self, node: NodeId, peers: &[NodeId]) -> u64 {
        let whole =
            |node: &NodeId| u128::from(self.plan_input.stats.capacity(*node).soft_limit_bytes);
        let bytes: u64 = peers.iter().map(|it| self.sizes_by_node[it].bytes).sum();
        let fair = u128::from(bytes) * whole(&node) / peers.iter().map(whole).sum::<u128>();
        u64::try_from(fair).expect("a part of the bytes")
    }

    /// Returns the memory utilization of `node` with `more` additional bytes.
    fn utilization_with_extra(&self, node: NodeId, more: u64) -> MemoryUtilization {
        self.plan_input.stats.utilization(node, self.sizes_by_node[&node].bytes + more)
    }

    fn propose_step(&self, groups: &[&GroupInfo]) -> Option<ProposedStep> {
        let Self { plan_input, fuller_node: from, target_node: to, .. } = *self;
        let may_go = |it: &&&GroupInfo| {
            let is_up = it.members.iter().all(|node| !plan_input.stats.down_nodes.contains(node));
            is_up && plan_input.policy.swap_keeps_zones(&it.members, from, to)
        };
        let movable = groups.iter().filter(may_go);
        let mut groups: Vec<_> =
            movable.map(|&it| (plan_input.group_size(it.id).bytes, it)).collect();
        groups.cold_sort_by_key(|&(bytes, _)| bytes.abs_diff(self.gap_bytes / 2));
        let whole = groups.iter().find_map(|&(bytes, group)| self.plan_replica_move(group, bytes));
        let (what, action) =
            whole.or_else(|| groups.iter().find_map(|it| self.plan_group_split(it.1)))?;
        let [most, least] = [from, to].map(|node| {
            let size = format_mebibytes(self.sizes_by_node[&node].bytes);
            format!("{size} ({}%)", self.utilization_with_extra(node, 0).percent())
        });
        let reason = format!("{from} holds {most} and {to} {least}: {what}");
        let is_urgent = self.utilization_with_extra(from, 0) > MemoryUtilization::CRITICAL;
        let debounce_delay = if is_urgent { Micros(0) } else { DATA_MOVE_DEBOUNCE_DELAY };
        Some(ProposedStep { reason, action, debounce_delay })
    }

    /// Whether moving `bytes` to the emptier node is worthwhile. That node's memory utilization may rise by at most
    /// three quarters of its current gap to the fuller node.
    fn is_worth_moving(&self, bytes: u64) -> bool {
        let Self { plan_input, sizes_by_node, fuller_node, target_node, .. } = *self;
        let [most, least] =
            [fuller_node, target_node].map(|node| self.utilization_with_extra(node, 0).0);
        bytes >= (sizes_by_node[&fuller_node].bytes / 100).max(1)
            && self.utilization_with_extra(target_node, bytes).0 <= most - (most - least) / 4
            && plan_input.stats.fits(target_node, sizes_by_node[&target_node].bytes + bytes)
    }

    /// Whether a recent automatic step may be reversed before its cooldown ends, because a node is filling up.
    fn may_undo_step(&self) -> bool {
        self.utilization_with_extra(self.fuller_node, 0) > MemoryUtilization::HALF_FULL
    }

    fn would_undo_recent_move(&self, group: &GroupInfo) -> bool {
        let mut formerly = self.plan_input.recent_group_placements(group.id);
        !self.may_undo_step() && formerly.any(|former| former.members.contains(&self.target_node))
    }

    /// Whether the plan so far moves slots out of `group`. A replica added now would needlessly copy those slots.
    fn is_group_losing_slots(&self, group: GroupId) -> bool {
        let mut owners =
            self.plan_input.view.master.map().owners().iter().zip(self.plan_input.map.owners());
        owners.any(|(&was, &is)| was == group && is != group)
    }

    fn plan_replica_move(&self, group: &GroupInfo, bytes: u64) -> Option<(String, Action)> {
        let is_useful = self.is_worth_moving(bytes) && !self.would_undo_recent_move(group);
        (is_useful && !self.is_group_losing_slots(group.id)).then(|| {
            let members = with_member_replaced(&group.members, self.fuller_node, self.target_node);
            let groups = vec![(group.id, members)];
            let what = format!("move {} with {}", group.id, format_mebibytes(bytes));
            (what, Action::Place { groups, lost_nodes: Vec::new() })
        })
    }

    fn plan_group_split(&self, group: &GroupInfo) -> Option<(String, Action)> {
        let PlanInput { stats, map, policy, .. } = *self.plan_input;
        let target_members =
            with_member_replaced(&group.members, self.fuller_node, self.target_node);
        let split = GroupSplit { stats, map, policy, group: group.id, target_members };
        let destination = split.existing_destination_group().filter(|_| !self.may_undo_step());
        let excluded = self.plan_input.ranges_recently_moved_from(destination);
        let selection = split.select_slots(self.bytes_to_move(), &excluded);
        let gains = self.is_worth_moving(selection.bytes) && selection.bytes >= self.gap_bytes / 8;
        (gains && !self.would_undo_recent_move(group)).then(|| split.next_step(selection))?
    }

    /// Estimates the bytes to move so that the source or target node reaches the mean utilization of their zones.
    fn bytes_to_move(&self) -> u64 {
        let zone_of = |node: &NodeId| self.plan_input.policy.zones.get(node);
        let zones = [self.fuller_node, self.target_node].map(|node| zone_of(&node));
        let mut peers = self.plan_input.available_nodes();
        peers.retain(|it| zones.contains(&zone_of(it)));
        let [above, below] = [self.fuller_node, self.target_node].map(|it| {
            self.sizes_by_node[&it].bytes.abs_diff(self.node_bytes_if_balanced(it, &peers))
        });
        above.min(below).clamp(self.gap_bytes / 4, self.gap_bytes / 2)
    }
}

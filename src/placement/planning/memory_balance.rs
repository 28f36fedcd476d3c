//! Balances memory utilization between interchangeable nodes.
//!
//! A whole replica moves if one fits the gap. Otherwise a group is `split`. Both nodes end up less full than the source
//! was, so balancing terminates.
//!
//! A cluster that is filling up cannot wait for one step after another. So all steps are planned on a working copy of
//! the map, and logged as one.

use std::collections::BTreeMap;

use sunstar_base::{GroupId, Micros, NodeId};

use super::admission::MasterView;
use super::capacity::MemoryUtilization;
use super::formatting::{join, mebibytes};
use super::group_size::split_largest_group;
use super::plan_input::{COPY_DEBOUNCE_DELAY, DataFootprint, PlanInput, ProposedStep};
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
    input: &'a PlanInput<'a>,
    node_footprints: &'a BTreeMap<NodeId, DataFootprint>,
    fuller_node: NodeId,
    target_node: NodeId,
    /// Twice the bytes that must move for the two nodes to be equally full.
    gap_bytes: u64,
}

/// Proposes a step that reduces the largest reducible memory imbalance, if a node is full enough to justify it.
pub(super) fn balance_memory(input: &PlanInput<'_>) -> Option<ProposedStep> {
    // An operator who distributes slots manually wants all nodes used, so balance even at low memory utilization.
    let is_manual = input.map.layout == Layout::Manual;
    offload_node(input, if is_manual { MemoryUtilization(0) } else { MemoryUtilization::HALF })
}

/// Merges the balancing step `first` and its follow-up steps into one command, if the cluster version supports that.
pub(super) fn merge_balance_steps(input: &PlanInput<'_>, first: &ProposedStep) -> Option<Command> {
    let PlanInput { map, stats, view: MasterView { master, version, .. }, .. } = *input;
    if !version.rules().amends_placements() || map.layout == Layout::Manual {
        return None;
    }
    let mut draft = master.working_copy();
    draft.apply(&first.to_command(map)).ok()?;
    check_safety(stats, master, &draft, Initiator::Automatic).ok()?;
    let (plain, is_for_memory) = (draft.map.clone(), balance_memory(input).is_some());
    for _ in 1..BATCH_STEPS_MAX {
        let then = input.with_draft(&draft);
        // Once several groups own slots, balance even nodes with low memory use, so that the next move is needed later.
        let floor =
            if then.slot_counts.len() > 1 { MemoryUtilization(0) } else { MemoryUtilization::HALF };
        let narrowing = is_for_memory.then(|| offload_node(&then, floor)).flatten();
        let Some(step) = narrowing.or_else(|| split_largest_group(&then)) else { break };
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
fn offload_node(input: &PlanInput<'_>, floor: MemoryUtilization) -> Option<ProposedStep> {
    let (held, mut nodes) = (&input.node_footprints(), input.candidates());
    let share = |node: NodeId| input.stats.utilization(node, held[&node].bytes);
    // Among equally full nodes, such as empty ones, the largest comes first.
    nodes
        .sort_by_key(|&node| (share(node), u64::MAX - input.stats.capacity(node).soft_limit_bytes));
    nodes.iter().rev().take_while(|&&from| share(from) > floor).find_map(|&from| {
        let is_movable =
            |it: &&GroupInfo| it.members.contains(&from) && !input.policy.skips_balancing(it.id);
        let groups: Vec<_> = input.map.groups.iter().filter(is_movable).collect();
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
        input: &'a PlanInput<'a>,
        node_footprints: &'a BTreeMap<NodeId, DataFootprint>,
        fuller_node: NodeId,
        target_node: NodeId,
    ) -> Self {
        let gap = Self { input, node_footprints, fuller_node, target_node, gap_bytes: 0 };
        let balanced = gap.balanced_bytes(fuller_node, &[fuller_node, target_node]);
        Self { gap_bytes: 2 * node_footprints[&fuller_node].bytes.saturating_sub(balanced), ..gap }
    }

    /// Returns the bytes that `node` would hold if all `peers` were equally full.
    fn balanced_bytes(&self, node: NodeId, peers: &[NodeId]) -> u64 {
        let whole = |node: &NodeId| u128::from(self.input.stats.capacity(*node).soft_limit_bytes);
        let bytes: u64 = peers.iter().map(|it| self.node_footprints[it].bytes).sum();
        let fair = u128::from(bytes) * whole(&node) / peers.iter().map(whole).sum::<u128>();
        u64::try_from(fair).expect("a part of the bytes")
    }

    /// Returns the memory utilization of `node` with `more` additional bytes.
    fn utilization(&self, node: NodeId, more: u64) -> MemoryUtilization {
        self.input.stats.utilization(node, self.node_footprints[&node].bytes + more)
    }

    fn propose_step(&self, groups: &[&GroupInfo]) -> Option<ProposedStep> {
        let Self { input, fuller_node: from, target_node: to, .. } = *self;
        let may_go = |it: &&&GroupInfo| {
            let is_up = it.members.iter().all(|node| !input.stats.down_nodes.contains(node));
            is_up && input.policy.swap_keeps_zones(&it.members, from, to)
        };
        let movable = groups.iter().filter(may_go);
        let mut groups: Vec<_> =
            movable.map(|&it| (input.group_footprint(it.id).bytes, it)).collect();
        groups.sort_by_key(|&(bytes, _)| bytes.abs_diff(self.gap_bytes / 2));
        let whole = groups.iter().find_map(|&(bytes, group)| self.move_replica(group, bytes));
        let (what, action) =
            whole.or_else(|| groups.iter().find_map(|it| self.split_group(it.1)))?;
        let [most, least] = [from, to].map(|node| {
            let size = mebibytes(self.node_footprints[&node].bytes);
            format!("{size} ({}%)", self.utilization(node, 0).percent())
        });
        let reason = format!("{from} holds {most} and {to} {least}: {what}");
        let is_urgent = self.utilization(from, 0) > MemoryUtilization::CRITICAL;
        let delay = if is_urgent { Micros(0) } else { COPY_DEBOUNCE_DELAY };
        Some(ProposedStep { reason, action, delay })
    }

    /// Whether moving `bytes` reduces the memory imbalance: the target node's utilization must stay below the source's
    /// current one by a quarter of their current difference.
    fn is_worth_moving(&self, bytes: u64) -> bool {
        let Self { input, node_footprints, fuller_node, target_node, .. } = *self;
        let [most, least] = [fuller_node, target_node].map(|node| self.utilization(node, 0).0);
        bytes >= (node_footprints[&fuller_node].bytes / 100).max(1)
            && self.utilization(target_node, bytes).0 <= most - (most - least) / 4
            && input.stats.fits(target_node, node_footprints[&target_node].bytes + bytes)
    }

    /// Whether a recent automatic step may be reversed before its cooldown ends, because a node is filling up.
    fn may_undo_step(&self) -> bool {
        self.utilization(self.fuller_node, 0) > MemoryUtilization::HALF
    }

    fn would_undo_recent_move(&self, group: &GroupInfo) -> bool {
        let mut formerly = self.input.past_placements(group.id);
        !self.may_undo_step() && formerly.any(|former| former.members.contains(&self.target_node))
    }

    /// Whether earlier steps of this batch move slots out of `group`. A new replica would still have to copy those slots.
    fn is_losing_slots(&self, group: GroupId) -> bool {
        let mut owners =
            self.input.view.master.latest().owners().iter().zip(self.input.map.owners());
        owners.any(|(&was, &is)| was == group && is != group)
    }

    fn move_replica(&self, group: &GroupInfo, bytes: u64) -> Option<(String, Action)> {
        let is_useful = self.is_worth_moving(bytes) && !self.would_undo_recent_move(group);
        (is_useful && !self.is_losing_slots(group.id)).then(|| {
            let members = with_member_replaced(&group.members, self.fuller_node, self.target_node);
            let groups = vec![(group.id, members)];
            let what = format!("move {} with {}", group.id, mebibytes(bytes));
            (what, Action::Place { groups, lost_nodes: Vec::new() })
        })
    }

    fn split_group(&self, group: &GroupInfo) -> Option<(String, Action)> {
        let PlanInput { stats, map, policy, .. } = *self.input;
        let members = with_member_replaced(&group.members, self.fuller_node, self.target_node);
        let split = GroupSplit { stats, map, policy, group: group.id, members };
        let destination = split.existing_destination().filter(|_| !self.may_undo_step());
        let excluded = self.input.recently_moved_from(destination);
        let selection = split.select_slots(self.bytes_to_move(), &excluded);
        let gains = self.is_worth_moving(selection.bytes) && selection.bytes >= self.gap_bytes / 8;
        (gains && !self.would_undo_recent_move(group)).then(|| split.next_step(selection))?
    }

    /// Estimates the bytes to move so that the source or target node reaches the mean utilization of their zones.
    fn bytes_to_move(&self) -> u64 {
        let zone_of = |node: &NodeId| self.input.policy.zones.get(node);
        let zones = [self.fuller_node, self.target_node].map(|node| zone_of(&node));
        let peers: Vec<_> =
            self.input.candidates().into_iter().filter(|it| zones.contains(&zone_of(it))).collect();
        let [above, below] = [self.fuller_node, self.target_node]
            .map(|it| self.node_footprints[&it].bytes.abs_diff(self.balanced_bytes(it, &peers)));
        above.min(below).clamp(self.gap_bytes / 4, self.gap_bytes / 2)
    }
}

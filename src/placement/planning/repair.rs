//! Rebuilds the replicas of nodes that stay down, and reinstates nodes that return.
//!
//! Machines fail one by one. Several that fail together are more likely partitioned, and will return with their data.
//!
//! The wait for such nodes starts again when one of them returns. Nodes receive replicas in parallel, but each only one
//! large group (4 MiB or more) at a time.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use sunstar_base::collections::VecMap;
use sunstar_base::{GroupId, Micros, NodeId};

use super::evacuation::{self, EvacuationPlanner};
use super::formatting::join;
use super::plan_input::{DATA_MOVE_DEBOUNCE_DELAY, MoveBatch, NodeHealth, PlanInput, ProposedStep};
use crate::{Action, ChangeReason, GroupInfo, format_duration};

/// Node failures within this many seconds of each other are assumed to have the same cause.
pub(super) const CORRELATED_FAILURE_WINDOW_S: u64 = 4;

/// How many times longer to wait before replacing nodes that failed at the same time. By default that is an hour.
const CORRELATED_DELAY_FACTOR: u64 = 12;

/// The cap, in seconds, on how long the shard master observes a node before it acts: before it reuses a node that came
/// back or, after a leader change, replaces one that has been down too long.
const NODE_PROBATION_MAX_S: u64 = 60;

/// The dummy ID passed as the member to replace when a replica is added without removing another.
const NO_NODE: NodeId = NodeId(0);

/// The status text for a group whose replica cannot be rebuilt until the group elects a leader.
const NO_LEADER_REASON: &str = "it has no leader";

/// The message that explains why a group without a majority is not repaired: a new group will replace it.
const NO_MAJORITY_REASON: &str =
    "it has no majority and owns no slots, so a new group takes its place once it holds none";

/// Returns the nodes to readmit with their new data directories.
///
/// An empty directory may be an unmounted volume, so readmission is delayed as long as replacing a dead node.
pub(super) fn nodes_to_readmit(input: &PlanInput<'_>, waits: &mut Vec<String>) -> Vec<NodeId> {
    let after_s = u64::from(input.policy.replace_after_s);
    let mut nodes = Vec::new();
    for &node in input.rejected_nodes.iter().filter(|_| after_s > 0) {
        let Some(down_s) = input.downtime_s(node) else { continue };
        let mut own = input.groups().filter(|group| group.members.contains(&node));
        let note = if input.policy.away.contains(&node) {
            "it is marked as away".to_owned()
        } else if let Some(group) = own.find(|group| !input.has_majority(group)) {
            format!("{} has no majority without it", group.id)
        } else if down_s < after_s && !input.policy.lost.contains(&node) {
            format!("its old one may return for another {}", format_duration(after_s - down_s))
        } else {
            nodes.push(node);
            continue;
        };
        waits.push(format!("{node} has a new data directory, and is not let in yet: {note}"));
    }
    nodes
}

/// A plan for rebuilding the replicas of failed nodes on other nodes.
struct RebuildPlan<'a> {
    replica_moves: MoveBatch<'a>,
    /// Whether at least one replica can be rebuilt on another node, now or after the copies in progress finish.
    can_rebuild: bool,
    /// The next map change, with its reason, that splits up a replica too large for any single node.
    oversized_group_split: Option<(String, Action)>,
    /// The groups that cannot be rebuilt, by reason.
    blocked_groups: VecMap<&'static str, BTreeSet<GroupId>>,
}

impl<'a> RebuildPlan<'a> {
    fn new(input: &'a PlanInput<'a>, gone: &[NodeId]) -> Self {
        let (targets, replica_moves) = (input.available_nodes(), MoveBatch::new(input));
        let (oversized_group_split, blocked_groups) = (None, VecMap::new());
        let mut all =
            Self { replica_moves, can_rebuild: false, oversized_group_split, blocked_groups };
        let evacuation = LazyCell::new(|| evacuation_planner(input));
        let slots_rest = LazyCell::new(|| input.no_slot_is_migrating());
        for group in input.groups() {
            let mut members = group.members.clone();
            for &from in gone.iter().filter(|node| group.members.contains(node)) {
                let cause = if input.policy.pinned.contains(&group.id) {
                    "it is pinned"
                } else if input.stats.quorumless_groups.contains(&group.id)
                    && !input.slot_counts.contains_key(&group.id)
                {
                    NO_MAJORITY_REASON
                } else if !input.has_majority(group) {
                    "it has no majority; start its members, or see `sunstar recover-quorum`"
                } else if let Some(to) =
                    all.replica_moves.pick_target_node(group.id, &members, from, &targets)
                {
                    all.can_rebuild = true;
                    // Require a usage report: it proves that the group has a leader to change members, and gives its size.
                    if input.group_usage.contains_key(&group.id) {
                        all.replica_moves.try_replace_member(group.id, &mut members, from, to);
                        continue;
                    }
                    NO_LEADER_REASON
                } else if let Some(step) = evacuation.next_step(group, from) {
                    all.can_rebuild = true;
                    all.oversized_group_split =
                        all.oversized_group_split.or(slots_rest.then_some(step));
                    continue;
                } else {
                    "no other node has room for a replica; let one join"
                };
                all.blocked_groups.entry(cause).or_default().insert(group.id);
            }
        }
        all
    }

    /// Returns a down node's status: `when` (such as `is replaced in 3 min`), plus any groups that cannot be rebuilt.
    fn status_text(mut self, when: &str) -> String {
        self.blocked_groups.remove(&NO_LEADER_REASON);
        let causes =
            self.blocked_groups.iter().map(|(cause, groups)| format!("{}: {cause}", join(groups)));
        match causes.collect::<Vec<_>>().join("; nor in ") {
            causes if causes.is_empty() => when.to_owned(),
            causes if self.can_rebuild => format!("{when}, but not in {causes}"),
            causes => format!("cannot be replaced in {causes}"),
        }
    }
}

fn evacuation_planner<'a>(input: &PlanInput<'a>) -> EvacuationPlanner<'a> {
    EvacuationPlanner::new(input.stats, input.map, input.policy)
}

/// Proposes rebuilding, on other nodes, the replicas of nodes that have been down for too long.
pub(super) fn propose_repair(
    input: &PlanInput<'_>,
    waits: &mut Vec<String>,
) -> Option<ProposedStep> {
    let gone = nodes_due_for_replacement(input, waits);
    let RebuildPlan { replica_moves, oversized_group_split, blocked_groups, .. } =
        RebuildPlan::new(input, &gone);
    for (cause, groups) in &blocked_groups {
        waits.push(format!("no repair of {}: {cause}", join(groups)));
    }
    let is_all = blocked_groups.is_empty() && oversized_group_split.is_none();
    let has_any = !replica_moves.new_members_by_group.is_empty();
    if !has_any && let Some((what, action)) = oversized_group_split {
        let reason = format!("{} stayed down, and no node has room for all: {what}", join(&gone));
        return Some(ProposedStep { reason, action, debounce_delay: Micros(0) });
    }
    let reason = format!("{} stayed down: rebuild {}", join(&gone), replica_moves.describe());
    let suffice = enough_nodes_remain(input, &gone);
    let lost_nodes = gone.into_iter().filter(|_| suffice && is_all).collect();
    let action = Action::Place { groups: replica_moves.new_members_by_group, lost_nodes };
    has_any.then_some(ProposedStep { reason, action, debounce_delay: Micros(0) })
}

/// Marks nodes as replaced if they stay down and hold no replica, for example after their groups were removed.
pub(super) fn plan_marking_lost_nodes(
    input: &PlanInput<'_>,
    _: &mut Vec<String>,
) -> Option<ProposedStep> {
    let (policy, after_s) = (input.policy, u64::from(input.policy.replace_after_s));
    let mut lost_nodes = policy.eligible_nodes(input.map);
    lost_nodes.retain(|&node| {
        input.downtime_s(node).is_some_and(|down_s| (1..=down_s).contains(&after_s))
            && !input.has_replicas(node)
            && !policy.away.contains(&node)
            && !input.rejected_nodes.contains(&node)
    });
    (!lost_nodes.is_empty() && enough_nodes_remain(input, &lost_nodes)).then(|| ProposedStep {
        reason: format!("{} stayed down, with no replica left to rebuild", join(&lost_nodes)),
        action: Action::Place { groups: Vec::new(), lost_nodes },
        debounce_delay: Micros(0),
    })
}

/// Whether enough nodes remain for every group without the nodes in `gone`. If not, the next command would shrink a group.
fn enough_nodes_remain(input: &PlanInput<'_>, gone: &[NodeId]) -> bool {
    let others =
        input.policy.eligible_nodes(input.map).iter().filter(|it| !gone.contains(it)).count();
    input.groups().all(|group| group.members.len() <= others)
}

/// Returns the nodes with replicas that have been down long enough to be replaced.
fn nodes_due_for_replacement(input: &PlanInput<'_>, waits: &mut Vec<String>) -> Vec<NodeId> {
    let (policy, after_s) = (input.policy, u64::from(input.policy.replace_after_s));
    let down = input.health.keys().filter_map(|&node| Some((node, input.downtime_s(node)?)));
    let down: Vec<_> = down.filter(|&(node, _)| input.has_replicas(node)).collect();
    let mut nodes = Vec::new();
    for &(node, down_s) in &down {
        let is_correlated = |it: &&(NodeId, u64)| {
            it.1.abs_diff(down_s) <= CORRELATED_FAILURE_WINDOW_S
                && !policy.away.contains(&it.0)
                && !input.rejected_nodes.contains(&it.0)
        };
        let together: Vec<_> = down.iter().filter(is_correlated).map(|it| it.0).collect();
        // Wait longer before replacing a node that came back with a new disk: readmitting it copies no more data, and
        // keeps the replicas on the same nodes.
        let is_refused = input.rejected_nodes.contains(&node);
        let lone_factor = if is_refused { 3 } else { 1 };
        let factor = if together.len() > 1 { CORRELATED_DELAY_FACTOR } else { lone_factor };
        let left_s = (after_s * factor + 4 * u64::from(is_refused)).saturating_sub(down_s);
        // A new leader delays node replacement, since it may not know that nodes are returning from a shared outage.
        let left_s = left_s
            .max(after_s.min(NODE_PROBATION_MAX_S).saturating_sub(input.since_first_report_s));
        let note = if after_s == 0 {
            format!("{node} is down, and replacing is off: `sunstar ctl policy --replace-after 5m`")
        } else if policy.away.contains(&node) {
            format!("{node} is down, and marked as away")
        } else if let Some(zone) = failed_zone(input, &together) {
            format!(
                "zone {zone} is down, and is waited for; if it is gone for good, drain its nodes"
            )
        } else if left_s == 0 || policy.lost.contains(&node) {
            nodes.push(node);
            continue;
        } else if is_refused {
            continue;
        } else if together.len() > 1 {
            let when = format!("are replaced after {}", format_duration(after_s * factor));
            let description = RebuildPlan::new(input, &together).status_text(&when);
            format!("{} were lost together, as by a partition, and {description}", join(&together))
        } else {
            let when = format!("is replaced in {}", format_duration(left_s));
            format!("{node} is down, and {}", RebuildPlan::new(input, &[node]).status_text(&when))
        };
        if !waits.contains(&note) {
            waits.push(note);
        }
    }
    nodes
}

/// Returns a zone that is completely down and contains several of `nodes`.
fn failed_zone<'a>(input: &PlanInput<'a>, nodes: &[NodeId]) -> Option<&'a String> {
    let zones = &input.policy.zones;
    nodes.iter().filter_map(|node| zones.get(node)).find(|&zone| {
        let own = zones.iter().filter(|it| it.1 == zone && input.health.contains_key(it.0));
        own.clone().filter(|it| nodes.contains(it.0)).count() > 1
            && own.clone().all(|it| input.downtime_s(*it.0).is_some())
    })
}

/// Continues a drain that could not move all replicas at once.
pub(super) fn plan_drain_step(
    input: &PlanInput<'_>,
    waits: &mut Vec<String>,
) -> Option<ProposedStep> {
    let left = evacuation::replicas_on_draining_nodes(input.stats, input.map);
    if !left.is_empty() && !input.no_slot_is_migrating() {
        waits.push(format!("the drain of {} waits for slots that move", left[0].1));
        return None;
    }
    let evacuation = LazyCell::new(|| evacuation_planner(input));
    left.into_iter().find_map(|(group, from)| {
        let Some((what, action)) = evacuation.next_step(group, from) else {
            waits.push(format!(
                "{from} is drained, but no node can take {}: let one join, or undrain it",
                group.id
            ));
            return None;
        };
        let reason = format!("{from} is drained: {what}");
        Some(ProposedStep { reason, action, debounce_delay: Micros(0) })
    })
}

/// Adds the replicas that were left out because all candidate nodes were full or under maintenance.
pub(super) fn plan_missing_replicas(
    input: &PlanInput<'_>,
    waits: &mut Vec<String>,
) -> Option<ProposedStep> {
    let (policy, targets) = (input.policy, input.available_nodes());
    let (mut batch, mut unplaced) = (MoveBatch::new(input), Vec::new());
    let is_short = |group: &&GroupInfo| {
        group.members.len() < policy.replicas.into()
            && targets.iter().any(|node| !group.members.contains(node))
            && (!policy.is_balancing_exempt(group.id)
                || is_quorum_recovery_leftover(input, group.id))
            && input.group_usage.contains_key(&group.id)
    };
    for group in input.groups().filter(is_short) {
        let mut members = group.members.clone();
        match batch.pick_target_node(group.id, &members, NO_NODE, &targets) {
            Some(to) => _ = batch.try_replace_member(group.id, &mut members, NO_NODE, to),
            None => unplaced.push(group.id),
        }
    }
    if !unplaced.is_empty() {
        let (groups, wanted) = (join(unplaced), policy.replicas);
        waits.push(format!(
            "{groups} cannot get {wanted} replicas: no other node has room; let one join"
        ));
    }
    // With automatic repair off, do not restore missing replicas: an operator may have removed them on purpose.
    let may_restore = |id| policy.replace_after_s > 0 || is_quorum_recovery_leftover(input, id);
    batch.new_members_by_group.retain(|it| may_restore(it.0));
    let reason = format!("replicas are missing: put {}", batch.describe());
    let has_any = !batch.new_members_by_group.is_empty();
    let is_free =
        batch.new_members_by_group.iter().all(|it| is_quorum_recovery_leftover(input, it.0));
    let debounce_delay = if is_free { Micros(0) } else { DATA_MOVE_DEBOUNCE_DELAY };
    let action = Action::Place { groups: batch.new_members_by_group, lost_nodes: Vec::new() };
    has_any.then_some(ProposedStep { reason, action, debounce_delay })
}

/// Whether `group` owns no slots and had its members last set by `recover-quorum`. In the shard map's history, that
/// appears as a membership change without an author.
fn is_quorum_recovery_leftover(input: &PlanInput<'_>, group: GroupId) -> bool {
    let history = || input.view.master.map_history();
    let last_change = || history().rfind(|it| it.reason == ChangeReason::SetMembers(group));
    !input.slot_counts.contains_key(&group)
        && !input.policy.pinned.contains(&group)
        && history().any(|it| matches!(it.reason, ChangeReason::Recover(_)))
        && last_change().is_some_and(|it| it.author.is_none())
}

/// Gives a replaced node replicas again once it has stayed up long enough.
pub(super) fn plan_reinstatement(
    input: &PlanInput<'_>,
    waits: &mut Vec<String>,
) -> Option<ProposedStep> {
    let probation_s = (input.undo_cooldown_s() / 2).min(NODE_PROBATION_MAX_S);
    input.policy.lost.iter().find_map(|&node| {
        let NodeHealth::Up(up_s, _) = *input.health.get(&node)? else { return None };
        let has_left = |group: &GroupInfo| {
            input.recent_group_placements(group.id).any(|former| former.members.contains(&node))
        };
        if up_s < probation_s || input.groups().any(has_left) {
            let hold = format_duration(input.undo_cooldown_s());
            waits.push(format!("{node} has returned, and is filled {hold} after it was replaced"));
            return None;
        }
        let reason = format!("{node} has returned: give it its share");
        Some(ProposedStep {
            reason,
            action: Action::ReinstateNode(node),
            debounce_delay: Micros(0),
        })
    })
}

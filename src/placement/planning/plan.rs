//! Chooses the next automatic repair or balancing change by priority, and decides when no change is safe.

use sunstar_base::collections::VecSet;
use sunstar_base::{Micros, NodeId, is_majority};

use super::admission::safety_checked_command;
use super::capacity::MemoryUtilization;
use super::formatting::join;
use super::plan_input::{NodeHealth, PlanInput, ProposedStep};
use super::{core_groups, group_size, load_balance, memory_balance, mismatches, repair, zones};
use crate::{Command, GroupInfo, META};

/// How many seconds all nodes must have been up before balancing starts.
const STABLE_UPTIME_S: u64 = 4;

/// The planner's result: the next automatic map change, the nodes to readmit, and why other changes must wait.
#[derive(Clone, Debug, Default)]
pub(super) struct PlacementPlan {
    pub(super) next_step: Option<SafetyCheckedStep>,
    /// The nodes to readmit with their new data directories; see [`NodeTasks::readmit`](crate::NodeTasks::readmit).
    pub(super) nodes_to_readmit: Vec<NodeId>,
    /// Descriptions of pending work and of what blocks it; see [`PlanStatus::waits`](super::PlanStatus::waits).
    pub(super) wait_reasons: Vec<String>,
}

/// An automatic shard map change that has passed the memory and fault tolerance checks.
#[derive(Clone, Debug)]
pub(super) struct SafetyCheckedStep {
    pub(super) command: Command,
    /// How long a repair or rebalancing must stay necessary before it starts; see [`ProposedStep::debounce_delay`].
    pub(super) debounce_delay: Micros,
}

/// A function that proposes an automatic shard map change, and appends the reasons why other changes must wait.
type ProposeStepFn = fn(&PlanInput<'_>, &mut Vec<String>) -> Option<ProposedStep>;

impl SafetyCheckedStep {
    pub(super) fn description(&self) -> Option<String> {
        let Command::Take(step) = self.command.without_amendment() else { return None };
        Some(step.reason.clone())
    }
}

impl PlacementPlan {
    pub(super) fn compute(input: &PlanInput<'_>) -> Self {
        if let Some(doubt) = reason_to_pause_planning(input) {
            let wait_reasons = vec![format!("no step is taken while {doubt}")];
            return Self { wait_reasons, ..Self::default() };
        }
        let mut waits = Vec::new();
        let nodes_to_readmit = repair::nodes_to_readmit(input, &mut waits);
        let is_down = |&node: &NodeId| input.downtime_s(node).is_some();
        let is_whole = !input.groups().flat_map(|group| &group.members).any(is_down);
        // While any replica is down, only repairs and drains run.
        let finders: &[ProposeStepFn] = if is_whole {
            &[
                repair::propose_repair,
                repair::plan_drain_step,
                repair::plan_marking_lost_nodes,
                repair::plan_reinstatement,
                repair::plan_missing_replicas,
                zones::plan_zone_spread,
                zones::plan_leader_moves,
            ]
        } else {
            &[repair::propose_repair, repair::plan_drain_step, repair::plan_marking_lost_nodes]
        };
        let next_step = finders
            .iter()
            .find_map(|finder| validate_proposal(input, &finder(input, &mut waits)?, &mut waits))
            .or_else(|| propose_balancing(input, is_whole, &mut waits));
        waits.extend(mismatches::describe_mismatches(input.map, &input.health));
        Self { next_step, nodes_to_readmit, wait_reasons: waits }
    }
}

/// Returns why the shard master's view of the cluster may be misleading, in which case no step is taken.
fn reason_to_pause_planning(input: &PlanInput<'_>) -> Option<String> {
    let expected = input.health.keys().filter(|node| !input.policy.lost.contains(node));
    let states = input.health.values().copied().filter_map(NodeHealth::state);
    let programs: VecSet<_> = states.map(|state| &state.program).collect();
    if input.view.master.unreconciled_lost_groups().is_some() {
        Some("the groups are being reconciled".to_owned())
    } else if !is_majority(expected, |it| !matches!(input.health[&it], NodeHealth::Down(_))) {
        Some("half of the nodes are down".to_owned())
    } else {
        (programs.len() > 1)
            .then(|| format!("an upgrade is under way: nodes run {}", join(programs)))
    }
}

fn validate_proposal(
    input: &PlanInput<'_>,
    step: &ProposedStep,
    waits: &mut Vec<String>,
) -> Option<SafetyCheckedStep> {
    match safety_checked_command(input.stats, input.view, step.to_command(input.map)) {
        Ok(command) => Some(SafetyCheckedStep { command, debounce_delay: step.debounce_delay }),
        Err(violation) => {
            waits.push(format!("{}; but {violation}", step.reason));
            None
        }
    }
}

/// Balances memory, splits large groups, adds groups for new cores, and then balances load. Without `--balance`, slots are
/// still spread over more groups under memory pressure.
fn propose_balancing(
    input: &PlanInput<'_>,
    is_whole: bool,
    waits: &mut Vec<String>,
) -> Option<SafetyCheckedStep> {
    let balances = input.policy.balances;
    // A nearly full node will soon reject writes, so balancing is urgent and waits only for accurate size reports.
    let is_urgent = input.fullest_node()?.0 > MemoryUtilization::CRITICAL;
    let is_idle =
        |group: &GroupInfo| group.id != META && !input.slot_counts.contains_key(&group.id);
    let is_degraded = |group: &GroupInfo| {
        input.stats.quorumless_groups.contains(&group.id)
            || group.members.iter().any(|&node| input.downtime_s(node).is_some())
    };
    let holders_are_up = input.groups().all(|group| is_idle(group) || !is_degraded(group));
    if !(balances || input.map.layout.is_automatic()) || !(holders_are_up || is_urgent) {
        return None;
    }
    let steady_s = if is_urgent { 0 } else { STABLE_UPTIME_S };
    let is_steady =
        |node: &NodeId| matches!(input.health[node], NodeHealth::Up(up_s, _) if up_s >= steady_s);
    let unsteady: Vec<_> =
        input.available_nodes().into_iter().filter(|node| !is_steady(node)).collect();
    let is_settled = |group: &&GroupInfo| {
        let is_current =
            input.group_usage.get(&group.id).is_some_and(|it| it.epoch == input.map.epoch);
        input.view.groups_matching_map.contains(&group.id) && (is_current || group.id == META)
            || is_idle(group) && is_degraded(group)
            || is_urgent && !input.slot_counts.contains_key(&group.id)
    };
    let moving: Vec<_> =
        input.groups().filter(|group| !is_settled(group)).map(|it| it.id).collect();
    if !unsteady.is_empty() {
        waits.push(format!("balancing waits for steady reports of {}", join(unsteady)));
    } else if !moving.is_empty() {
        waits.push(format!("balancing waits for the last change in {}", join(moving)));
    } else if let Some(step) = memory_balance::plan_memory_balance(input)
        .or_else(|| group_size::plan_largest_group_split(input))
    {
        let all = memory_balance::merge_balance_steps(input, &step);
        let all =
            all.map(|command| SafetyCheckedStep { command, debounce_delay: step.debounce_delay });
        return all.or_else(|| validate_proposal(input, &step, waits));
    } else if is_whole
        && let Some((command, debounce_delay)) = core_groups::plan_groups_for_cores(input)
    {
        match safety_checked_command(input.stats, input.view, command) {
            Ok(command) => return Some(SafetyCheckedStep { command, debounce_delay }),
            Err(violation) => waits.push(format!("new cores need groups; but {violation}")),
        }
    } else if balances && is_whole {
        return validate_proposal(input, &load_balance::plan_load_balance(input)?, waits);
    }
    None
}

//! Chooses the next automatic step by priority, and decides when no step is safe.

use std::collections::BTreeSet;

use sunstar_base::{Micros, NodeId};

use super::admission::admit_step;
use super::capacity::Utilization;
use super::cluster_state::{Health, PlanInput, Proposal};
use super::formatting::join;
use super::{bytes, group_size, load, members, repair, zones};
use crate::{Command, GroupInfo, META, Step};

/// How many seconds all nodes must have been up before balancing starts.
const STABLE_UPTIME_S: u64 = 4;

/// The next automatic step, the nodes to readmit, and the reasons why other work is blocked.
#[derive(Clone, Debug, Default)]
pub(super) struct Plan {
    pub(super) next_step: Option<CheckedStep>,
    /// See [`Tasks::readmit`](crate::Tasks::readmit).
    pub(super) nodes_to_readmit: Vec<NodeId>,
    /// See [`PlanStatus::waits`](super::PlanStatus::waits).
    pub(super) wait_reasons: Vec<String>,
}

/// An automatic step that has passed the safety check.
#[derive(Clone, Debug)]
pub(super) struct CheckedStep {
    pub(super) command: Command,
    /// See [`Proposal::delay`].
    pub(super) delay: Micros,
}

/// A function that proposes a step, and appends the reasons why other steps are blocked.
type StepFinder = fn(&PlanInput<'_>, &mut Vec<String>) -> Option<Proposal>;

impl CheckedStep {
    pub(super) fn description(&self) -> Option<String> {
        if let Command::Take(Step { reason, .. }) = self.command.base() {
            Some(reason.clone())
        } else {
            None
        }
    }
}

impl Plan {
    pub(super) fn compute(situation: &PlanInput<'_>) -> Self {
        if let Some(doubt) = reason_to_pause(situation) {
            return Self {
                wait_reasons: vec![format!("no step is taken while {doubt}")],
                ..Self::default()
            };
        }
        let mut waits = Vec::new();
        let nodes_to_readmit = repair::nodes_to_readmit(situation, &mut waits);
        let is_down = |&node: &NodeId| situation.downtime_s(node).is_some();
        let is_whole = !situation.groups().flat_map(|group| &group.members).any(is_down);
        // While any replica is down, only repairs and drains run.
        let concerns: &[StepFinder] = if is_whole {
            &[
                repair::propose_repair,
                repair::continue_drain,
                repair::mark_lost_nodes,
                repair::reinstate_node,
                repair::add_replicas,
                zones::spread_across_zones,
                zones::move_leaders,
            ]
        } else {
            &[repair::propose_repair, repair::continue_drain, repair::mark_lost_nodes]
        };
        let next_step = concerns
            .iter()
            .find_map(|concern| {
                validate_proposal(situation, &concern(situation, &mut waits)?, &mut waits)
            })
            .or_else(|| propose_balancing(situation, is_whole, &mut waits));
        waits.extend(members::mismatches(situation.map, &situation.health));
        Self { next_step, nodes_to_readmit, wait_reasons: waits }
    }
}

/// Returns why the shard master's view of the cluster may be misleading, in which case no step is taken.
fn reason_to_pause(situation: &PlanInput<'_>) -> Option<String> {
    let expected =
        situation.health.iter().filter(|(node, _)| !situation.policy.lost.contains(node));
    let down = expected.clone().filter(|(_, health)| matches!(health, Health::Down(_))).count();
    let programs: BTreeSet<_> = situation
        .health
        .values()
        .filter_map(
            |health| if let Health::Up(_, state) = health { Some(&state.program) } else { None },
        )
        .collect();
    if situation.view.master.pending_recovery().is_some() {
        Some("the groups are being reconciled".to_owned())
    } else if 2 * down >= expected.count() {
        Some("half of the nodes are down".to_owned())
    } else {
        (programs.len() > 1)
            .then(|| format!("an upgrade is under way: nodes run {}", join(programs)))
    }
}

fn validate_proposal(
    situation: &PlanInput<'_>,
    step: &Proposal,
    waits: &mut Vec<String>,
) -> Option<CheckedStep> {
    match admit_step(situation.facts, situation.view, step.to_command(situation.map)) {
        Ok(command) => Some(CheckedStep { command, delay: step.delay }),
        Err(objection) => {
            waits.push(format!("{}; but {objection}", step.reason));
            None
        }
    }
}

/// Balances memory, splits large groups, and then balances load. Without `--balance`, slots are still spread over more
/// groups under memory pressure.
fn propose_balancing(
    situation: &PlanInput<'_>,
    is_whole: bool,
    waits: &mut Vec<String>,
) -> Option<CheckedStep> {
    let balances = situation.policy.balances;
    // A nearly full node is about to reject writes, so balancing then waits only for accurate sizes.
    let is_pressing = situation.fullest_node()?.0 > Utilization::CRITICAL;
    let is_idle =
        |group: &GroupInfo| group.id != META && !situation.slot_counts.contains_key(&group.id);
    let is_hurt = |group: &GroupInfo| {
        situation.facts.quorumless.contains(&group.id)
            || group.members.iter().any(|&node| situation.downtime_s(node).is_some())
    };
    let holders_are_up = situation.groups().all(|group| is_idle(group) || !is_hurt(group));
    if !(balances || situation.map.layout.is_automatic()) || !(holders_are_up || is_pressing) {
        return None;
    }
    let steady_s = if is_pressing { 0 } else { STABLE_UPTIME_S };
    let is_steady =
        |node: &NodeId| matches!(situation.health[node], Health::Up(up_s, _) if up_s >= steady_s);
    let unsteady: Vec<_> =
        situation.candidates().into_iter().filter(|node| !is_steady(node)).collect();
    let rests = |group: &&GroupInfo| {
        let is_current =
            situation.group_usage.get(&group.id).is_some_and(|it| it.epoch == situation.map.epoch);
        situation.view.settled_groups.contains(&group.id) && (is_current || group.id == META)
            || is_idle(group) && is_hurt(group)
            || is_pressing && !situation.slot_counts.contains_key(&group.id)
    };
    let moving: Vec<_> = situation.groups().filter(|group| !rests(group)).map(|it| it.id).collect();
    if !unsteady.is_empty() {
        waits.push(format!("balancing waits for steady reports of {}", join(unsteady)));
    } else if !moving.is_empty() {
        waits.push(format!("balancing waits for the last change in {}", join(moving)));
    } else if let Some(step) =
        bytes::balance_memory(situation).or_else(|| group_size::split_largest(situation))
    {
        let all = bytes::batch_steps(situation, &step);
        let all = all.map(|command| CheckedStep { command, delay: step.delay });
        return all.or_else(|| validate_proposal(situation, &step, waits));
    } else if balances && is_whole {
        return validate_proposal(situation, &load::balance_load(situation)?, waits);
    }
    None
}

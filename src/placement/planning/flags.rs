//! Derives policy changes from the nodes' command-line flags and zones.

use super::admission::{adjust_command, safety_checked_command};
use super::plan_input::{NodeHealth, PlanInput};
use super::safety_check::Initiator;
use crate::{Command, PolicyChange, PolicyOverrides};

/// Returns the changed flags on which all nodes agree, ignoring nodes that are down.
fn agreed_policy_flag_changes(input: &PlanInput<'_>) -> PolicyOverrides {
    let mut all = input.health.values().filter_map(|health| match health {
        NodeHealth::Up(_, state) => Some(state.flags.clone()),
        NodeHealth::NotReporting => Some(PolicyOverrides::default()),
        NodeHealth::Down(_) => None,
    });
    let first = all.next().unwrap_or_default();
    let common =
        all.fold(first, |common, flags| common.changed_since(&common.changed_since(&flags)));
    common.changed_since(&input.policy.flags)
}

/// Returns why a changed `--replicas` flag is not applied yet. One reason is a node that is down, because the change
/// would place new replicas on it too.
pub(super) fn replicas_wait(input: &PlanInput<'_>) -> Option<String> {
    let replicas = agreed_policy_flag_changes(input).replicas?;
    let hosts = input.policy.eligible_nodes(input.map);
    let up = hosts.iter().filter(|&&node| input.downtime_s(node).is_none()).count();
    let lanes = input.map.lanes.iter().map(|it| it.id.lane() + 1).max().unwrap_or(1);
    if lanes > replicas.into() {
        return Some(format!(
            "--replicas {replicas} has no effect while a group has {lanes} lanes"
        ));
    }
    let needed = hosts.len().max(replicas.into());
    if up < needed {
        return Some(format!("--replicas {replicas} takes effect once {needed} nodes are up"));
    }
    let settings = PolicyOverrides { replicas: Some(replicas), ..PolicyOverrides::default() };
    let command = Command::SetPolicy(PolicyChange { settings, ..PolicyChange::default() });
    let violation = safety_checked_command(input.stats, input.view, command).err()?;
    Some(format!("--replicas {replicas} has no effect, because {violation}"))
}

/// Returns the command that applies the nodes' changed flags and zones to the policy, if any changed.
pub(super) fn policy_change_from_flags(input: &PlanInput<'_>) -> Option<Command> {
    let mut settings = agreed_policy_flag_changes(input);
    settings.replicas.take_if(|_| replicas_wait(input).is_some());
    let zones = input.health.iter().filter_map(|(&node, health)| {
        let NodeHealth::Up(_, state) = health else { return None };
        let known = input.policy.zones.get(&node).map_or("", String::as_str);
        (state.zone != known).then(|| (node, state.zone.clone()))
    });
    let change = PolicyChange { settings, zones: zones.collect(), ..PolicyChange::default() };
    let change = Some(change).filter(|it| *it != PolicyChange::default())?;
    let command = Command::SetPolicy(PolicyChange { is_from_flags: true, ..change });
    Some(adjust_command(input.stats, input.view, command, Initiator::Automatic).command)
}

//! Derives policy changes from the nodes' command-line flags and zones.

use super::admission::{adjust_command, admit_step};
use super::check::Initiator;
use super::cluster_state::{Health, PlanInput};
use crate::{Command, Overrides, PolicyChange};

/// Returns the changed flags on which all nodes agree, ignoring nodes that are down.
fn new_flags(situation: &PlanInput<'_>) -> Overrides {
    let mut all = situation.health.values().filter_map(|health| match health {
        Health::Up(_, state) => Some(state.flags.clone()),
        Health::NotReporting => Some(Overrides::default()),
        Health::Down(_) => None,
    });
    let first = all.next().unwrap_or_default();
    let common =
        all.fold(first, |common, flags| common.changed_since(&common.changed_since(&flags)));
    common.changed_since(&situation.policy.flags)
}

/// Explains why `--replicas` has no effect yet. All nodes must be up, since members are chosen regardless of health.
pub(super) fn wait_reason(situation: &PlanInput<'_>) -> Option<String> {
    let replicas = new_flags(situation).replicas?;
    let hosts = situation.policy.eligible_nodes(situation.map);
    let up = hosts.iter().filter(|&&node| situation.downtime_s(node).is_none()).count();
    let lanes = situation.map.lanes.iter().map(|it| it.id.lane() + 1).max().unwrap_or(1);
    if lanes > replicas.into() {
        return Some(format!(
            "--replicas {replicas} has no effect while a group has {lanes} lanes"
        ));
    }
    let needed = hosts.len().max(replicas.into());
    if up < needed {
        return Some(format!("--replicas {replicas} takes effect once {needed} nodes are up"));
    }
    let settings = Overrides { replicas: Some(replicas), ..Overrides::default() };
    let command = Command::SetPolicy(PolicyChange { settings, ..PolicyChange::default() });
    let objection = admit_step(situation.facts, situation.view, command).err()?;
    Some(format!("--replicas {replicas} has no effect, because {objection}"))
}

/// Returns the command that applies the nodes' changed flags and zones to the policy, if any changed.
pub(super) fn policy_change(situation: &PlanInput<'_>) -> Option<Command> {
    let mut settings = new_flags(situation);
    settings.replicas.take_if(|_| wait_reason(situation).is_some());
    let zones = situation.health.iter().filter_map(|(&node, health)| {
        let Health::Up(_, state) = health else { return None };
        let known = situation.policy.zones.get(&node).map_or("", String::as_str);
        (state.zone != known).then(|| (node, state.zone.clone()))
    });
    let change = PolicyChange { settings, zones: zones.collect(), ..PolicyChange::default() };
    let change = Some(change).filter(|it| *it != PolicyChange::default())?;
    let command = Command::SetPolicy(PolicyChange { is_from_flags: true, ..change });
    Some(adjust_command(situation.facts, situation.view, command, Initiator::Cluster).command)
}

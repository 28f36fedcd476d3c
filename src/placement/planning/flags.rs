//! What the flags and zones with which nodes were started make of the policy.

use super::admission::{admit, fit};
use super::check::Author;
use super::situation::{Health, Situation};
use crate::{Choices, Command, PolicyChange};

/// The flags that all nodes have, and that are new. A node that is down does not count.
fn new_flags(situation: &Situation<'_>) -> Choices {
    let mut all = situation.health.values().filter_map(|health| match health {
        Health::Up(_, state) => Some(state.flags.clone()),
        Health::Silent => Some(Choices::default()),
        Health::Down(_) => None,
    });
    let first = all.next().unwrap_or_default();
    let common = all.fold(first, |common, flags| common.since(&common.since(&flags)));
    common.since(&situation.policy.flags)
}

/// Why `--replicas` has no effect yet. It waits for all nodes, because those that keep a replica are chosen blindly.
pub(super) fn unheeded_flag(situation: &Situation<'_>) -> Option<String> {
    let replicas = new_flags(situation).replicas?;
    let hosts = situation.policy.hosts(situation.map);
    let up = hosts.iter().filter(|&&node| situation.down_s(node).is_none()).count();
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
    let choices = Choices { replicas: Some(replicas), ..Choices::default() };
    let command = Command::SetPolicy(PolicyChange { choices, ..PolicyChange::default() });
    let objection = admit(situation.facts, situation.seat, command).err()?;
    Some(format!("--replicas {replicas} has no effect, because {objection}"))
}

/// What the nodes' flags make of the policy.
pub(super) fn policy_change(situation: &Situation<'_>) -> Option<Command> {
    let mut choices = new_flags(situation);
    choices.replicas.take_if(|_| unheeded_flag(situation).is_some());
    let zones = situation.health.iter().filter_map(|(&node, health)| {
        let Health::Up(_, state) = health else { return None };
        let known = situation.policy.zones.get(&node).map_or("", String::as_str);
        (state.zone != known).then(|| (node, state.zone.clone()))
    });
    let change = PolicyChange { choices, zones: zones.collect(), ..PolicyChange::default() };
    let change = Some(change).filter(|it| *it != PolicyChange::default())?;
    let command = Command::SetPolicy(PolicyChange { are_flags: true, ..change });
    Some(fit(situation.facts, situation.seat, command, Author::Cluster).command)
}

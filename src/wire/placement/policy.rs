//! The policy and the cluster's own steps, in commands and in the shard master's state.

use flatbuffers::WIPOffset;
use sunstar_base::limits::NODES_MAX;
use sunstar_base::{GroupId, NodeId};
use sunstar_placement::{Action, Choices, Policy, PolicyChange, Step};

use super::{
    Body, BuiltTables, SLOTS_MAX, Tables, group_ids_built, group_ids_of, identities_built,
    identities_of, node_ids_built, node_ids_of,
};
use crate::WireError;
use crate::error::check_count;
use crate::generated::map::{self as schema, StepKind as Kind};

/// The default is left out, so the bytes of earlier cluster versions stay as they were.
pub(super) fn policy_built(
    policy: &Policy,
    body: &mut Body,
) -> Option<WIPOffset<schema::Policy<'static>>> {
    if *policy == Policy::default() {
        return None;
    }
    let choices = Choices {
        replicas: Some(policy.replicas),
        replace_after_s: Some(policy.replace_after_s),
        balances: Some(policy.balances),
        is_paused: Some(policy.is_paused),
        leader_zone: Some(policy.leader_zone.clone()),
    };
    let args = schema::PolicyArgs {
        choices: Some(choices_built(&choices, body)),
        flags: Some(choices_built(&policy.flags, body)),
        zones: Some(zones_built(policy.zones.iter(), body)),
        away: Some(node_ids_built(&Vec::from_iter(policy.away.clone()), body)),
        lost: Some(node_ids_built(&Vec::from_iter(policy.lost.clone()), body)),
        pinned: Some(group_ids_built(&Vec::from_iter(policy.pinned.clone()), body)),
        handled: Some(group_ids_built(&Vec::from_iter(policy.handled.clone()), body)),
    };
    Some(schema::Policy::create(body, &args))
}

pub(super) fn policy_of(stored: Option<schema::Policy<'_>>) -> Result<Policy, WireError> {
    let Some(stored) = stored else { return Ok(Policy::default()) };
    let mut policy = Policy {
        flags: choices_of(stored.flags()),
        zones: zones_of(stored.zones())?.into_iter().collect(),
        away: node_ids_of(stored.away())?.into_iter().collect(),
        lost: node_ids_of(stored.lost())?.into_iter().collect(),
        pinned: group_ids_of(stored.pinned())?.into_iter().collect(),
        handled: group_ids_of(stored.handled())?.into_iter().collect(),
        ..Policy::default()
    };
    policy.choose(&choices_of(stored.choices()));
    Ok(policy)
}

pub(super) fn change_built(
    change: &PolicyChange,
    body: &mut Body,
) -> WIPOffset<schema::SetPolicy<'static>> {
    fn marked<T: Copy>(items: &[(T, bool)], mark: bool) -> Vec<T> {
        items.iter().filter(|it| it.1 == mark).map(|it| it.0).collect()
    }
    let args = schema::SetPolicyArgs {
        choices: Some(choices_built(&change.choices, body)),
        are_flags: change.are_flags,
        zones: Some(zones_built(change.zones.iter().map(|(node, zone)| (node, zone)), body)),
        away: Some(node_ids_built(&marked(&change.away, true), body)),
        back: Some(node_ids_built(&marked(&change.away, false), body)),
        pinned: Some(group_ids_built(&marked(&change.pins, true), body)),
        released: Some(group_ids_built(&marked(&change.pins, false), body)),
    };
    schema::SetPolicy::create(body, &args)
}

pub(super) fn change_of(change: &schema::SetPolicy<'_>) -> Result<PolicyChange, WireError> {
    fn marks<T>(set: Vec<T>, cleared: Vec<T>) -> Vec<(T, bool)> {
        set.into_iter()
            .map(|it| (it, true))
            .chain(cleared.into_iter().map(|it| (it, false)))
            .collect()
    }
    Ok(PolicyChange {
        choices: choices_of(change.choices()),
        are_flags: change.are_flags(),
        zones: zones_of(change.zones())?,
        away: marks(node_ids_of(change.away())?, node_ids_of(change.back())?),
        pins: marks(group_ids_of(change.pinned())?, group_ids_of(change.released())?),
    })
}

fn choices_built(choices: &Choices, body: &mut Body) -> WIPOffset<schema::Choices<'static>> {
    let Choices { replicas, replace_after_s, balances, is_paused, .. } = *choices;
    let leader_zone = choices.leader_zone.as_deref().map(|zone| body.create_string(zone));
    let args = schema::ChoicesArgs { replicas, replace_after_s, balances, is_paused, leader_zone };
    schema::Choices::create(body, &args)
}

fn choices_of(choices: Option<schema::Choices<'_>>) -> Choices {
    choices.map_or_else(Choices::default, |it| Choices {
        replicas: it.replicas(),
        replace_after_s: it.replace_after_s(),
        balances: it.balances(),
        is_paused: it.is_paused(),
        leader_zone: it.leader_zone().map(str::to_owned),
    })
}

fn zones_built<'a>(
    zones: impl Iterator<Item = (&'a NodeId, &'a String)>,
    body: &mut Body,
) -> BuiltTables<schema::Zone<'static>> {
    let build = |(&NodeId(node), name): (&NodeId, &String)| {
        let name = Some(body.create_string(name));
        schema::Zone::create(body, &schema::ZoneArgs { node, name })
    };
    let zones: Vec<_> = zones.map(build).collect();
    body.create_vector(&zones)
}

fn zones_of(zones: Tables<'_, schema::Zone<'_>>) -> Result<Vec<(NodeId, String)>, WireError> {
    check_count("nodes", zones.map_or(0, |zones| zones.len()), NODES_MAX)?;
    Ok(zones.into_iter().flatten().map(|it| (NodeId(it.node()), it.name().to_owned())).collect())
}

pub(super) fn step_built(step: &Step, body: &mut Body) -> WIPOffset<schema::Step<'static>> {
    let why = Some(body.create_string(&step.why));
    let plain =
        |kind| schema::StepArgs { kind, epoch: step.epoch, why, ..schema::StepArgs::default() };
    let args = match &step.action {
        Action::Place { groups, lost } => {
            let build = |(GroupId(group), members): &(GroupId, Vec<NodeId>)| {
                let members = Some(node_ids_built(members, body));
                schema::SetMembers::create(
                    body,
                    &schema::SetMembersArgs { group: *group, members, since: 0 },
                )
            };
            let groups: Vec<_> = groups.iter().map(build).collect();
            let (groups, nodes) =
                (Some(body.create_vector(&groups)), Some(node_ids_built(lost, body)));
            schema::StepArgs { groups, nodes, ..plain(Kind::Place) }
        }
        &Action::Welcome(NodeId(node)) => schema::StepArgs { node, ..plain(Kind::Welcome) },
        Action::AddGroup { members, incarnations } => schema::StepArgs {
            nodes: Some(node_ids_built(members, body)),
            incarnations: identities_built(incarnations, body),
            ..plain(Kind::AddGroup)
        },
        Action::MoveSlots { from, to, runs } => {
            let runs: Vec<_> =
                runs.iter().map(|&(first, last)| schema::Slots::new(first, last)).collect();
            let slots = Some(body.create_vector(&runs));
            schema::StepArgs { group: from.0, to: to.0, slots, ..plain(Kind::MoveSlots) }
        }
        &Action::Lead(GroupId(group), NodeId(node)) => {
            schema::StepArgs { group, node, ..plain(Kind::Lead) }
        }
    };
    schema::Step::create(body, &args)
}

pub(super) fn step_of(step: &schema::Step<'_>) -> Result<Step, WireError> {
    let (group, node, nodes) =
        (GroupId(step.group()), NodeId(step.node()), node_ids_of(step.nodes())?);
    check_count("groups", step.groups().map_or(0, |it| it.len()), SLOTS_MAX)?;
    check_count("runs of slots", step.slots().map_or(0, |it| it.len()), SLOTS_MAX)?;
    let action = match step.kind() {
        Kind::Place => {
            let place = |it: schema::SetMembers<'_>| {
                Ok((GroupId(it.group()), node_ids_of(Some(it.members()))?))
            };
            let groups: Result<_, WireError> =
                step.groups().into_iter().flatten().map(place).collect();
            Action::Place { groups: groups?, lost: nodes }
        }
        Kind::Welcome => Action::Welcome(node),
        Kind::AddGroup => {
            Action::AddGroup { members: nodes, incarnations: identities_of(step.incarnations())? }
        }
        Kind::MoveSlots => {
            let runs =
                step.slots().into_iter().flatten().map(|it| (it.first(), it.last())).collect();
            Action::MoveSlots { from: group, to: GroupId(step.to()), runs }
        }
        Kind::Lead => Action::Lead(group, node),
        Kind(number) => return Err(WireError::Unknown { what: "the cluster's step", number }),
    };
    Ok(Step { epoch: step.epoch(), why: step.why().to_owned(), action })
}

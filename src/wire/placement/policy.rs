//! Encodes the placement policy and the automatic placement steps.

use flatbuffers::WIPOffset;
use sunstar_base::limits::NODES_MAX;
use sunstar_base::{GroupId, NodeId};
use sunstar_placement::{Action, PlacementStep, Policy, PolicyChange, PolicyOverrides};

use super::{
    Body, LIST_LEN_MAX, TableVector, TableVectorOffset, build_group_ids, build_node_ids,
    build_node_incarnations, parse_group_ids, parse_node_ids, parse_node_incarnations,
};
use crate::WireError;
use crate::error::check_count;
use crate::generated::map::{
    self as schema, Choices, SetPolicy, Step, StepArgs, StepKind as Kind, Zone,
};

/// Encodes a policy. The default is omitted, which keeps the encoding of earlier cluster versions.
pub(super) fn build_policy(
    policy: &Policy,
    body: &mut Body,
) -> Option<WIPOffset<schema::Policy<'static>>> {
    if *policy == Policy::default() {
        return None;
    }
    let choices = PolicyOverrides {
        replicas: Some(policy.replicas),
        replace_after_s: Some(policy.replace_after_s),
        balances: Some(policy.balances),
        is_paused: Some(policy.is_paused),
        leader_zone: Some(policy.leader_zone.clone()),
    };
    let args = schema::PolicyArgs {
        choices: Some(build_overrides(&choices, body)),
        flags: Some(build_overrides(&policy.flags, body)),
        zones: Some(build_zones(policy.zones.iter(), body)),
        away: Some(build_node_ids(&Vec::from_iter(policy.away.clone()), body)),
        lost: Some(build_node_ids(&Vec::from_iter(policy.lost.clone()), body)),
        pinned: Some(build_group_ids(&Vec::from_iter(policy.pinned.clone()), body)),
        handled: Some(build_group_ids(&Vec::from_iter(policy.handled.clone()), body)),
    };
    Some(schema::Policy::create(body, &args))
}

pub(super) fn parse_policy(stored: Option<schema::Policy<'_>>) -> Result<Policy, WireError> {
    let Some(stored) = stored else { return Ok(Policy::default()) };
    let mut policy = Policy {
        flags: parse_overrides(stored.flags()),
        zones: parse_zones(stored.zones())?.into_iter().collect(),
        away: parse_node_ids(stored.away())?.into_iter().collect(),
        lost: parse_node_ids(stored.lost())?.into_iter().collect(),
        pinned: parse_group_ids(stored.pinned())?.into_iter().collect(),
        handled: parse_group_ids(stored.handled())?.into_iter().collect(),
        ..Policy::default()
    };
    policy.apply_settings(&parse_overrides(stored.choices()));
    Ok(policy)
}

pub(super) fn build_policy_change(
    change: &PolicyChange,
    body: &mut Body,
) -> WIPOffset<SetPolicy<'static>> {
    fn filter_by_flag<T: Copy>(items: &[(T, bool)], mark: bool) -> Vec<T> {
        items.iter().filter(|it| it.1 == mark).map(|it| it.0).collect()
    }
    let args = schema::SetPolicyArgs {
        choices: Some(build_overrides(&change.settings, body)),
        are_flags: change.is_from_flags,
        zones: Some(build_zones(change.zones.iter().map(|(node, zone)| (node, zone)), body)),
        away: Some(build_node_ids(&filter_by_flag(&change.maintenance, true), body)),
        back: Some(build_node_ids(&filter_by_flag(&change.maintenance, false), body)),
        pinned: Some(build_group_ids(&filter_by_flag(&change.group_pin_changes, true), body)),
        released: Some(build_group_ids(&filter_by_flag(&change.group_pin_changes, false), body)),
    };
    SetPolicy::create(body, &args)
}

pub(super) fn parse_policy_change(change: &SetPolicy<'_>) -> Result<PolicyChange, WireError> {
    fn merge_set_and_cleared<T>(set: Vec<T>, cleared: Vec<T>) -> Vec<(T, bool)> {
        let set = set.into_iter().map(|it| (it, true));
        set.chain(cleared.into_iter().map(|it| (it, false))).collect()
    }
    let zones = parse_zones(change.zones())?;
    let (away, back) = (parse_node_ids(change.away())?, parse_node_ids(change.back())?);
    let pinned = parse_group_ids(change.pinned())?;
    let released = parse_group_ids(change.released())?;
    Ok(PolicyChange {
        settings: parse_overrides(change.choices()),
        is_from_flags: change.are_flags(),
        zones,
        maintenance: merge_set_and_cleared(away, back),
        group_pin_changes: merge_set_and_cleared(pinned, released),
    })
}

fn build_overrides(choices: &PolicyOverrides, body: &mut Body) -> WIPOffset<Choices<'static>> {
    let PolicyOverrides { replicas, replace_after_s, balances, is_paused, .. } = *choices;
    let leader_zone = choices.leader_zone.as_deref().map(|zone| body.create_string(zone));
    let args = schema::ChoicesArgs { replicas, replace_after_s, balances, is_paused, leader_zone };
    Choices::create(body, &args)
}

fn parse_overrides(choices: Option<Choices<'_>>) -> PolicyOverrides {
    choices.map_or_else(PolicyOverrides::default, |it| PolicyOverrides {
        replicas: it.replicas(),
        replace_after_s: it.replace_after_s(),
        balances: it.balances(),
        is_paused: it.is_paused(),
        leader_zone: it.leader_zone().map(str::to_owned),
    })
}

fn build_zones<'a>(
    zones: impl Iterator<Item = (&'a NodeId, &'a String)>,
    body: &mut Body,
) -> TableVectorOffset<Zone<'static>> {
    let build = |(&NodeId(node), name): (&NodeId, &String)| {
        let name = Some(body.create_string(name));
        Zone::create(body, &schema::ZoneArgs { node, name })
    };
    let zones: Vec<_> = zones.map(build).collect();
    body.create_vector(&zones)
}

fn parse_zones(zones: TableVector<'_, Zone<'_>>) -> Result<Vec<(NodeId, String)>, WireError> {
    check_count("nodes", zones.map_or(0, |zones| zones.len()), NODES_MAX)?;
    Ok(zones.into_iter().flatten().map(|it| (NodeId(it.node()), it.name().to_owned())).collect())
}

pub(super) fn build_placement_step(
    step: &PlacementStep,
    body: &mut Body,
) -> WIPOffset<Step<'static>> {
    let why = Some(body.create_string(&step.reason));
    let plain = |kind| StepArgs { kind, epoch: step.epoch, why, ..StepArgs::default() };
    let args = match &step.action {
        Action::Place { groups, lost_nodes } => {
            let build = |(GroupId(group), members): &(GroupId, Vec<NodeId>)| {
                let members = Some(build_node_ids(members, body));
                let args = schema::SetMembersArgs { group: *group, members, since: 0 };
                schema::SetMembers::create(body, &args)
            };
            let groups: Vec<_> = groups.iter().map(build).collect();
            let (groups, nodes) =
                (Some(body.create_vector(&groups)), Some(build_node_ids(lost_nodes, body)));
            StepArgs { groups, nodes, ..plain(Kind::Place) }
        }
        &Action::ReinstateNode(NodeId(node)) => StepArgs { node, ..plain(Kind::Welcome) },
        Action::AddGroup { members, incarnations } => StepArgs {
            nodes: Some(build_node_ids(members, body)),
            incarnations: build_node_incarnations(incarnations, body),
            ..plain(Kind::AddGroup)
        },
        Action::MoveSlots { from, to, ranges } => {
            let ranges: Vec<_> =
                ranges.iter().map(|&(first, last)| schema::Slots::new(first, last)).collect();
            let slots = Some(body.create_vector(&ranges));
            StepArgs { group: from.0, to: to.0, slots, ..plain(Kind::MoveSlots) }
        }
        &Action::SetLeader(GroupId(group), NodeId(node)) => {
            StepArgs { group, node, ..plain(Kind::Lead) }
        }
    };
    Step::create(body, &args)
}

pub(super) fn parse_placement_step(step: &Step<'_>) -> Result<PlacementStep, WireError> {
    let (group, node, nodes) =
        (GroupId(step.group()), NodeId(step.node()), parse_node_ids(step.nodes())?);
    check_count("groups", step.groups().map_or(0, |it| it.len()), LIST_LEN_MAX)?;
    check_count("runs of slots", step.slots().map_or(0, |it| it.len()), LIST_LEN_MAX)?;
    let action = match step.kind() {
        Kind::Place => {
            let placement = |it: schema::SetMembers<'_>| {
                Ok((GroupId(it.group()), parse_node_ids(Some(it.members()))?))
            };
            let groups: Result<_, WireError> =
                step.groups().into_iter().flatten().map(placement).collect();
            Action::Place { groups: groups?, lost_nodes: nodes }
        }
        Kind::Welcome => Action::ReinstateNode(node),
        Kind::AddGroup => Action::AddGroup {
            members: nodes,
            incarnations: parse_node_incarnations(step.incarnations())?,
        },
        Kind::MoveSlots => {
            let ranges =
                step.slots().into_iter().flatten().map(|it| (it.first(), it.last())).collect();
            Action::MoveSlots { from: group, to: GroupId(step.to()), ranges }
        }
        Kind::Lead => Action::SetLeader(group, node),
        Kind(number) => return Err(WireError::UnknownValue { what: "the cluster's step", number }),
    };
    Ok(PlacementStep { epoch: step.epoch(), reason: step.why().to_owned(), action })
}

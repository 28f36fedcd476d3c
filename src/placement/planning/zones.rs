//! Separates a group's replicas that share a zone, and keeps leaders in the preferred zone.

use sunstar_base::{GroupId, Micros, NodeId};

use super::cluster_state::{MoveBatch, PlanInput, Proposal};
use super::formatting::join;
use crate::{Action, GroupInfo};

/// Moves replicas to zones that have fewer replicas of the same group.
pub(super) fn spread_across_zones(
    situation: &PlanInput<'_>,
    waits: &mut Vec<String>,
) -> Option<Proposal> {
    let (policy, takers) = (situation.policy, situation.candidates());
    let unknown: Vec<_> = takers.iter().filter(|node| !policy.zones.contains_key(node)).collect();
    if !unknown.is_empty() {
        // Wait until all nodes have a zone, because a node without one may be in any zone.
        let note = format!("replicas are spread over zones once {} has a --zone", join(unknown));
        waits.extend((!policy.zones.is_empty()).then_some(note));
        return None;
    }
    let mut batch = MoveBatch::new(situation);
    let is_known = |group: GroupId| !situation.facts.sizes.unreported_groups.contains(&group);
    for group in situation.groups().filter(|it| !policy.is_fixed(it.id) && is_known(it.id)) {
        let (mut members, weight) = (group.members.clone(), situation.footprint(group.id));
        loop {
            let crowd = |node: NodeId| policy.in_zone(&members, node, node);
            let cost = |&node: &NodeId| {
                (crowd(node), batch.fullness(node, weight), node != group.preferred_leader)
            };
            let from = members.iter().copied().max_by_key(cost).filter(|&it| crowd(it) > 0);
            let step = from.and_then(|from| {
                let to = batch.pick_target_node(group.id, &members, from, &takers)?;
                (policy.in_zone(&members, to, from) < crowd(from)).then_some((from, to))
            });
            if !step.is_some_and(|(from, to)| batch.replace(group.id, &mut members, from, to)) {
                break;
            }
        }
    }
    let reason = format!("replicas share a zone: put {}", batch.describe());
    let has_any = !batch.groups.is_empty();
    let action = Action::Place { groups: batch.groups, lost_nodes: Vec::new() };
    has_any.then_some(Proposal { reason, action, delay: Micros(0) })
}

/// Changes preferred leaders after a node's `--zone` has moved it into or out of the preferred leader zone.
pub(super) fn move_leaders(situation: &PlanInput<'_>, _: &mut Vec<String>) -> Option<Proposal> {
    let policy = situation.policy;
    let is_astray = |it: &&GroupInfo| {
        !policy.is_fixed(it.id)
            && !policy.electable_members(&it.members).contains(&it.preferred_leader)
    };
    let astray: Vec<_> = situation.groups().filter(is_astray).map(|it| it.id).collect();
    let reason = format!("have {} led in zone {}", join(&astray), policy.leader_zone);
    // An empty `Place` suffices, because applying it replaces ineligible leaders.
    let action = Action::Place { groups: Vec::new(), lost_nodes: Vec::new() };
    (!astray.is_empty()).then_some(Proposal { reason, action, delay: Micros(0) })
}

//! Separates a group's replicas that share a zone, and keeps leaders in the preferred zone.

use sunstar_base::{GroupId, Micros, NodeId};

use super::formatting::join;
use super::plan_input::{MoveBatch, PlanInput, ProposedStep};
use crate::{Action, GroupInfo};

/// Moves replicas to zones that have fewer replicas of the same group.
pub(super) fn plan_zone_spread(
    input: &PlanInput<'_>,
    waits: &mut Vec<String>,
) -> Option<ProposedStep> {
    let (policy, targets) = (input.policy, input.available_nodes());
    let unknown: Vec<_> = targets.iter().filter(|node| !policy.zones.contains_key(node)).collect();
    if !unknown.is_empty() {
        // Wait until all nodes have a zone, because a node without one may be in any zone.
        let note = format!("replicas are spread over zones once {} has a --zone", join(unknown));
        waits.extend((!policy.zones.is_empty()).then_some(note));
        return None;
    }
    let mut batch = MoveBatch::new(input);
    let is_known = |group: GroupId| !input.stats.sizes.unreported_groups.contains(&group);
    for group in input.groups().filter(|it| !policy.is_balancing_exempt(it.id) && is_known(it.id)) {
        let (mut members, footprint) = (group.members.clone(), input.group_size(group.id));
        loop {
            let zone_peers = |node: NodeId| policy.in_zone(&members, node, node);
            let cost = |&node: &NodeId| {
                (
                    zone_peers(node),
                    batch.fullness_sort_key(node, footprint),
                    node != group.preferred_leader,
                )
            };
            let from = members.iter().copied().max_by_key(cost).filter(|&it| zone_peers(it) > 0);
            let step = from.and_then(|from| {
                let to = batch.pick_target_node(group.id, &members, from, &targets)?;
                (policy.in_zone(&members, to, from) < zone_peers(from)).then_some((from, to))
            });
            if !step.is_some_and(|(from, to)| {
                batch.try_replace_member(group.id, &mut members, from, to)
            }) {
                break;
            }
        }
    }
    let reason = format!("replicas share a zone: put {}", batch.describe());
    let has_any = !batch.new_members_by_group.is_empty();
    let action = Action::Place { groups: batch.new_members_by_group, lost_nodes: Vec::new() };
    has_any.then_some(ProposedStep { reason, action, debounce_delay: Micros(0) })
}

/// Changes preferred leaders after a node's `--zone` has moved it into or out of the preferred leader zone.
pub(super) fn plan_leader_moves(
    input: &PlanInput<'_>,
    _: &mut Vec<String>,
) -> Option<ProposedStep> {
    let policy = input.policy;
    let is_misplaced = |it: &&GroupInfo| {
        !policy.is_balancing_exempt(it.id)
            && !policy.electable_members(&it.members).contains(&it.preferred_leader)
    };
    let misplaced: Vec<_> = input.groups().filter(is_misplaced).map(|it| it.id).collect();
    let reason = format!("have {} led in zone {}", join(&misplaced), policy.leader_zone);
    // No groups need to be listed, because applying any `Place` action replaces every ineligible leader.
    let action = Action::Place { groups: Vec::new(), lost_nodes: Vec::new() };
    (!misplaced.is_empty()).then_some(ProposedStep { reason, action, debounce_delay: Micros(0) })
}

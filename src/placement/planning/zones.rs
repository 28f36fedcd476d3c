//! Parts the replicas of a group that share a zone, and keeps leaders in theirs.

use sunstar_base::{GroupId, Micros, NodeId};

use super::situation::{Batch, Proposal, Situation};
use super::words::named;
use crate::{Action, GroupInfo};

/// Moves replicas to zones that have fewer of their group.
pub(super) fn spread(situation: &Situation<'_>, waits: &mut Vec<String>) -> Option<Proposal> {
    let (policy, takers) = (situation.policy, situation.takers());
    let unknown: Vec<_> = takers.iter().filter(|node| !policy.zones.contains_key(node)).collect();
    if !unknown.is_empty() {
        // While nodes get their zones one by one, those without may be in any.
        let note = format!("replicas are spread over zones once {} has a --zone", named(unknown));
        waits.extend((!policy.zones.is_empty()).then_some(note));
        return None;
    }
    let mut batch = Batch::new(situation);
    let is_known = |group: GroupId| !situation.facts.weights.unknown.contains(&group);
    for group in situation.groups().filter(|it| !policy.is_fixed(it.id) && is_known(it.id)) {
        let (mut members, weight) = (group.members.clone(), situation.weight(group.id));
        loop {
            let crowd = |node: NodeId| policy.crowd(&members, node, node);
            let cost = |&node: &NodeId| {
                (crowd(node), batch.fullness(node, weight), node != group.preferred_leader)
            };
            let from = members.iter().copied().max_by_key(cost).filter(|&it| crowd(it) > 0);
            let step = from.and_then(|from| {
                let to = batch.taker(group.id, &members, from, &takers)?;
                (policy.crowd(&members, to, from) < crowd(from)).then_some((from, to))
            });
            if !step.is_some_and(|(from, to)| batch.replace(group.id, &mut members, from, to)) {
                break;
            }
        }
    }
    let why = format!("replicas share a zone: put {}", batch.text());
    let has_any = !batch.groups.is_empty();
    let action = Action::Place { groups: batch.groups, lost: Vec::new() };
    has_any.then_some(Proposal { why, action, patience: Micros(0) })
}

/// Gives groups other preferred leaders, where a node has entered or left the leaders' zone by its flag.
pub(super) fn gather_leaders(situation: &Situation<'_>, _: &mut Vec<String>) -> Option<Proposal> {
    let policy = situation.policy;
    let is_astray = |it: &&GroupInfo| {
        !policy.is_fixed(it.id) && !policy.may_lead(&it.members).contains(&it.preferred_leader)
    };
    let astray: Vec<_> = situation.groups().filter(is_astray).map(|it| it.id).collect();
    let why = format!("have {} led in zone {}", named(&astray), policy.leader_zone);
    // Every `Place` mends the leaders.
    let action = Action::Place { groups: Vec::new(), lost: Vec::new() };
    (!astray.is_empty()).then_some(Proposal { why, action, patience: Micros(0) })
}

//! Rebuilds the replicas of nodes that stay down, and takes such nodes back.
//!
//! Machines die one by one. Several that fall silent together are more likely cut off, and will return with their data.

use sunstar_base::{Micros, NodeId};

use super::situation::{Batch, Health, Proposal, Situation, named};
use crate::{Action, GroupInfo, span};

/// Nodes that were lost within so many seconds have the same cause.
pub(super) const TOGETHER_S: u64 = 4;

/// Such nodes are waited for so many times longer: an hour, by default.
const TOGETHER_FACTOR: u64 = 12;

/// For so many seconds a node that has returned must stay up, and a new leader must miss one that has not, at most.
const PROBATION_MAX_S: u64 = 60;

/// The nodes that are to be let in with their new data directories.
///
/// An empty directory may be a volume that is not mounted, so the old one gets as long as a dead node.
pub(super) fn readmissions(situation: &Situation<'_>, waits: &mut Vec<String>) -> Vec<NodeId> {
    let after_s = u64::from(situation.policy.replace_after_s);
    let can_commit = |group: &GroupInfo| {
        let up = group.members.iter().filter(|&&it| situation.down_s(it).is_none()).count();
        2 * up > group.members.len()
    };
    let mut nodes = Vec::new();
    for &node in situation.refused.iter().filter(|_| after_s > 0) {
        let Some(down_s) = situation.down_s(node) else { continue };
        let mut own = situation.groups().filter(|group| group.members.contains(&node));
        let note = if situation.policy.away.contains(&node) {
            "it is marked as away".to_owned()
        } else if let Some(group) = own.find(|group| !can_commit(group)) {
            format!("{} has no majority without it", group.id)
        } else if down_s < after_s && !situation.policy.lost.contains(&node) {
            format!("its old one may return for another {}", span(after_s - down_s))
        } else {
            nodes.push(node);
            continue;
        };
        waits.push(format!("{node} has a new data directory, and is not let in yet: {note}"));
    }
    nodes
}

/// Gives the replicas of nodes that have been down for too long to others.
pub(super) fn repair(situation: &Situation<'_>, waits: &mut Vec<String>) -> Option<Proposal> {
    let gone = overdue(situation, waits);
    let (takers, mut batch) = (situation.takers(), Batch::new(situation));
    let (mut pinned, mut stopped, mut homeless) = (Vec::new(), Vec::new(), Vec::new());
    for group in situation.groups() {
        let mut members = group.members.clone();
        for &from in gone.iter().filter(|node| group.members.contains(node)) {
            if situation.policy.pinned.contains(&group.id) {
                pinned.push(group.id);
            } else if !situation.usage.contains_key(&group.id) {
                stopped.push(group.id);
            } else if let Some(to) = batch.taker((group.id, &members), from, &takers) {
                batch.replace((group.id, &mut members), from, to);
            } else {
                homeless.push(group.id);
            }
        }
    }
    for (mut groups, cause) in [
        (pinned, "it is pinned"),
        (stopped, "it has no leader"),
        (homeless, "no other node has room for a replica; let one join"),
    ] {
        groups.dedup();
        if !groups.is_empty() {
            waits.push(format!("no repair of {}: {cause}", named(groups)));
        }
    }
    let why = format!("{} stayed down: rebuild {}", named(&gone), batch.text());
    // The others must suffice for every group, or the next command would take members from one.
    let others =
        situation.policy.hosts(situation.map).iter().filter(|it| !gone.contains(it)).count();
    let suffice = situation.groups().all(|group| group.members.len() <= others);
    let lost = gone.into_iter().filter(|_| suffice).collect();
    let has_any = !batch.groups.is_empty();
    let action = Action::Place { groups: batch.groups, lost };
    has_any.then_some(Proposal { why, action, patience: Micros(0) })
}

/// The nodes with replicas that are waited for no longer.
fn overdue(situation: &Situation<'_>, waits: &mut Vec<String>) -> Vec<NodeId> {
    let (policy, after_s) = (situation.policy, u64::from(situation.policy.replace_after_s));
    let down = situation.health.keys().filter_map(|&node| Some((node, situation.down_s(node)?)));
    let down: Vec<_> = down.filter(|&(node, _)| situation.holds_any(node)).collect();
    let mut nodes = Vec::new();
    for &(node, down_s) in &down {
        let is_beside = |it: &&(NodeId, u64)| {
            it.1.abs_diff(down_s) <= TOGETHER_S
                && !policy.away.contains(&it.0)
                && !situation.refused.contains(&it.0)
        };
        let together: Vec<_> = down.iter().filter(is_beside).map(|it| it.0).collect();
        // Letting a node in again copies no more, and leaves the cluster as it was.
        let is_refused = situation.refused.contains(&node);
        let factor =
            if together.len() > 1 { TOGETHER_FACTOR } else { 1 + 2 * u64::from(is_refused) };
        let left_s = (after_s * factor + 4 * u64::from(is_refused)).saturating_sub(down_s);
        // A new leader may not have seen that others, which were lost with this node, have just returned.
        let left_s = left_s.max(after_s.min(PROBATION_MAX_S).saturating_sub(situation.watched_s));
        let note = if after_s == 0 {
            format!("{node} is down, and replacing is off: `sunstar ctl policy --replace-after 5m`")
        } else if policy.away.contains(&node) {
            format!("{node} is down, and marked as away")
        } else if let Some(zone) = zone_among(situation, &together) {
            format!(
                "zone {zone} is down, and is waited for; if it is gone for good, drain its nodes"
            )
        } else if left_s == 0 || policy.lost.contains(&node) {
            nodes.push(node);
            continue;
        } else if is_refused {
            continue;
        } else if together.len() > 1 {
            let (nodes, after) = (named(&together), span(after_s * factor));
            format!("{nodes} were lost together, as by a partition, and are replaced after {after}")
        } else {
            format!("{node} is down, and is replaced in {}", span(left_s))
        };
        if !waits.contains(&note) {
            waits.push(note);
        }
    }
    nodes
}

/// A zone that has several of these nodes, and no other one that is up.
fn zone_among<'a>(situation: &Situation<'a>, nodes: &[NodeId]) -> Option<&'a String> {
    let zones = &situation.policy.zones;
    nodes.iter().filter_map(|node| zones.get(node)).find(|&zone| {
        let own = zones.iter().filter(|it| it.1 == zone && situation.health.contains_key(it.0));
        own.clone().filter(|it| nodes.contains(it.0)).count() > 1
            && own.clone().all(|it| situation.down_s(*it.0).is_some())
    })
}

/// Fills a node that was replaced, once it has returned for good.
pub(super) fn welcome(situation: &Situation<'_>, waits: &mut Vec<String>) -> Option<Proposal> {
    let probation_s = (situation.hold_s() / 2).min(PROBATION_MAX_S);
    situation.policy.lost.iter().find_map(|&node| {
        let Health::Up(up_s, _) = *situation.health.get(&node)? else { return None };
        let has_left = |group: &GroupInfo| {
            situation.formerly(group.id).any(|former| former.members.contains(&node))
        };
        if up_s < probation_s || situation.groups().any(has_left) {
            let hold = span(situation.hold_s());
            waits.push(format!("{node} has returned, and is filled {hold} after it was replaced"));
            return None;
        }
        let why = format!("{node} has returned: give it its share");
        Some(Proposal { why, action: Action::Welcome(node), patience: Micros(0) })
    })
}

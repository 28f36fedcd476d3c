//! Rebuilds the replicas of nodes that stay down, and takes such nodes back.
//!
//! Machines die one by one. Several that fall silent together are more likely cut off, and will return with their data.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::{GroupId, Micros, NodeId};

use super::evacuation::{self, Evacuation};
use super::situation::{Batch, Health, PATIENCE, Proposal, Situation};
use super::words::named;
use crate::{Action, GroupInfo, Reason, span};

/// Nodes that were lost within so many seconds have the same cause.
pub(super) const TOGETHER_S: u64 = 4;

/// Such nodes are waited for so many times longer: an hour, by default.
const TOGETHER_FACTOR: u64 = 12;

/// For so many seconds a node that has returned must stay up, and a new leader must miss one that has not, at most.
const PROBATION_MAX_S: u64 = 60;

/// Whose place a replica takes that is added.
const NOBODY: NodeId = NodeId(0);

/// The obstacle that passes with an election.
const LEADERLESS: &str = "it has no leader";

/// The obstacle that passes when the shard master replaces the whole group.
const STRANDED: &str =
    "it has no majority and owns no slots, so a new group takes its place once it holds none";

/// The nodes that are to be let in with their new data directories.
///
/// An empty directory may be a volume that is not mounted, so the old one gets as long as a dead node.
pub(super) fn readmissions(situation: &Situation<'_>, waits: &mut Vec<String>) -> Vec<NodeId> {
    let after_s = u64::from(situation.policy.replace_after_s);
    let mut nodes = Vec::new();
    for &node in situation.refused.iter().filter(|_| after_s > 0) {
        let Some(down_s) = situation.down_s(node) else { continue };
        let mut own = situation.groups().filter(|group| group.members.contains(&node));
        let note = if situation.policy.away.contains(&node) {
            "it is marked as away".to_owned()
        } else if let Some(group) = own.find(|group| !situation.has_majority(group)) {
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

/// The replicas of some nodes on others, as far as they can be.
struct Rebuilding<'a> {
    batch: Batch<'a>,
    /// Whether any has a place, if only after the copies that are under way.
    has_any: bool,
    /// The next step for a replica that fits on no single node.
    split: Option<(String, Action)>,
    /// Why some cannot be rebuilt, each cause with its groups.
    obstacles: BTreeMap<&'static str, BTreeSet<GroupId>>,
}

impl<'a> Rebuilding<'a> {
    fn of(situation: &'a Situation<'a>, gone: &[NodeId]) -> Self {
        let (takers, batch) = (situation.takers(), Batch::new(situation));
        let mut all = Self { batch, has_any: false, split: None, obstacles: BTreeMap::new() };
        let evacuation = LazyCell::new(|| evacuation_in(situation));
        let slots_rest = LazyCell::new(|| situation.slots_rest());
        for group in situation.groups() {
            let mut members = group.members.clone();
            for &from in gone.iter().filter(|node| group.members.contains(node)) {
                let cause = if situation.policy.pinned.contains(&group.id) {
                    "it is pinned"
                } else if situation.facts.stranded.contains(&group.id) {
                    STRANDED
                } else if !situation.has_majority(group) {
                    "it has no majority; start its members, or see `sunstar recover-quorum`"
                } else if let Some(to) = all.batch.taker(group.id, &members, from, &takers) {
                    all.has_any = true;
                    // Its leader's report says that it can change its members, and how large it is.
                    if situation.usage.contains_key(&group.id) {
                        all.batch.replace(group.id, &mut members, from, to);
                        continue;
                    }
                    LEADERLESS
                } else if let Some(step) = evacuation.step(group, from) {
                    all.has_any = true;
                    all.split = all.split.or(Some(step).filter(|_| *slots_rest));
                    continue;
                } else {
                    "no other node has room for a replica; let one join"
                };
                all.obstacles.entry(cause).or_default().insert(group.id);
            }
        }
        all
    }

    /// `when`, such as `is replaced in 3 min`, as far as it is true.
    fn promise(mut self, when: &str) -> String {
        self.obstacles.remove(LEADERLESS);
        let causes =
            self.obstacles.iter().map(|(cause, groups)| format!("{}: {cause}", named(groups)));
        match causes.collect::<Vec<_>>().join("; nor in ") {
            causes if causes.is_empty() => when.to_owned(),
            causes if self.has_any => format!("{when}, but not in {causes}"),
            causes => format!("cannot be replaced in {causes}"),
        }
    }
}

fn evacuation_in<'a>(situation: &Situation<'a>) -> Evacuation<'a> {
    Evacuation::new(situation.facts, situation.map, situation.policy)
}

/// Gives the replicas of nodes that have been down for too long to others.
pub(super) fn repair(situation: &Situation<'_>, waits: &mut Vec<String>) -> Option<Proposal> {
    let gone = overdue(situation, waits);
    let Rebuilding { batch, split, obstacles, .. } = Rebuilding::of(situation, &gone);
    waits.extend(
        obstacles.iter().map(|(cause, groups)| format!("no repair of {}: {cause}", named(groups))),
    );
    let is_all = obstacles.is_empty() && split.is_none();
    if let Some((what, action)) = split.filter(|_| batch.groups.is_empty()) {
        let why = format!("{} stayed down, and no node has room for all: {what}", named(&gone));
        return Some(Proposal { why, action, patience: Micros(0) });
    }
    let why = format!("{} stayed down: rebuild {}", named(&gone), batch.text());
    let suffice = others_suffice(situation, &gone);
    let lost = gone.into_iter().filter(|_| suffice && is_all).collect();
    let has_any = !batch.groups.is_empty();
    let action = Action::Place { groups: batch.groups, lost };
    has_any.then_some(Proposal { why, action, patience: Micros(0) })
}

/// Counts the nodes as replaced that stay down and hold nothing, as after their stranded groups were forgotten.
pub(super) fn write_off(situation: &Situation<'_>, _: &mut Vec<String>) -> Option<Proposal> {
    let (policy, after_s) = (situation.policy, u64::from(situation.policy.replace_after_s));
    let mut lost = policy.hosts(situation.map);
    lost.retain(|&node| {
        situation.down_s(node).is_some_and(|down_s| (1..=down_s).contains(&after_s))
            && !situation.holds_any(node)
            && !policy.away.contains(&node)
            && !situation.refused.contains(&node)
    });
    (!lost.is_empty() && others_suffice(situation, &lost)).then(|| Proposal {
        why: format!("{} stayed down, with no replica left to rebuild", named(&lost)),
        action: Action::Place { groups: Vec::new(), lost },
        patience: Micros(0),
    })
}

/// Whether there are enough other nodes for every group. Otherwise the next command would take members from one.
fn others_suffice(situation: &Situation<'_>, gone: &[NodeId]) -> bool {
    let others =
        situation.policy.hosts(situation.map).iter().filter(|it| !gone.contains(it)).count();
    situation.groups().all(|group| group.members.len() <= others)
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
            let when = format!("are replaced after {}", span(after_s * factor));
            let fate = Rebuilding::of(situation, &together).promise(&when);
            format!("{} were lost together, as by a partition, and {fate}", named(&together))
        } else {
            let when = format!("is replaced in {}", span(left_s));
            format!("{node} is down, and {}", Rebuilding::of(situation, &[node]).promise(&when))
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

/// Goes on with a drain that could not move all replicas at once.
pub(super) fn drain(situation: &Situation<'_>, waits: &mut Vec<String>) -> Option<Proposal> {
    let left = evacuation::left(situation.facts, situation.map);
    if !left.is_empty() && !situation.slots_rest() {
        waits.push(format!("the drain of {} waits for slots that move", left[0].1));
        return None;
    }
    let evacuation = LazyCell::new(|| evacuation_in(situation));
    left.into_iter().find_map(|(group, from)| {
        let step = evacuation.step(group, from);
        if step.is_none() {
            waits.push(format!(
                "{from} is drained, but no node can take {}: let one join, or undrain it",
                group.id
            ));
        }
        let (what, action) = step?;
        Some(Proposal { why: format!("{from} is drained: {what}"), action, patience: Micros(0) })
    })
}

/// Gives groups the replicas for which no node had room, or none but one that was away.
pub(super) fn complete(situation: &Situation<'_>, waits: &mut Vec<String>) -> Option<Proposal> {
    let (policy, takers) = (situation.policy, situation.takers());
    let (mut batch, mut homeless) = (Batch::new(situation), Vec::new());
    let is_short = |group: &&GroupInfo| {
        group.members.len() < policy.replicas.into()
            && takers.iter().any(|node| !group.members.contains(node))
            && (!policy.is_fixed(group.id) || is_left_by_recovery(situation, group.id))
            && situation.usage.contains_key(&group.id)
    };
    for group in situation.groups().filter(is_short) {
        let mut members = group.members.clone();
        match batch.taker(group.id, &members, NOBODY, &takers) {
            Some(to) => _ = batch.replace(group.id, &mut members, NOBODY, to),
            None => homeless.push(group.id),
        }
    }
    if !homeless.is_empty() {
        let (groups, wanted) = (named(homeless), policy.replicas);
        waits.push(format!(
            "{groups} cannot get {wanted} replicas: no other node has room; let one join"
        ));
    }
    // Without repair the cluster may not have noted which members an operator has removed.
    batch.groups.retain(|it| policy.replace_after_s > 0 || is_left_by_recovery(situation, it.0));
    let why = format!("replicas are missing: put {}", batch.text());
    let has_any = !batch.groups.is_empty();
    let is_free = batch.groups.iter().all(|it| is_left_by_recovery(situation, it.0));
    let patience = if is_free { Micros(0) } else { PATIENCE };
    let action = Action::Place { groups: batch.groups, lost: Vec::new() };
    has_any.then_some(Proposal { why, action, patience })
}

/// Whether an idle group got its members from `recover-quorum`. The map notes them like an operator's choice, but without
/// an author.
fn is_left_by_recovery(situation: &Situation<'_>, group: GroupId) -> bool {
    let history = || situation.seat.master.history();
    !situation.slots.contains_key(&group)
        && !situation.policy.pinned.contains(&group)
        && history().any(|it| matches!(it.reason, Reason::Recover(_)))
        && history()
            .rfind(|it| it.reason == Reason::SetMembers(group))
            .is_some_and(|it| it.author.is_none())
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

//! Which concern comes first, and when the cluster keeps still.

use std::collections::BTreeSet;

use sunstar_base::NodeId;

use super::situation::{Health, Proposal, Situation, named};
use super::{bytes, load, repair, zones};
use crate::{GroupInfo, META};

/// For so many seconds all nodes must have been up before anything is balanced.
const STEADY_S: u64 = 4;

/// What is to be done.
#[derive(Clone, Debug, Default)]
pub(super) struct Plan {
    pub(super) next: Option<Proposal>,
    /// See [`Chores::readmit`](super::Chores::readmit).
    pub(super) readmit: Vec<NodeId>,
    /// See [`Outlook::waits`](super::Outlook::waits).
    pub(super) waits: Vec<String>,
}

impl Plan {
    pub(super) fn of(situation: &Situation<'_>) -> Self {
        if let Some(doubt) = doubt(situation) {
            return Self {
                waits: vec![format!("no step is taken while {doubt}")],
                ..Self::default()
            };
        }
        let mut waits = Vec::new();
        let readmit = repair::readmissions(situation, &mut waits);
        let next = repair::repair(situation, &mut waits).or_else(|| improve(situation, &mut waits));
        waits.extend(super::members::differences(situation.map, &situation.health));
        Self { next, readmit, waits }
    }
}

/// Why what the shard master sees may be misleading.
fn doubt(situation: &Situation<'_>) -> Option<String> {
    let expected =
        situation.health.iter().filter(|(node, _)| !situation.policy.lost.contains(node));
    let down = expected.clone().filter(|(_, health)| matches!(health, Health::Down(_))).count();
    let programs: BTreeSet<_> = situation
        .health
        .values()
        .filter_map(
            |health| if let Health::Up(_, state) = health { Some(&state.program) } else { None },
        )
        .collect();
    if situation.master.recovered().is_some() {
        Some("the groups are being reconciled".to_owned())
    } else if 2 * down >= expected.count() {
        Some("half of the nodes are down".to_owned())
    } else {
        (programs.len() > 1)
            .then(|| format!("an upgrade is under way: nodes run {}", named(programs)))
    }
}

/// The steps that can wait until every replica is up.
fn improve(situation: &Situation<'_>, waits: &mut Vec<String>) -> Option<Proposal> {
    let is_down = |&node: &NodeId| situation.down_s(node).is_some();
    if situation.groups().flat_map(|group| &group.members).any(is_down) {
        return None;
    }
    let step = repair::welcome(situation, waits).or_else(|| zones::spread(situation, waits));
    if step.is_some() || !situation.policy.balances {
        return step;
    }
    let is_steady = |node: &NodeId| matches!(situation.health[node], Health::Up(STEADY_S.., _));
    let unsteady: Vec<_> = situation.takers().into_iter().filter(|node| !is_steady(node)).collect();
    let rests = |group: &&GroupInfo| {
        let is_current =
            situation.usage.get(&group.id).is_some_and(|it| it.epoch == situation.map.epoch);
        situation.settled.contains(&group.id) && (is_current || group.id == META)
    };
    let moving: Vec<_> = situation.groups().filter(|group| !rests(group)).map(|it| it.id).collect();
    if !unsteady.is_empty() {
        waits.push(format!("balancing waits for steady reports of {}", named(unsteady)));
    } else if !moving.is_empty() {
        waits.push(format!("balancing waits for the last change in {}", named(moving)));
    } else {
        return bytes::even_out(situation).or_else(|| load::even_out(situation));
    }
    None
}

//! Which concern comes first, and when the cluster keeps still.

use std::collections::BTreeSet;

use sunstar_base::{Micros, NodeId};

use super::admission::admit;
use super::room::Share;
use super::situation::{Health, Proposal, Situation};
use super::words::named;
use super::{bytes, group_size, load, members, repair, zones};
use crate::{Command, GroupInfo, META, Step};

/// For so many seconds all nodes must have been up before anything is balanced.
const STEADY_S: u64 = 4;

/// What is to be done.
#[derive(Clone, Debug, Default)]
pub(super) struct Plan {
    pub(super) next: Option<Next>,
    /// See [`Chores::readmit`](crate::Chores::readmit).
    pub(super) readmit: Vec<NodeId>,
    /// See [`Outlook::waits`](super::Outlook::waits).
    pub(super) waits: Vec<String>,
}

/// A step that has passed the check.
#[derive(Clone, Debug)]
pub(super) struct Next {
    pub(super) command: Command,
    /// See [`Proposal::patience`].
    pub(super) patience: Micros,
}

/// Looks for a step, and says what it waits for.
type Concern = fn(&Situation<'_>, &mut Vec<String>) -> Option<Proposal>;

impl Next {
    pub(super) fn why(&self) -> Option<String> {
        if let Command::Take(Step { why, .. }) = self.command.plain() {
            Some(why.clone())
        } else {
            None
        }
    }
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
        let is_down = |&node: &NodeId| situation.down_s(node).is_some();
        let is_whole = !situation.groups().flat_map(|group| &group.members).any(is_down);
        // The others can wait until every replica is up.
        let concerns: &[Concern] = if is_whole {
            &[
                repair::repair,
                repair::drain,
                repair::write_off,
                repair::welcome,
                repair::complete,
                zones::spread,
                zones::gather_leaders,
            ]
        } else {
            &[repair::repair, repair::drain, repair::write_off]
        };
        let next = concerns
            .iter()
            .find_map(|concern| admitted(situation, &concern(situation, &mut waits)?, &mut waits))
            .or_else(|| balance(situation, is_whole, &mut waits));
        waits.extend(members::differences(situation.map, &situation.health));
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
    if situation.seat.master.recovered().is_some() {
        Some("the groups are being reconciled".to_owned())
    } else if 2 * down >= expected.count() {
        Some("half of the nodes are down".to_owned())
    } else {
        (programs.len() > 1)
            .then(|| format!("an upgrade is under way: nodes run {}", named(programs)))
    }
}

fn admitted(situation: &Situation<'_>, step: &Proposal, waits: &mut Vec<String>) -> Option<Next> {
    match admit(situation.facts, situation.seat, step.command(situation.map)) {
        Ok(command) => Some(Next { command, patience: step.patience }),
        Err(objection) => {
            waits.push(format!("{}; but {objection}", step.why));
            None
        }
    }
}

/// Evens out bytes, splits large groups, and then evens out load.
/// Without `--balance`, gathered slots still spread when memory asks for it.
fn balance(situation: &Situation<'_>, is_whole: bool, waits: &mut Vec<String>) -> Option<Next> {
    let balances = situation.policy.balances;
    // A node that is about to refuse writes waits only for figures that are true.
    let is_pressing = situation.fullest()?.0 > Share::PRESSING;
    let is_idle = |group: &GroupInfo| group.id != META && !situation.slots.contains_key(&group.id);
    let is_hurt = |group: &GroupInfo| {
        situation.facts.stranded.contains(&group.id)
            || group.members.iter().any(|&node| situation.down_s(node).is_some())
    };
    let holders_are_up = situation.groups().all(|group| is_idle(group) || !is_hurt(group));
    if !(balances || situation.map.layout.is_automatic()) || !(holders_are_up || is_pressing) {
        return None;
    }
    let steady_s = if is_pressing { 0 } else { STEADY_S };
    let is_steady =
        |node: &NodeId| matches!(situation.health[node], Health::Up(up_s, _) if up_s >= steady_s);
    let unsteady: Vec<_> = situation.takers().into_iter().filter(|node| !is_steady(node)).collect();
    let rests = |group: &&GroupInfo| {
        let is_current =
            situation.usage.get(&group.id).is_some_and(|it| it.epoch == situation.map.epoch);
        situation.seat.settled.contains(&group.id) && (is_current || group.id == META)
            || is_idle(group) && is_hurt(group)
            || is_pressing && !situation.slots.contains_key(&group.id)
    };
    let moving: Vec<_> = situation.groups().filter(|group| !rests(group)).map(|it| it.id).collect();
    if !unsteady.is_empty() {
        waits.push(format!("balancing waits for steady reports of {}", named(unsteady)));
    } else if !moving.is_empty() {
        waits.push(format!("balancing waits for the last change in {}", named(moving)));
    } else if let Some(step) =
        bytes::even_out(situation).or_else(|| group_size::split_largest(situation))
    {
        let all = bytes::at_once(situation, &step);
        let all = all.map(|command| Next { command, patience: step.patience });
        return all.or_else(|| admitted(situation, &step, waits));
    } else if balances && is_whole {
        return admitted(situation, &load::even_out(situation)?, waits);
    }
    None
}

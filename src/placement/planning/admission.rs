//! What becomes of a command before it is logged: it is fitted to the facts, and then checked.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use sunstar_base::{ClusterVersion, GroupId, NodeId, SLOT_COUNT};

use super::check::{Author, Objection, check};
use super::evacuation;
use super::refit::{Freedom, refit};
use super::room::{Facts, Share};
use crate::balance::even_out;
use crate::draft::Draft;
use crate::{Action, Amendment, Command, GroupInfo, Layout, Master, Step};

/// The shard master as its leader has it, with all of its log applied.
#[derive(Clone, Copy, Debug)]
pub struct Seat<'a> {
    /// Its state.
    pub master: &'a Master,
    /// The rules by which its next entry is applied.
    pub version: ClusterVersion,
    /// The node that leads it.
    pub own: NodeId,
    /// The groups that have the members which the map names.
    pub settled: &'a BTreeSet<GroupId>,
}

/// A command as it is to be logged, the map that it leads to, and what the check says of that.
pub(super) struct Fitted {
    pub(super) command: Command,
    pub(super) after: Draft,
    pub(super) verdict: Result<(), Objection>,
}

/// The best that the cluster's version can make of a command. The command itself if the log is going to refuse it.
pub(super) fn fit(facts: &Facts, seat: Seat<'_>, command: Command, author: Author) -> Fitted {
    let (master, amends) = (seat.master, seat.version.rules().amends_placements());
    let fitted = |command: Command, after: Draft| {
        let verdict = check(facts, master, &after, author);
        Fitted { command, after, verdict }
    };
    if let Command::Arrange(layout) = command
        && amends
        && let Some(after) = gather(facts, master, layout)
    {
        return fitted(arrangement(master, command, &after), after);
    }
    let mut plain = master.draft();
    if plain.apply(&command).is_err() {
        return fitted(command, master.draft());
    }
    if !amends || !chooses_by_counts(&command) {
        return fitted(command, plain);
    }
    let moves_idle = !matches!(command, Command::Move { .. });
    let avoiding = without_stranded(facts, master, &plain).filter(|_| moves_idle);
    let refitted = |defers| {
        let chosen = avoiding.as_ref().unwrap_or(&plain);
        let after = refit(facts, master, chosen, Freedom { moves_idle, defers });
        let command = match Amendment::between(&plain.map, &after.map) {
            Some(_) if matches!(command, Command::Arrange(_)) => {
                arrangement(master, command.clone(), &after)
            }
            amendment => command.clone().amended(amendment),
        };
        fitted(command, after)
    };
    let at_once = refitted(false);
    if at_once.verdict.is_ok() || plain.map.draining.is_empty() {
        return at_once;
    }
    let deferred = refitted(true);
    let would_end =
        || !matches!(command, Command::Drain(_)) || evacuation::would_end(facts, &deferred.after);
    if deferred.verdict.is_ok() && would_end() { deferred } else { at_once }
}

/// An `Arrange` with the amendment that leads to `after`.
fn arrangement(master: &Master, command: Command, after: &Draft) -> Command {
    match Amendment::between(master.latest(), &after.map) {
        // If the slots are there already, the map alone might choose other owners. It refuses `Manual` as no change.
        None => Command::Arrange(Layout::Manual),
        amendment => command.amended(amendment),
    }
}

/// `plain` with its slots evened out over the other owners, if it gives some to stranded groups.
fn without_stranded(facts: &Facts, master: &Master, plain: &Draft) -> Option<Draft> {
    let (stranded, others): (Vec<_>, Vec<_>) =
        plain.map.owning_groups().into_iter().partition(|it| facts.stranded.contains(it));
    (!stranded.is_empty() && !others.is_empty()).then(|| {
        let mut draft = plain.clone();
        draft.map.owners_mut().copy_from_slice(master.latest().owners());
        even_out(draft.map.owners_mut(), &others);
        draft
    })
}

/// The command to log for the cluster's own step, unless it would make the cluster worse.
pub(super) fn admit(facts: &Facts, seat: Seat<'_>, command: Command) -> Result<Command, Objection> {
    let Fitted { command, verdict, .. } = fit(facts, seat, command, Author::Cluster);
    verdict.map(|()| command)
}

/// Whether the command leaves it to the map which nodes get replicas or slots.
fn chooses_by_counts(command: &Command) -> bool {
    match command {
        Command::Take(Step { action, .. }) => matches!(action, Action::Welcome(_)),
        Command::SetMembers { .. } | Command::SetLeader { .. } | Command::Amended(..) => false,
        _ => true,
    }
}

/// All slots in one group, if `layout` asks for that and a group has room. If the cluster may spread them again, they
/// must leave it no reason to.
fn gather(facts: &Facts, master: &Master, layout: Layout) -> Option<Draft> {
    let map = master.latest();
    let is_new = layout == Layout::New && map.is_untouched();
    if !is_new && !matches!(layout, Layout::Gathered | Layout::Pinned) {
        return None;
    }
    let (counts, mut groups): (_, Vec<&GroupInfo>) = (map.slot_counts(), map.staying().collect());
    let up = |group: &GroupInfo| group.members.iter().filter(|it| !facts.down.contains(it)).count();
    // Less has to move to a group that has most of the slots, or some.
    let halves = |group: &GroupInfo| counts.get(&group.id).map(|it| it.div_ceil(SLOT_COUNT / 2));
    groups.sort_by_key(|group| Reverse((up(group), halves(group))));
    groups.into_iter().find_map(|group| {
        let mut draft = master.draft();
        draft.map.owners_mut().fill(group.id);
        draft.map.layout = layout;
        let bytes = facts.weights.by_group(&draft.map)[&group.id];
        let would_stay = layout == Layout::Pinned
            || map.nodes.len() == group.members.len()
            || group.members.iter().all(|&node| facts.share(node, bytes) <= Share::HALF);
        // An unknown size does not show that the slots need several groups. It is the caller's objection.
        let verdict = check(facts, master, &draft, Author::Operator);
        (would_stay && matches!(verdict, Ok(()) | Err(Objection::UnknownSize(_)))).then_some(draft)
    })
}

//! `sunstar ctl join|leave|forget|move|gather|spread|drain|undrain|decommission`: changing who owns what.
//!
//! The shard master decides, and is done at once: a new epoch has begun. What that takes, the groups do by
//! themselves; whoever wants to see it done waits here, and loses nothing by going away.

use std::process::ExitCode;
use std::time::Duration;

use clap::ArgMatches;
use sunstar_admin::{GroupMembers, GroupReason, PlacementOperation, PlacementView};
use sunstar_base::{GroupId, NodeId, slot_runs};
use sunstar_cli::failure::Failure;
use sunstar_cli::is_json;
use sunstar_remote::asking::{Pauses, Unanswered};
use sunstar_remote::master::Master;

use super::force::is_forced;
use super::outcome::{Trouble, conclude};
use super::views::{Movement, all_groups, groups, lanes, named};

/// Pauses between two lines about how far it is.
const PAUSES_BETWEEN_LINES: u128 = 20;

/// What was typed.
#[derive(Debug)]
pub(crate) struct ChangeCommand {
    master: Master,
    wanted: Wanted,
    /// How long to wait until it is done; not at all if `None`.
    wait: Option<Duration>,
    is_forced: bool,
    as_json: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Wanted {
    /// One operation.
    Operation(PlacementOperation),
    /// Half of a group's slots for another.
    MoveHalf { of: GroupId, to: GroupId },
    /// Drain a node, and remove it when it holds nothing.
    Decommission(NodeId),
}

impl ChangeCommand {
    /// Reads what was typed after `ctl`, the first word being `name`.
    ///
    /// # Errors
    /// If a node, a group or a slot is none.
    pub(crate) fn read(name: &str, matches: &ArgMatches) -> Result<Self, Failure> {
        let text = |id: &str| matches.try_get_one::<String>(id).ok().flatten().cloned();
        let group = |id: &str| group_of(&text(id).unwrap_or_default());
        let node = || text("node").unwrap_or_default().parse::<NodeId>().map_err(Failure::usage);
        let number = |id: &str| matches.try_get_one::<u64>(id).ok().flatten().copied();
        let wanted = match name {
            "join" => {
                let count = |id| u16::try_from(number(id).unwrap_or(1)).map_err(Failure::usage);
                let (groups, lanes) = (count("groups")?.into(), count("lanes")?);
                Wanted::Operation(PlacementOperation::Join { groups, lanes })
            }
            "leave" => {
                let groups = text("groups").unwrap_or_default();
                let groups = groups.split(',').map(group_of).collect::<Result<_, _>>()?;
                Wanted::Operation(PlacementOperation::Leave { groups })
            }
            "forget" => Wanted::Operation(PlacementOperation::Forget { group: group("group")? }),
            "move" => {
                if let Some(of) = text("half-of") {
                    Wanted::MoveHalf { of: group_of(&of)?, to: group("to")? }
                } else {
                    let slots = slot_runs::parse(&text("slots").unwrap_or_default());
                    let (slots, to) = (slots.map_err(Failure::usage)?, group("to")?);
                    Wanted::Operation(PlacementOperation::Move { slots, to })
                }
            }
            "gather" => {
                Wanted::Operation(PlacementOperation::Gather { auto: matches.get_flag("auto") })
            }
            "spread" => Wanted::Operation(PlacementOperation::Spread {}),
            "drain" => Wanted::Operation(PlacementOperation::Drain { node: node()? }),
            "undrain" => Wanted::Operation(PlacementOperation::Undrain { node: node()? }),
            "decommission" => Wanted::Decommission(node()?),
            _ => unreachable!("every command is matched above"),
        };
        let waits = name == "decommission"
            || matches.try_get_one::<bool>("wait").ok().flatten() == Some(&true);
        let seconds = number("timeout").unwrap_or_default();
        Ok(Self {
            master: Master::read(matches),
            wanted,
            wait: waits.then(|| Duration::from_secs(seconds)),
            is_forced: is_forced(matches),
            as_json: is_json(matches),
        })
    }

    /// Has it begun, waits for it if that is wanted, and shows what is so then. Exit code 0: it has begun,
    /// or is done if that was waited for, or was so already; 1: it is refused; 3: nobody answers, or it is
    /// not done in time.
    pub(crate) fn run(&self) -> ExitCode {
        conclude(self.carry_out(), self.as_json, groups)
    }

    fn carry_out(&self) -> Result<PlacementView, Trouble> {
        match &self.wanted {
            Wanted::Operation(operation) => self.do_one(operation),
            Wanted::MoveHalf { of, to } => {
                let slots = half_of(&self.master.view()?, *of)?;
                self.do_one(&PlacementOperation::Move { slots, to: *to })
            }
            Wanted::Decommission(node) => self.decommission(*node),
        }
    }

    fn do_one(&self, operation: &PlacementOperation) -> Result<PlacementView, Trouble> {
        let view = self.begin(operation)?;
        let Some(time) = self.wait else { return Ok(view) };
        let mut pauses = Pauses::within(time);
        if let PlacementOperation::Drain { node } = operation {
            self.until_empty(*node, &mut pauses)
        } else {
            self.until_moved(view.epoch, &mut pauses)
        }
    }

    /// What is so already is well.
    fn begin(&self, operation: &PlacementOperation) -> Result<PlacementView, Unanswered> {
        match self.master.ask(&operation.clone().forced(self.is_forced)) {
            Err(why) if why.is(GroupReason::NoChange) => {
                if !self.as_json {
                    eprintln!("nothing to do: the cluster is already in that state");
                }
                self.master.view()
            }
            answer => answer,
        }
    }

    fn decommission(&self, node: NodeId) -> Result<PlacementView, Trouble> {
        match self.master.ask(&PlacementOperation::Drain { node }.forced(self.is_forced)) {
            // It is drained, or about to be: the rest is left to do.
            Err(why) if why.is(GroupReason::NoChange) => {}
            answer => drop(answer?),
        }
        let mut pauses = Pauses::within(self.wait.unwrap_or_default());
        self.until_empty(node, &mut pauses)?;
        loop {
            match self.begin(&PlacementOperation::RemoveNode { node }) {
                // The meta group's leader hears of it a moment later, or has a stranded group to replace.
                Err(why) if why.is(GroupReason::UnderWay) && pauses.take_one() => {}
                answer => return Ok(answer?),
            }
        }
    }

    /// Waits until every slot and every replica is where the map says.
    fn until_moved(&self, epoch: u64, pauses: &mut Pauses) -> Result<PlacementView, Trouble> {
        self.until(pauses, |view| {
            let movement = Movement::of(view);
            if view.epoch < epoch || !movement.is_done() {
                return Some(movement.text());
            }
            // The shard master's own group says nothing of itself to the shard master.
            let meta = &view.meta;
            let settled = self.master.members(meta.group).is_ok_and(|it| holds(&it, &meta.members));
            (!settled).then(|| format!("{} is moving to {}", meta.group, named(&meta.members)))
        })
    }

    /// Waits until a node holds no replica, except of stranded groups.
    fn until_empty(&self, node: NodeId, pauses: &mut Pauses) -> Result<PlacementView, Trouble> {
        self.until(pauses, |view| {
            let (mut held, mut led, mut unknown) = (Vec::new(), 0, 0);
            for group in all_groups(view).filter(|it| !it.stranded).flat_map(lanes) {
                match self.master.members(group) {
                    Ok(members) => {
                        led += usize::from(members.leader == node);
                        let lists = [&members.voters, &members.outgoing, &members.learners];
                        if lists.iter().any(|list| list.contains(&node)) {
                            held.push(group.to_string());
                        }
                    }
                    Err(_) => unknown += 1,
                }
            }
            if held.is_empty() && led == 0 && unknown == 0 {
                return None;
            }
            let of = all_groups(view).flat_map(lanes).count();
            let names = held.iter().take(8).map(String::as_str).collect::<Vec<_>>().join(",");
            let mut text =
                format!("{node} holds {} of {of} groups ({names}), leads {led}", held.len());
            if unknown > 0 {
                text = format!("{text}; no answer from {unknown}");
            }
            Some(text)
        })
    }

    /// Waits while `what_is_left` says that something is; nobody's answering may pass.
    fn until(
        &self,
        pauses: &mut Pauses,
        mut what_is_left: impl FnMut(&PlacementView) -> Option<String>,
    ) -> Result<PlacementView, Trouble> {
        let mut last = String::new();
        loop {
            match self.master.view() {
                Ok(view) => match what_is_left(&view) {
                    None => return Ok(view),
                    Some(left) => self.tell(&left, &mut last, pauses),
                },
                Err(why) if pauses.left() == 0 => return Err(why.into()),
                Err(why) => self.tell(&why.text(), &mut last, pauses),
            }
            if !pauses.take_one() {
                let message =
                    format!("the change is not finished and continues in the background: {last}");
                let remedy = if matches!(self.wanted, Wanted::Decommission(_)) {
                    "repeat the command, which removes the node once it is drained"
                } else {
                    "`sunstar ctl health` passes once it has finished"
                };
                return Err(Trouble::new(Failure::unreachable, "late", &message, remedy));
            }
        }
    }

    /// Says how far it is, now and then, if that is new.
    fn tell(&self, left: &str, last: &mut String, pauses: &Pauses) {
        if left != last && pauses.left().is_multiple_of(PAUSES_BETWEEN_LINES) && !self.as_json {
            eprintln!("{left}");
        }
        left.clone_into(last);
    }
}

fn impossible(message: &str, remedy: &str) -> Trouble {
    Trouble::new(Failure::failed, "invalid", message, remedy)
}

/// Whether these, and nobody else, are the members, for good.
fn holds(members: &GroupMembers, wanted: &[NodeId]) -> bool {
    let mut voters = members.voters.clone();
    voters.sort_unstable();
    voters == wanted && members.outgoing.is_empty() && members.voters_next.is_empty()
}

fn group_of(text: &str) -> Result<GroupId, Failure> {
    text.trim().parse::<GroupId>().map_err(Failure::usage)
}

/// Half of a group's slots.
fn half_of(view: &PlacementView, group: GroupId) -> Result<Vec<slot_runs::Run>, Trouble> {
    let known = view.groups.iter().find(|placed| placed.group == group);
    let placed = known.ok_or_else(|| {
        impossible(&format!("there is no {group}"), "`sunstar ctl groups` lists the groups")
    })?;
    let half = slot_runs::upper_half(&placed.slots);
    if half.is_empty() {
        let count = placed.slot_count;
        let message = format!("{group} has {count} slots, of which half is none");
        return Err(impossible(&message, "name slots, or another group"));
    }
    Ok(half)
}

#[cfg(test)]
mod tests {
    use super::super::views::tests::sample;
    use super::*;
    use crate::command;

    fn typed(words: &[&str]) -> Result<Wanted, String> {
        let line = [&["ctl"], words].concat();
        let matches = command().try_get_matches_from(line).map_err(|error| error.to_string())?;
        let (name, matches) = matches.subcommand().expect("a command");
        ChangeCommand::read(name, matches).map(|it| it.wanted).map_err(|failure| failure.text)
    }

    #[test]
    fn what_is_typed_is_what_is_asked() {
        use PlacementOperation as O;
        let (g1, g3, n1) = (GroupId(1), GroupId(3), NodeId(1));
        for (words, wanted) in [
            (&["join", "--groups", "2"][..], O::Join { groups: 2, lanes: 1 }),
            (&["join"], O::Join { groups: 1, lanes: 1 }),
            (&["join", "--lanes", "3"], O::Join { groups: 1, lanes: 3 }),
            (&["leave", "g1,3"], O::Leave { groups: vec![g1, g3] }),
            (&["forget", "g3"], O::Forget { group: g3 }),
            (&["move", "0-9,12", "--to", "g3"], O::Move { slots: vec![(0, 9), (12, 12)], to: g3 }),
            (&["drain", "n1", "--wait"], O::Drain { node: n1 }),
            (&["undrain", "n1"], O::Undrain { node: n1 }),
        ] {
            assert_eq!(typed(words), Ok(Wanted::Operation(wanted)));
        }
        let half = Wanted::MoveHalf { of: g1, to: g3 };
        assert_eq!(typed(&["move", "--half-of", "g1", "--to", "g3"]), Ok(half));
        assert_eq!(typed(&["decommission", "n1"]), Ok(Wanted::Decommission(n1)));
        for (words, cause) in [
            (&["move", "--to", "g3"][..], "required"),
            (&["move", "9-1", "--to", "g3"], "no run of slots"),
            (&["move", "1", "--half-of", "g1", "--to", "g3"], "cannot be used"),
            (&["move", "1"], "--to"),
            (&["join", "--groups", "0"], "not in 1.."),
            (&["drain", "x"], "node id"),
            (&["leave", "g1,x"], "group"),
        ] {
            let error = typed(words).expect_err(cause);
            assert!(error.contains(cause), "{words:?}: {error}");
        }
    }

    #[test]
    fn half_of_a_group_is_known_by_the_map() {
        let view = sample();
        assert_eq!(half_of(&view, GroupId(1)).expect("it has some"), [(4_096, 8_191)]);
        assert_eq!(half_of(&view, GroupId(3)).unwrap_err().json["reason"], "invalid");
        assert_eq!(half_of(&view, GroupId(9)).unwrap_err().json["reason"], "invalid");
    }
}

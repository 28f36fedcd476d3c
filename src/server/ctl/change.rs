//! `sunstar ctl join|leave|forget|move|gather|spread|drain|undrain|decommission`: changes the shard map.
//!
//! The shard master starts a new epoch immediately, and the groups then migrate slots and replicas on their own. The
//! command only polls for completion, so interrupting the wait does no harm.

use std::process::ExitCode;
use std::time::Duration;

use clap::ArgMatches;
use clap::parser::ValueSource;
use sunstar_admin::{ChangePreview, GroupError, GroupMembers, PlacementOperation, PlacementView};
use sunstar_base::{GroupId, NodeId, SLOT_COUNT, slot_runs};
use sunstar_cli::failure::Failure;
use sunstar_cli::{errln, wants_json};
use sunstar_placement::format_mebibytes;
use sunstar_remote::admin_request::{AdminError, PollTimer};
use sunstar_remote::master::MasterClient;

use super::force::is_forced;
use super::outcome::{ChangeError, print_outcome};
use super::views::{PendingMoves, all_groups, format_nodes, groups_table, lane_ids, map_table};

const POLLS_PER_PROGRESS_LINE: u128 = 20;
const GROUPS_NAMED_MAX: usize = 8;

type ChangeResult<T = PlacementView> = Result<T, ChangeError>;

/// A parsed command that changes the shard map.
#[derive(Debug)]
pub(crate) struct ChangeCommand {
    master: MasterClient,
    change: MapChange,
    /// How long to wait for the change to finish. `None` means not to wait.
    wait_timeout: Option<Duration>,
    is_forced: bool,
    is_dry_run: bool,
    as_json: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum MapChange {
    SingleOperation(PlacementOperation),
    MoveHalfOfSlots {
        from: GroupId,
        to: GroupId,
    },
    /// Drain a node, and remove it when it holds nothing.
    Decommission(NodeId),
}

impl ChangeCommand {
    /// Parses the `ctl` subcommand `name`.
    ///
    /// # Errors
    /// If a node, group or slot argument is malformed.
    pub(crate) fn from_args(name: &str, matches: &ArgMatches) -> Result<Self, Failure> {
        let text = |id: &str| matches.try_get_one::<String>(id).ok().flatten().cloned();
        let group = |id: &str| parse_group(&text(id).unwrap_or_default());
        let node = || text("node").unwrap_or_default().parse::<NodeId>().map_err(Failure::usage);
        let number = |id: &str| matches.try_get_one::<u64>(id).ok().flatten().copied();
        let single = MapChange::SingleOperation;
        let change = match name {
            "join" => {
                let count = |id| u16::try_from(number(id).unwrap_or(1)).map_err(Failure::usage);
                let (groups, lanes) = (count("groups")?.into(), count("lanes")?);
                let group = text("group").as_deref().map(parse_group).transpose()?;
                let members = text("members").as_deref().map(parse_nodes).transpose()?;
                if group.is_none() && members.is_none() {
                    single(PlacementOperation::Join { groups, lanes })
                } else {
                    // A group that returns keeps its lanes, whatever the flag's default.
                    let is_given = matches.value_source("lanes") != Some(ValueSource::DefaultValue);
                    let lanes = is_given.then_some(lanes);
                    single(PlacementOperation::JoinGroup { group, members, lanes })
                }
            }
            "leave" => {
                let groups = text("groups").unwrap_or_default();
                let groups = groups.split(',').map(parse_group).collect::<Result<_, _>>()?;
                single(PlacementOperation::Leave { groups })
            }
            "forget" => single(PlacementOperation::Forget { group: group("group")? }),
            "move" if let Some(source) = text("half-of") => {
                MapChange::MoveHalfOfSlots { from: parse_group(&source)?, to: group("to")? }
            }
            "move" => {
                let slots = slot_runs::parse(&text("slots").unwrap_or_default());
                let (slots, to) = (slots.map_err(Failure::usage)?, group("to")?);
                single(PlacementOperation::Move { slots, to })
            }
            "gather" => single(PlacementOperation::Gather { auto: matches.get_flag("auto") }),
            "spread" => single(PlacementOperation::Spread {}),
            "drain" => single(PlacementOperation::Drain { node: node()? }),
            "undrain" => single(PlacementOperation::Undrain { node: node()? }),
            "decommission" => MapChange::Decommission(node()?),
            _ => unreachable!("every command is matched above"),
        };
        let flag = |id: &str| matches.try_get_one::<bool>(id).ok().flatten() == Some(&true);
        let waits = name == "decommission" || flag("wait");
        let seconds = number("timeout").unwrap_or_default();
        Ok(Self {
            master: MasterClient::from_args(matches),
            change,
            wait_timeout: waits.then(|| Duration::from_secs(seconds)),
            is_forced: is_forced(matches),
            is_dry_run: flag("dry-run"),
            as_json: wants_json(matches),
        })
    }

    /// Starts the change, optionally waits for it, and prints the groups. Exit code 0: the change has started (or
    /// finished, if waiting), or there was nothing to do; 1: rejected; 3: no node responded, or the wait timed out.
    pub(crate) fn run(&self) -> ExitCode {
        print_outcome(
            self.execute(),
            self.as_json,
            if self.is_dry_run { dry_run_text } else { groups_table },
        )
    }

    fn execute(&self) -> ChangeResult {
        match &self.change {
            MapChange::SingleOperation(operation) => self.submit_and_wait(operation),
            MapChange::MoveHalfOfSlots { from, to } => {
                let slots = upper_half_of_slots(&self.master.placement()?, *from)?;
                self.submit_and_wait(&PlacementOperation::Move { slots, to: *to })
            }
            MapChange::Decommission(node) => self.decommission(*node),
        }
    }

    fn submit_and_wait(&self, operation: &PlacementOperation) -> ChangeResult {
        use PlacementOperation::{Join, JoinGroup};
        if self.is_dry_run {
            return Ok(self.submit(&self.preview_of(operation))?);
        }
        if matches!(operation, Join { .. } | JoinGroup { .. }) && !self.as_json {
            self.announce_join(operation)?;
        }
        let view = self.submit(operation).map_err(|error| match operation {
            Join { .. } | JoinGroup { group: None, .. } if error.is_no_response() => {
                let remedy = "see whether the node runs, and in `sunstar ctl epochs` whether the join \
                    happened: a second one would add groups again";
                ChangeError::new(Failure::no_response, "silent", error.cause(), remedy)
            }
            _ => error.into(),
        })?;
        let Some(time) = self.wait_timeout else { return Ok(view) };
        let mut timer = PollTimer::with_timeout(time);
        if let PlacementOperation::Drain { node } = operation {
            self.await_drain(*node, &mut timer)
        } else {
            self.await_moves(view.epoch, &mut timer)
        }
    }

    fn preview_of(&self, operation: &PlacementOperation) -> PlacementOperation {
        let change = Box::new(operation.clone().override_safety_check_if(self.is_forced));
        PlacementOperation::Preview { change }
    }

    /// Says how much a join is about to move. Fails only if the shard master stays unavailable: a cluster without
    /// previews still takes the join, and the join itself reports any other refusal.
    fn announce_join(&self, join: &PlacementOperation) -> Result<(), AdminError> {
        match self.master.request(&self.preview_of(join)) {
            Ok(PlacementView { preview: Some(preview), .. }) => {
                errln!("the join moves {}", describe_preview(&preview));
            }
            Err(error) if error.has_reason(GroupError::NoLeader) => return Err(error),
            _ => {}
        }
        Ok(())
    }

    /// Submits `operation` to the shard master. Succeeds if the cluster is already in the requested state.
    fn submit(&self, operation: &PlacementOperation) -> Result<PlacementView, AdminError> {
        let operation = operation.clone().override_safety_check_if(self.is_forced);
        match self.master.request(&operation) {
            Err(error) if error.has_reason(GroupError::NoChange) => {
                if !self.as_json {
                    errln!("nothing to do: the cluster is already in that state");
                    if matches!(operation, PlacementOperation::JoinGroup { .. }) {
                        errln!(
                            "if the group is idle, `sunstar ctl spread` or `sunstar ctl move` gives it slots"
                        );
                    }
                }
                self.master.placement()
            }
            answer => answer,
        }
    }

    fn decommission(&self, node: NodeId) -> ChangeResult {
        let drain = PlacementOperation::Drain { node }.override_safety_check_if(self.is_forced);
        match self.master.request(&drain) {
            // The node is already drained or draining, so continue with the remaining steps.
            Err(error) if error.has_reason(GroupError::NoChange) => {}
            answer => drop(answer?),
        }
        let mut timer = PollTimer::with_timeout(self.wait_timeout.unwrap_or_default());
        self.await_drain(node, &mut timer)?;
        loop {
            match self.submit(&PlacementOperation::RemoveNode { node }) {
                // Retry the removal: the shard master may not yet see the node as drained, or may first have to replace
                // an empty group that has no quorum.
                Err(error) if error.has_reason(GroupError::UnderWay) && timer.wait() => {}
                answer => return Ok(answer?),
            }
        }
    }

    /// Waits until all slots and replicas have migrated to the places that the shard map assigns them.
    fn await_moves(&self, epoch: u64, timer: &mut PollTimer) -> ChangeResult {
        self.poll_until_done(timer, |view| {
            let moves = PendingMoves::from_view(view);
            if view.epoch < epoch || !moves.is_done() {
                return Some(moves.describe());
            }
            // The shard master's own group sends no progress reports, so query its members directly.
            let meta = &view.meta;
            let members = self.master.group_members(meta.group);
            let settled = members.is_ok_and(|it| has_exact_voters(&it, &meta.members));
            (!settled)
                .then(|| format!("{} is moving to {}", meta.group, format_nodes(&meta.members)))
        })
    }

    /// Waits until `node` holds no replicas, ignoring groups that have neither slots nor a quorum.
    fn await_drain(&self, node: NodeId, timer: &mut PollTimer) -> ChangeResult {
        self.poll_until_done(timer, |view| {
            let (mut hosted, mut leader_count, mut unknown) = (Vec::new(), 0, 0);
            for group in all_groups(view).filter(|it| !it.stranded).flat_map(lane_ids) {
                match self.master.group_members(group) {
                    Ok(members) => {
                        leader_count += usize::from(members.leader == node);
                        let lists = [&members.voters, &members.outgoing, &members.learners];
                        if lists.iter().any(|list| list.contains(&node)) {
                            hosted.push(group.to_string());
                        }
                    }
                    Err(_) => unknown += 1,
                }
            }
            if hosted.is_empty() && leader_count == 0 && unknown == 0 {
                return None;
            }
            let total = all_groups(view).flat_map(lane_ids).count();
            let names = hosted
                .iter()
                .take(GROUPS_NAMED_MAX)
                .map(String::as_str)
                .collect::<Vec<_>>()
                .join(",");
            let count = hosted.len();
            let text =
                format!("{node} holds {count} of {total} groups ({names}), leads {leader_count}");
            Some(if unknown > 0 { format!("{text}; no answer from {unknown}") } else { text })
        })
    }

    /// Polls until `what_is_left` returns `None`. Failed requests are retried until the timeout.
    fn poll_until_done(
        &self,
        timer: &mut PollTimer,
        mut what_is_left: impl FnMut(&PlacementView) -> Option<String>,
    ) -> ChangeResult {
        let mut last = String::new();
        loop {
            match self.master.placement() {
                Ok(view) => match what_is_left(&view) {
                    None => return Ok(view),
                    Some(left) => self.print_progress(&left, &mut last, timer),
                },
                Err(error) if timer.polls_left() == 0 => return Err(error.into()),
                Err(error) => self.print_progress(&error.text(), &mut last, timer),
            }
            if !timer.wait() {
                let message =
                    format!("the change is not finished and continues in the background: {last}");
                let remedy = if matches!(self.change, MapChange::Decommission(_)) {
                    "repeat the command, which removes the node once it is drained"
                } else {
                    "`sunstar ctl health` passes once it has finished"
                };
                return Err(ChangeError::new(Failure::no_response, "late", &message, remedy));
            }
        }
    }

    /// Prints a progress line at a limited rate, if it has changed.
    fn print_progress(&self, left: &str, last: &mut String, timer: &PollTimer) {
        let is_due = timer.polls_left().is_multiple_of(POLLS_PER_PROGRESS_LINE);
        if left != last && is_due && !self.as_json {
            errln!("{left}");
        }
        left.clone_into(last);
    }
}

fn dry_run_text(view: &PlacementView) -> String {
    let amount = view.preview.as_deref().map_or("nothing".to_owned(), describe_preview);
    format!("this would move {amount}\n\n{}", map_table(view))
}

fn describe_preview(
    ChangePreview { slots, bytes, to, replicas, ends_gathering }: &ChangePreview,
) -> String {
    let percent = (100 * slots + u32::from(SLOT_COUNT) / 2) / u32::from(SLOT_COUNT);
    let size =
        bytes.map_or("of unknown size".to_owned(), |it| format!("about {}", format_mebibytes(it)));
    let names: Vec<_> = to.iter().map(GroupId::to_string).collect();
    let to = if names.len() > GROUPS_NAMED_MAX {
        format!("{} groups", names.len())
    } else {
        names.join(",")
    };
    let mut parts = vec![match slots {
        0 => "no slots".to_owned(),
        _ => format!("{slots} of {SLOT_COUNT} slots ({percent}%), {size}, to {to}"),
    }];
    parts.extend(
        (*replicas > 0).then(|| format!(", and {replicas} of the replicas to other nodes")),
    );
    let note =
        "\nthe keys are then no longer gathered; `sunstar ctl gather --auto` gathers them again";
    parts.extend(ends_gathering.then(|| note.to_owned()));
    parts.concat()
}

fn invalid_request_error(message: &str, remedy: &str) -> ChangeError {
    ChangeError::new(Failure::general, "invalid", message, remedy)
}

/// Returns whether the voters are exactly `wanted` and no membership change is pending.
fn has_exact_voters(members: &GroupMembers, wanted: &[NodeId]) -> bool {
    let mut voters = members.voters.clone();
    voters.sort_unstable();
    voters == wanted && members.outgoing.is_empty() && members.voters_next.is_empty()
}

fn parse_group(text: &str) -> Result<GroupId, Failure> {
    text.parse::<GroupId>().map_err(Failure::usage)
}

fn parse_nodes(text: &str) -> Result<Vec<NodeId>, Failure> {
    text.split(',').map(|node| node.parse().map_err(Failure::usage)).collect()
}

fn upper_half_of_slots(view: &PlacementView, group: GroupId) -> ChangeResult<Vec<slot_runs::Run>> {
    let known = view.groups.iter().find(|placed| placed.group == group);
    let placed = known.ok_or_else(|| {
        let remedy = "`sunstar ctl groups` lists the groups";
        invalid_request_error(&format!("there is no {group}"), remedy)
    })?;
    let half = slot_runs::upper_half(&placed.slots);
    if half.is_empty() {
        let count = placed.slot_count;
        let message = format!("{group} has {count} slots, of which half is none");
        return Err(invalid_request_error(&message, "name slots, or another group"));
    }
    Ok(half)
}

#[cfg(test)]
mod tests {
    use super::super::views::tests::sample_placement_view;
    use super::*;
    use crate::command;

    fn parse_words(words: &[&str]) -> Result<MapChange, String> {
        let line = [&["ctl"], words].concat();
        let matches = command().try_get_matches_from(line).map_err(|error| error.to_string())?;
        let (name, matches) = matches.subcommand().expect("a command");
        ChangeCommand::from_args(name, matches).map(|it| it.change).map_err(|failure| failure.text)
    }

    #[test]
    fn arguments_parse_to_the_requested_change() {
        use PlacementOperation as O;
        let (g1, g3, n1) = (GroupId(1), GroupId(3), NodeId(1));
        for (words, wanted) in [
            (&["join", "--groups", "2"][..], O::Join { groups: 2, lanes: 1 }),
            (&["join"], O::Join { groups: 1, lanes: 1 }),
            (&["join", "--lanes", "3"], O::Join { groups: 1, lanes: 3 }),
            (&["join", "g3"], O::JoinGroup { group: Some(g3), members: None, lanes: None }),
            (
                &["join", "--members=n1", "--lanes=1"],
                O::JoinGroup { group: None, members: Some(vec![n1]), lanes: Some(1) },
            ),
            (&["leave", "g1,3"], O::Leave { groups: vec![g1, g3] }),
            (&["forget", "g3"], O::Forget { group: g3 }),
            (&["move", "0-9,12", "--to", "g3"], O::Move { slots: vec![(0, 9), (12, 12)], to: g3 }),
            (&["drain", "n1", "--wait"], O::Drain { node: n1 }),
            (&["undrain", "n1"], O::Undrain { node: n1 }),
        ] {
            assert_eq!(parse_words(words), Ok(MapChange::SingleOperation(wanted)));
        }
        let half = MapChange::MoveHalfOfSlots { from: g1, to: g3 };
        assert_eq!(parse_words(&["move", "--half-of", "g1", "--to", "g3"]), Ok(half));
        assert_eq!(parse_words(&["decommission", "n1"]), Ok(MapChange::Decommission(n1)));
        for (words, cause) in [
            (&["move", "--to", "g3"][..], "required"),
            (&["move", "9-1", "--to", "g3"], "no run of slots"),
            (&["move", "1", "--half-of", "g1", "--to", "g3"], "cannot be used"),
            (&["move", "1"], "--to"),
            (&["join", "--groups", "0"], "not in 1.."),
            (&["join", "g3", "--groups", "2"], "cannot be used"),
            (&["join", "--members="], "node id"),
            (&["drain", "x"], "node id"),
            (&["leave", "g1,x"], "group"),
        ] {
            let error = parse_words(words).expect_err(cause);
            assert!(error.contains(cause), "{words:?}: {error}");
        }
    }

    #[test]
    fn half_of_a_group_is_computed_from_the_shard_map() {
        let view = sample_placement_view();
        assert_eq!(upper_half_of_slots(&view, GroupId(1)).expect("it has some"), [(4_096, 8_191)]);
        assert_eq!(upper_half_of_slots(&view, GroupId(3)).unwrap_err().json["reason"], "invalid");
        assert_eq!(upper_half_of_slots(&view, GroupId(9)).unwrap_err().json["reason"], "invalid");
    }
}

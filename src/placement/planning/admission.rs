//! Vets a shard map change before it is proposed: adapts it to data sizes and node health, and checks its safety.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use sunstar_base::collections::ColdSort;
use sunstar_base::{GroupId, NodeId, SLOT_COUNT};

use super::capacity::{CapacityStats, MemoryUtilization};
use super::evacuation;
use super::replica_placer::{PlacementOptions, improve_placement};
use super::safety_check::{Initiator, SafetyViolation, check_safety, quorumless_recipient};
use crate::balance::assign_evenly;
use crate::draft::MapDraft;
use crate::{Action, Command, GroupInfo, Layout, MapAmendment, Master, PlacementStep};

/// The shard master's state as its leader sees it, with the whole log applied.
#[derive(Clone, Copy, Debug)]
pub struct MasterView<'a> {
    /// The shard master's state machine.
    pub master: &'a Master,
    /// The node that leads the shard master.
    pub leader: NodeId,
    /// The groups whose actual members match the map.
    pub groups_matching_map: &'a BTreeSet<GroupId>,
}

/// A shard master command ready to be proposed, with the map that it produces and the result of its safety check.
pub(super) struct SafetyCheckedCommand {
    pub(super) command: Command,
    pub(super) resulting_map: MapDraft,
    pub(super) safety_check_result: Result<(), SafetyViolation>,
}

/// Adjusts a valid shard map change to the actual data sizes and node health, if the cluster version supports that.
pub(super) fn adjust_command(
    stats: &CapacityStats,
    view: MasterView<'_>,
    command: Command,
    initiator: Initiator,
) -> SafetyCheckedCommand {
    let master = view.master;
    let fitted = |command: Command, after: MapDraft| {
        let safety_check_result = check_safety(stats, master, &after, initiator);
        SafetyCheckedCommand { command, resulting_map: after, safety_check_result }
    };
    if let Command::Arrange(layout) = command
        && let Some(after) = gather_in_one_group(stats, master, layout)
    {
        return fitted(amend_to_match_map(master, command, &after), after);
    }
    let mut plain = master.working_copy();
    if plain.apply(&command).is_err() {
        return fitted(command, master.working_copy());
    }
    if !evens_out_placement_counts(&command) {
        return fitted(command, plain);
    }
    let moves_empty_groups = !matches!(command, Command::Move { .. });
    let avoiding = avoid_quorumless_groups(stats, master, &plain).filter(|_| moves_empty_groups);
    let refitted = |may_stay_on_draining_node| {
        let chosen = avoiding.as_ref().unwrap_or(&plain);
        let fixed_group = command.group_with_named_members();
        let options =
            PlacementOptions { moves_empty_groups, may_stay_on_draining_node, fixed_group };
        let after = improve_placement(stats, master, chosen, options);
        let command = match MapAmendment::from_diff(&plain.map, &after.map) {
            Some(_) if matches!(command, Command::Arrange(_)) => {
                amend_to_match_map(master, command.clone(), &after)
            }
            amendment => command.clone().with_amendment(amendment),
        };
        fitted(command, after)
    };
    let at_once = refitted(false);
    if at_once.safety_check_result.is_ok() || plain.map.draining.is_empty() {
        return at_once;
    }
    let deferred = refitted(true);
    let would_end = || {
        !matches!(command, Command::Drain(_))
            || evacuation::would_finish_drain(stats, &deferred.resulting_map)
    };
    if deferred.safety_check_result.is_ok() && would_end() { deferred } else { at_once }
}

/// Extends `command`, which redistributes slots over groups, so that applying it yields the shard map `after`.
fn amend_to_match_map(master: &Master, command: Command, after: &MapDraft) -> Command {
    match MapAmendment::from_diff(master.map(), &after.map) {
        // The wanted map equals the current one, but the unamended `command` might still move slots. Substitute a
        // no-op, which is rejected as `NoChange`.
        None => Command::Arrange(Layout::Manual),
        amendment => command.with_amendment(amendment),
    }
}

/// If the proposed shard map `plain` gives slots to a group without a majority, returns a copy in which its owners
/// without a majority keep the slots that they have, and its other owners share the rest evenly.
fn avoid_quorumless_groups(
    stats: &CapacityStats,
    master: &Master,
    plain: &MapDraft,
) -> Option<MapDraft> {
    quorumless_recipient(stats, master.map(), &plain.map)?;
    let (quorumless, others): (Vec<_>, Vec<_>) =
        plain.map.owning_groups().into_iter().partition(|it| stats.quorumless_groups.contains(it));
    if others.is_empty() {
        return None;
    }
    let is_shared = |owner: &GroupId| quorumless.binary_search(owner).is_err();
    let mut shared: Vec<_> = master.map().owners().iter().copied().filter(is_shared).collect();
    assign_evenly(&mut shared, &others);
    let mut draft = plain.clone();
    let owners = draft.map.slot_owners_mut();
    owners.copy_from_slice(master.map().owners());
    for (owner, new) in owners.iter_mut().filter(|it| is_shared(it)).zip(shared) {
        *owner = new;
    }
    Some(draft)
}

/// Returns the command to log for an automatic step, unless the step fails the safety check.
pub(super) fn safety_checked_command(
    stats: &CapacityStats,
    view: MasterView<'_>,
    command: Command,
) -> Result<Command, SafetyViolation> {
    let checked = adjust_command(stats, view, command, Initiator::Automatic);
    checked.safety_check_result.map(|()| checked.command)
}

/// Whether the command places replicas or slots by evening out their counts, rather than naming destinations.
fn evens_out_placement_counts(command: &Command) -> bool {
    match command {
        Command::Take(PlacementStep { action, .. }) => matches!(action, Action::ReinstateNode(_)),
        Command::SetMembers { .. } | Command::SetLeader { .. } | Command::Amended(..) => false,
        _ => true,
    }
}

/// Puts all slots in one group, if `layout` asks for that and they fit. Unless the layout is pinned, the result must
/// not be so full that the balancer would spread the slots again.
fn gather_in_one_group(stats: &CapacityStats, master: &Master, layout: Layout) -> Option<MapDraft> {
    let map = master.map();
    let is_new = layout == Layout::New && map.slots_have_initial_owners();
    if !is_new && !matches!(layout, Layout::Gathered | Layout::Pinned) {
        return None;
    }
    let (counts, mut groups): (_, Vec<&GroupInfo>) =
        (map.slot_counts(), map.active_groups().collect());
    let is_up = |node: &&NodeId| !stats.down_nodes.contains(node);
    let up = |group: &GroupInfo| group.members.iter().filter(is_up).count();
    // Prefer a group that already owns many slots, because fewer slots then have to move.
    let halves = |group: &GroupInfo| counts.get(&group.id).map(|it| it.div_ceil(SLOT_COUNT / 2));
    groups.cold_sort_by_key(|group| Reverse((up(group), halves(group))));
    groups.into_iter().find_map(|group| {
        let mut draft = master.working_copy();
        draft.map.slot_owners_mut().fill(group.id);
        draft.map.layout = layout;
        let bytes = stats.sizes.by_group(&draft.map)[&group.id];
        let is_half_free = |node| stats.utilization(node, bytes) <= MemoryUtilization::HALF_FULL;
        let would_stay = layout == Layout::Pinned
            || map.nodes.len() == group.members.len()
            || group.members.iter().copied().all(is_half_free);
        // Accept a single group even if the data's size is unknown. The caller reports the unknown size.
        let verdict = check_safety(stats, master, &draft, Initiator::Operator);
        (would_stay && matches!(verdict, Ok(()) | Err(SafetyViolation::UnknownSize(_))))
            .then_some(draft)
    })
}

//! Spreads a cluster's slots over more nodes before a restore that needs their memory.
//!
//! A new cluster keeps all slots in one group. It would spread them as it fills, but then the restore could not check
//! in advance whether the backup fits. The keys would also be copied twice.
//!
//! Slots are spread if the backup would fill their nodes to over three quarters, and other nodes have room. If that is
//! not enough, groups are added for nodes that have joined, or the slots are placed by their sizes. No replica is
//! moved.

use std::time::Duration;

use sunstar_admin::{GroupError, GroupPlacement, PlacementOperation, PlacementView};
use sunstar_cli::failure::Failure;
use sunstar_placement::Layout;
use sunstar_remote::admin_request::PollTimer;
use sunstar_remote::master::MasterClient;

use super::capacity::CapacityCheck;
use super::progress::log;
use super::slot_assignment::{
    FULL_UTILIZATION, SlotOwner, balance_slots, current_slot_owners, peak_node_utilization,
};

/// The node memory utilization above which slots are spread up front, so that none migrates mid-restore.
const SPREAD_SLOTS_THRESHOLD: u64 = FULL_UTILIZATION / 4 * 3;

/// The node memory utilization above which a restore assigns slots to groups by their size. It is high, because doing
/// so ends automatic balancing.
const ASSIGN_BY_SIZE_UTILIZATION: u64 = FULL_UTILIZATION / 100 * 97;

/// The minimum drop in the fullest node's memory utilization that justifies moving slots if the backup already fits.
const UTILIZATION_DROP_MIN: u64 = FULL_UTILIZATION / 20;

/// Migrates slots, without changing keys, if that makes the backup fit. `timeout` limits the time without progress.
pub(super) fn spread_slots_to_fit(
    master: &MasterClient,
    capacity: &CapacityCheck<'_>,
    timeout: Duration,
) -> Result<(), Failure> {
    let mut view = master.placement()?;
    let automatic = [Layout::New, Layout::Gathered, Layout::Widened, Layout::Balanced];
    let is_automatic = automatic.iter().any(|it| it.name() == capacity.initial_layout);
    // Move slots only if the placement policy would let the cluster move them automatically.
    let may_move = view.outlook.as_ref().map(|it| &it.policy).is_some_and(|policy| {
        let balances = policy.balances && capacity.initial_layout != Layout::Pinned.name();
        (is_automatic || balances) && !policy.is_paused && policy.pinned.is_empty()
    });
    if !may_move {
        return Ok(());
    }
    if is_automatic && better_assignment(&view, capacity, SPREAD_SLOTS_THRESHOLD).is_some() {
        log("spreading the slots over all groups, to make room for the backup");
        view = change_map_and_wait(master, [PlacementOperation::Spread {}], timeout)?;
    } else if let Some(groups) = extra_group_count(&view, capacity) {
        log(&format!("adding {groups} groups, to use the memory of all nodes"));
        view =
            change_map_and_wait(master, [PlacementOperation::Join { groups, lanes: 1 }], timeout)?;
    }
    if let Some(owners) = better_assignment(&view, capacity, ASSIGN_BY_SIZE_UTILIZATION) {
        log("placing the slots by their sizes in the backup");
        let owners = owners.into_iter().filter(|it| !it.ranges.is_empty());
        let moves = owners.map(|it| PlacementOperation::Move { slots: it.ranges, to: it.group });
        change_map_and_wait(master, moves, timeout)?;
    }
    Ok(())
}

/// Returns a better slot assignment that fits the backup, if the current one fills a node beyond `share_max`.
fn better_assignment(
    view: &PlacementView,
    capacity: &CapacityCheck<'_>,
    share_max: u64,
) -> Option<Vec<SlotOwner>> {
    let (present, capacities) = (current_slot_owners(view), capacity.node_capacities());
    let peak =
        |owners: &[SlotOwner]| peak_node_utilization(owners, capacity.slot_bytes, &capacities);
    let before = Some(peak(&present)).filter(|&it| it > share_max)?;
    let balanced = balance_slots(&present, capacity.slot_bytes, &capacities)?;
    let improves =
        peak(&balanced).saturating_add(UTILIZATION_DROP_MIN) <= before || !capacity.fits(&present);
    (improves && capacity.fits(&balanced)).then_some(balanced)
}

/// Returns how many groups to add to give all nodes equally many replicas, if the backup does not fit otherwise. This
/// puts to use nodes that have no replica, because they joined while a few groups held all slots.
fn extra_group_count(view: &PlacementView, capacity: &CapacityCheck<'_>) -> Option<u32> {
    let (present, capacities) = (current_slot_owners(view), capacity.node_capacities());
    if capacity.fits(&present) || better_assignment(view, capacity, FULL_UTILIZATION).is_some() {
        return None;
    }
    let replicas = present.iter().map(|it| it.members.len()).max()?;
    let (total, largest) =
        (capacity.slot_bytes.iter().sum::<u64>(), capacity.slot_bytes.iter().max()?);
    // Cap each node's capacity at the backup's size, because no node holds a slot twice.
    let total_capacity: u64 = capacities.values().map(|&it| it.min(total)).sum();
    let could_fit = total * replicas as u64 <= total_capacity
        && capacities.values().filter(|&it| it >= largest).count() >= replicas;
    let missing = present.len().checked_next_multiple_of(capacities.len())? - present.len();
    u32::try_from(missing).ok().filter(|&it| it > 0 && could_fit)
}

/// Applies shard map changes and waits for the migrations to finish. A rejected change skips the rest but is not an
/// error, because the backup may still fit.
fn change_map_and_wait(
    master: &MasterClient,
    operations: impl IntoIterator<Item = PlacementOperation>,
    timeout: Duration,
) -> Result<PlacementView, Failure> {
    for operation in operations {
        match master.request(&operation) {
            Err(error) if !error.has_reason(GroupError::NoChange) => {
                log(&format!("warning: the slots cannot be moved: {}", error.text()));
                break;
            }
            _ => {}
        }
    }
    let (mut timer, mut last) = (PollTimer::with_timeout(timeout), Vec::new());
    loop {
        let view = master.placement()?;
        let is_settled = |group: &GroupPlacement| {
            group.progress.is_some_and(|at| at.epoch >= view.epoch && at.arriving == 0)
        };
        let unsettled = view.groups.iter().filter(|it| it.slot_count > 0 && !is_settled(it));
        let pending: Vec<_> = unsettled.map(|it| it.progress).collect();
        if pending.is_empty() {
            return Ok(view);
        }
        if pending != last {
            (timer, last) = (PollTimer::with_timeout(timeout), pending);
        }
        if !timer.wait() {
            return Err(Failure::no_response(
                "slots are still moving, and the keys are unchanged; run the command again when `sunstar ctl health` passes",
            ));
        }
    }
}

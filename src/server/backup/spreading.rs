//! Spreads a cluster's slots before a restore that needs the memory of more nodes than hold them.
//!
//! A new cluster has its slots in one group. It would spread them as it fills, but then nobody could tell beforehand
//! whether the backup fits. The keys would also be copied twice.

use std::time::Duration;

use sunstar_admin::{GroupPlacement, GroupReason, PlacementOperation, PlacementView};
use sunstar_cli::failure::Failure;
use sunstar_placement::Layout;
use sunstar_remote::asking::Pauses;
use sunstar_remote::master::Master;

use super::allotment::{self, FULL, Owner};
use super::capacity::Capacity;
use super::progress::note;

/// Gathered slots are spread if they would fill a node beyond this share: the cluster would move them amid the restore.
const GATHERED_MAX: u64 = FULL / 4 * 3;

/// Slots are placed by their bytes only beyond this share, because the cluster does not balance groups that were placed by hand.
const SPREAD_MAX: u64 = FULL / 100 * 97;

/// The least gain for which slots move although the backup fits.
const GAIN_MIN: u64 = FULL / 20;

/// Moves slots if that makes the backup fit. No key changes. `timeout`: how long a move may make no progress.
pub(super) fn spread(
    master: &Master,
    capacity: &Capacity<'_>,
    timeout: Duration,
) -> Result<(), Failure> {
    let mut view = master.view()?;
    let is_automatic = [Layout::New, Layout::Gathered, Layout::Widened, Layout::Balanced]
        .iter()
        .any(|it| it.name() == capacity.layout);
    // The conditions under which the cluster moves slots by itself.
    let may_move = view.outlook.as_ref().map(|it| &it.policy).is_some_and(|policy| {
        let balances = policy.balances && capacity.layout != Layout::Pinned.name();
        (is_automatic || balances) && !policy.is_paused && policy.pinned.is_empty()
    });
    if !may_move {
        return Ok(());
    }
    if is_automatic && better(&view, capacity, GATHERED_MAX).is_some() {
        note("spreading the slots over all groups, to make room for the backup");
        view = change(master, [PlacementOperation::Spread {}], timeout)?;
    } else if let Some(groups) = lacking_groups(&view, capacity) {
        note(&format!("adding {groups} groups, to use the memory of all nodes"));
        view = change(master, [PlacementOperation::Join { groups, lanes: 1 }], timeout)?;
    }
    if let Some(owners) = better(&view, capacity, SPREAD_MAX) {
        note("placing the slots by their sizes in the backup");
        let owners = owners.into_iter().filter(|it| !it.slots.is_empty());
        change(
            master,
            owners.map(|it| PlacementOperation::Move { slots: it.slots, to: it.group }),
            timeout,
        )?;
    }
    Ok(())
}

/// Owners with which the backup fits, if it fills a node beyond `share_max` with the present ones.
fn better(view: &PlacementView, capacity: &Capacity<'_>, share_max: u64) -> Option<Vec<Owner>> {
    let (present, rooms) = (allotment::present(view), capacity.rooms());
    let peak = |owners: &[Owner]| allotment::peak(owners, capacity.slot_bytes, &rooms);
    let before = Some(peak(&present)).filter(|&it| it > share_max)?;
    let even = allotment::even(&present, capacity.slot_bytes, &rooms)?;
    let gains = peak(&even).saturating_add(GAIN_MIN) <= before || !capacity.fits(&present);
    (gains && capacity.fits(&even)).then_some(even)
}

/// How many more groups would give all nodes equally many replicas, if only then the backup can fit. Nodes that have
/// joined a cluster with gathered slots have none.
fn lacking_groups(view: &PlacementView, capacity: &Capacity<'_>) -> Option<u32> {
    let (present, rooms) = (allotment::present(view), capacity.rooms());
    if capacity.fits(&present) || better(view, capacity, FULL).is_some() {
        return None;
    }
    let replicas = present.iter().map(|it| it.members.len()).max()?;
    let (total, largest) =
        (capacity.slot_bytes.iter().sum::<u64>(), capacity.slot_bytes.iter().max()?);
    // No node holds a slot twice.
    let room: u64 = rooms.values().map(|&it| it.min(total)).sum();
    let could_fit = total * replicas as u64 <= room
        && rooms.values().filter(|&it| it >= largest).count() >= replicas;
    let lacking = present.len().checked_next_multiple_of(rooms.len())? - present.len();
    u32::try_from(lacking).ok().filter(|&it| it > 0 && could_fit)
}

/// Asks for changes of the map, and waits until the slots have arrived. A refusal ends the changes, but is no error:
/// the backup may fit all the same.
fn change(
    master: &Master,
    operations: impl IntoIterator<Item = PlacementOperation>,
    timeout: Duration,
) -> Result<PlacementView, Failure> {
    for operation in operations {
        match master.ask(&operation) {
            Err(why) if !why.is(GroupReason::NoChange) => {
                note(&format!("warning: the slots cannot be moved: {}", why.text()));
                break;
            }
            _ => {}
        }
    }
    let (mut pauses, mut last) = (Pauses::within(timeout), Vec::new());
    loop {
        let view = master.view()?;
        let is_settled = |group: &GroupPlacement| {
            group.progress.is_some_and(|at| at.epoch >= view.epoch && at.arriving == 0)
        };
        let pending: Vec<_> = view
            .groups
            .iter()
            .filter(|it| it.slot_count > 0 && !is_settled(it))
            .map(|it| it.progress)
            .collect();
        if pending.is_empty() {
            return Ok(view);
        }
        if pending != last {
            (pauses, last) = (Pauses::within(timeout), pending);
        }
        if !pauses.take_one() {
            return Err(Failure::unreachable(
                "slots are still moving, and the keys are unchanged; run the command again when `sunstar ctl health` passes",
            ));
        }
    }
}

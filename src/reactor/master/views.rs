//! The shard master's answers to administrators and to groups.

use sunstar_base::{GroupId, Slot, Time, WallTime};
use sunstar_placement::{
    Command, FIRST_EPOCH, GroupInfo, Master, PlanStatus, ShardMap, SlotRange, SlotTransition,
};
use sunstar_wire::map::SlotRun;

use super::leader::MasterLeader;
use crate::messages::admin::{GroupError, new_refusal};
use crate::messages::master::{
    ChangePreview, GroupPlacement, MapHistoryEntry, NodePlacement, PlacementAnswer,
    PlacementOperation, PlacementView, convert_master_refusal,
};
use crate::state::movement::deciding::initial_slots;
use crate::state::movement::state::to_slot_ranges;

impl MasterLeader {
    /// The shard master's answer to an operation that was applied.
    pub(super) fn placement_answer(
        &self,
        master: &Master,
        operation: &PlacementOperation,
        plan_status: impl FnOnce() -> Option<PlanStatus>,
    ) -> PlacementAnswer {
        let newest = master.map().epoch;
        let asked = match *operation {
            PlacementOperation::Query { epoch: Some(epoch) } => epoch,
            _ => newest,
        };
        let Some(map) = master.map_at(asked) else {
            let oldest = newest - master.map_history().len() as u64;
            let trouble = if (FIRST_EPOCH..oldest).contains(&asked) {
                "is no longer kept"
            } else {
                "does not exist"
            };
            let message = format!(
                "epoch {asked} {trouble}: the oldest is {oldest}, and the newest is {newest}"
            );
            let remedy = "`sunstar ctl epochs` lists them";
            return Err(new_refusal(GroupError::Refused, message).with_remedy(remedy));
        };
        let history = match operation {
            PlacementOperation::History { last } => {
                let skipped = master.map_history().len().saturating_sub(*last);
                let views = master.map_history().skip(skipped).map(|change| MapHistoryEntry {
                    epoch: change.epoch,
                    at_ms: change.at.0 / 1_000,
                    what: change.reason.to_string(),
                    by: change.author.clone(),
                });
                views.collect()
            }
            _ => Vec::new(),
        };
        let backups = matches!(operation, PlacementOperation::Backups { .. })
            .then(|| master.catalogue().backups.clone());
        let mut view = PlacementView { history, backups, ..view_of_map(&map) };
        // The leader's own knowledge is of the present, and says nothing about an earlier map.
        if asked == newest {
            let written_off = self.lost_empty_groups(&map);
            let empty = (!map.leaving.is_empty()).then(|| self.empty_groups(&map));
            for placed in &mut view.groups {
                placed.progress = self.group_progress.get(&placed.group).copied();
                placed.stranded = written_off.contains(&placed.group);
                placed.left &= empty.as_ref().is_some_and(|it| it.contains(&placed.group));
            }
            view.outlook = plan_status().map(Box::new);
        }
        Ok(view)
    }

    /// Applies an admitted join, leave or move to a copy of the shard master, and describes the result.
    pub(super) fn preview(&self, now: Time, master: &Master, command: &Command) -> PlacementAnswer {
        let mut copy = master.clone();
        copy.apply(command, WallTime(0)).map_err(|refused| convert_master_refusal(&refused))?;
        let (before, after) = (master.map(), copy.map());
        let (mut preview, mut moved) = (ChangePreview::default(), Vec::new());
        for slot in Slot::all().filter(|&it| before.group_of(it) != after.group_of(it)) {
            preview.slots += 1;
            preview.to.insert(after.group_of(slot));
            moved.push(slot);
        }
        preview.bytes = self.supervisor.bytes_in(now, before, &moved);
        let owners = before.owning_groups().into_iter();
        preview.ends_gathering =
            before.layout.keeps_slots_together() && after.owning_groups().len() > owners.len();
        for (old, new) in owners.filter_map(|id| before.group(id).zip(after.group(id))) {
            preview.replicas += new.members.iter().filter(|it| !old.members.contains(it)).count();
        }
        Ok(PlacementView { preview: Some(Box::new(preview)), ..view_of_map(after) })
    }
}

/// Describes what `map` itself says.
fn view_of_map(map: &ShardMap) -> PlacementView {
    let nodes = map.nodes.iter().map(|node| NodePlacement {
        node: node.id,
        client_address: node.client_address.clone(),
        peer_address: node.peer_address.clone(),
        draining: map.draining.contains(&node.id),
    });
    let ranges = map.ranges();
    PlacementView {
        epoch: map.epoch,
        nodes: nodes.collect(),
        meta: group_placement(map, &ranges, &map.meta),
        groups: map.groups.iter().map(|info| group_placement(map, &ranges, info)).collect(),
        ..PlacementView::default()
    }
}

fn group_placement(map: &ShardMap, ranges: &[SlotRange], info: &GroupInfo) -> GroupPlacement {
    let own = ranges.iter().filter(|range| range.2 == info.id);
    let slots: Vec<(u16, u16)> = own.map(|range| (range.0, range.1)).collect();
    let count = |&(first, last): &(u16, u16)| usize::from(last - first) + 1;
    let others = map.lanes_of(info.id).skip(1).filter_map(|lane| map.group(lane));
    GroupPlacement {
        group: info.id,
        members: info.members.clone(),
        members_epoch: info.members_epoch,
        preferred_leader: info.preferred_leader,
        other_leaders: others.map(|lane| lane.preferred_leader).collect(),
        leaving: map.leaving.contains(&info.id),
        left: map.leaving.contains(&info.id),
        slot_count: slots.iter().map(count).sum(),
        slots,
        progress: None,
        stranded: false,
    }
}

/// The slots that `epoch` gives a group and takes from it; `None` if the epoch has not begun, or
/// has left the history.
pub(super) fn slot_changes(
    master: &Master,
    group: GroupId,
    epoch: u64,
) -> Option<(Vec<SlotRun>, Vec<SlotRun>)> {
    let after = master.map_at(epoch)?;
    if epoch == FIRST_EPOCH {
        return Some((initial_slots(&after, group), Vec::new()));
    }
    let SlotTransition { incoming_slots, outgoing_slots } =
        SlotTransition::between_maps(&master.map_at(epoch - 1)?, &after, group);
    Some((to_slot_ranges(incoming_slots), to_slot_ranges(outgoing_slots)))
}

//! The shard master's answers to administrators and to groups.

use sunstar_base::GroupId;
use sunstar_placement::{FIRST_EPOCH, GroupInfo, Master, PlanStatus, ShardMap, SlotTransition};
use sunstar_wire::map::SlotRun;

use super::leader::MasterLeader;
use crate::messages::admin::{GroupError, new_refusal};
use crate::messages::master::{
    GroupPlacement, MapHistoryEntry, NodePlacement, PlacementAnswer, PlacementOperation,
    PlacementView,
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
            let message =
                format!("epoch {asked} never was, or is too long ago; the newest is {newest}");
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
        let nodes = map.nodes.iter().map(|node| NodePlacement {
            node: node.id,
            client_address: node.client_address.clone(),
            peer_address: node.peer_address.clone(),
            draining: map.draining.contains(&node.id),
        });
        let written_off = self.lost_empty_groups(master.map());
        let groups = map.groups.iter().map(|info| GroupPlacement {
            stranded: written_off.contains(&info.id) && asked == newest,
            ..self.group_placement(&map, info)
        });
        Ok(PlacementView {
            epoch: map.epoch,
            nodes: nodes.collect(),
            meta: self.group_placement(&map, &map.meta),
            groups: groups.collect(),
            history,
            forecast: None,
            outlook: (asked == newest).then(plan_status).flatten().map(Box::new),
            backups: matches!(operation, PlacementOperation::Backups { .. })
                .then(|| master.catalogue().backups.clone()),
        })
    }

    fn group_placement(&self, map: &ShardMap, info: &GroupInfo) -> GroupPlacement {
        let ranges = map.ranges();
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
            slot_count: slots.iter().map(count).sum(),
            slots,
            progress: self.group_progress.get(&info.id).copied(),
            stranded: false,
        }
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

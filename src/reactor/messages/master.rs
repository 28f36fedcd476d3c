//! The admin API's requests to the shard master, and their responses.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sunstar_base::collections::ColdSort;
use sunstar_base::{GroupId, Incarnation, NodeId, Slot, UserTable};
use sunstar_placement::{
    BackupEntry, CatalogueChange, Command, Layout, LoadForecast, NodeInfo, NodeLoad, NodeState,
    PlanStatus, PolicyChange, PolicyOverrides, Refusal, check_zone,
};

use super::admin::{GroupError, GroupRefusal, new_refusal};

/// A node's request to the shard master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MasterRequest {
    /// An administrator's operation.
    Govern {
        /// The operation's author, for the history of epochs.
        author: Option<String>,
        /// The placement operation to perform.
        operation: PlacementOperation,
    },
    /// Replace the user table. Answered with an empty `PlacementView` once the new table is enforced.
    SetUsers(UserTable),
    /// Tells the shard master who asked for a manual change to a group. The change itself is reported by the group's
    /// leader, which does not know the author if another node received the request.
    Attribute {
        /// The group being changed.
        group: GroupId,
        /// The administrator who requested the change.
        author: String,
        /// Whether to forget who requested the membership change, because the group has since rejected it.
        is_withdrawn: bool,
    },
    /// Reports a node's recent load to the shard master, bypassing the Raft log. The response holds only a `forecast`.
    Report {
        /// The reporting node.
        node: NodeId,
        /// The load that the node has measured.
        load: NodeLoad,
    },
    /// A node's status report to the shard master. Not written to the log; the response has only its `outlook` set.
    State {
        /// The reporting node.
        node: NodeId,
        /// The node's data sizes and its view of the other nodes.
        state: Box<NodeState>,
    },
}

/// An administrator's operation on the shard master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "operation", rename_all = "kebab-case", deny_unknown_fields)]
pub enum PlacementOperation {
    /// Show the shard map.
    Query {
        /// The epoch of the map; the latest if none is named.
        #[serde(default)]
        epoch: Option<u64>,
    },
    /// List the most recent shard map changes.
    History {
        /// How many epochs to list.
        last: usize,
    },
    /// Add groups, each with an even share of the slots.
    Join {
        /// How many groups to add.
        groups: u32,
        /// How many leaders each new group is to have.
        #[serde(default = "one")]
        lanes: u16,
    },
    /// Add one group, or take back one that has left, with an even share of the slots.
    JoinGroup {
        /// The group; by default a new one. A request that names its group is safe to repeat.
        group: Option<GroupId>,
        /// The group's members. By default a new group's are chosen, and a known group keeps its own.
        members: Option<Vec<NodeId>>,
        /// How many leaders the group has; by default one for a new group.
        lanes: Option<u16>,
    },
    /// Move all slots away from some groups.
    Leave {
        /// The groups that are to own no slots.
        groups: Vec<GroupId>,
    },
    /// Give slots to a group.
    Move {
        /// The inclusive slot ranges to move.
        slots: Vec<(u16, u16)>,
        /// The slots' new owner.
        to: GroupId,
    },
    /// Move all slots into one group or, if they do not fit, into the fewest groups that fill the nodes evenly.
    Gather {
        /// Whether the cluster may later undo this concentration of slots automatically, by spreading them over all groups.
        #[serde(default)]
        auto: bool,
    },
    /// Give every group an even share of the slots.
    Spread {},
    /// Add a node, or update the addresses of an existing one.
    AddNode {
        /// The node to add or update.
        node: NodeId,
        /// Where clients reach the node, `host:port`.
        client_address: String,
        /// Where other nodes reach the node, `host:port`.
        peer_address: String,
        /// The zone of a new node.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        zone: Option<String>,
        /// The `--memory` of a new node, which then gets only what fits.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        memory: Option<u64>,
    },
    /// Move all replicas away from a node.
    Drain {
        /// The node to drain.
        node: NodeId,
    },
    /// Let a node hold replicas again.
    Undrain {
        /// The node to stop draining.
        node: NodeId,
    },
    /// Remove a drained node.
    RemoveNode {
        /// The node to remove.
        node: NodeId,
    },
    /// Remove a group from the map after all its slots have moved away.
    Forget {
        /// The group to remove.
        group: GroupId,
    },
    /// Update the placement policy. Fields that are `None` stay unchanged.
    Policy {
        /// How many replicas each group has.
        replicas: Option<u8>,
        /// Seconds after which a node that is down is replaced; 0: never.
        replace_after_s: Option<u32>,
        /// Whether data and load are rebalanced automatically.
        balance: Option<bool>,
        /// Whether automatic repair and balancing are paused.
        paused: Option<bool>,
        /// The zone in which leaders are to be; empty for any.
        leader_zone: Option<String>,
    },
    /// Start or end maintenance mode for a node.
    Away {
        /// The node that enters or leaves maintenance mode.
        node: NodeId,
        /// Whether the node is under maintenance.
        away: bool,
    },
    /// Set whether groups are exempt from automatic placement changes.
    Pin {
        /// The groups to pin or unpin.
        groups: Vec<GroupId>,
        /// Whether the groups are exempt from automatic placement changes.
        pinned: bool,
    },
    /// List the backups.
    Backups {
        /// An optional change to the backup catalogue or schedule, applied before listing.
        change: Option<CatalogueChange>,
    },
    /// Ask whether these nodes may be given a replica of this group.
    Fits {
        /// The group to be replicated.
        group: GroupId,
        /// The candidate nodes.
        nodes: Vec<NodeId>,
    },
    /// Carries out `change`, which moves slots or replicas, even if the shard master's safety check would reject it.
    Force {
        /// The operation to force.
        change: Box<PlacementOperation>,
    },
    /// Show the map that `change` would lead to and how much it would move, or why it would be refused.
    Preview {
        /// A join, leave or move, which may be forced.
        change: Box<PlacementOperation>,
    },
}

/// The shard map of an epoch, as the shard master sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementView {
    /// The map's epoch.
    pub epoch: u64,
    /// The map's nodes, ascending.
    pub nodes: Vec<NodePlacement>,
    /// Group 0, which owns no slots.
    pub meta: GroupPlacement,
    /// The groups that own slots or have given up all their slots, in ascending order.
    pub groups: Vec<GroupPlacement>,
    /// The recent shard map changes, oldest first. Empty unless the request asked for them.
    pub history: Vec<MapHistoryEntry>,
    /// The predicted gain of spreading the slots over more groups. Only in the response to a load report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<Box<LoadForecast>>,
    /// The placement policy and the next planned change. Absent for past shard maps, and before cluster version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outlook: Option<Box<PlanStatus>>,
    /// The backup catalogue, oldest first, if it was requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<Vec<BackupEntry>>,
    /// What would move to reach this map. Only in the response to a preview.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preview: Option<Box<ChangePreview>>,
}

/// What a change of the shard map would move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangePreview {
    /// How many slots would get another owner.
    pub slots: u32,
    /// The estimated size of one copy of those slots; `None` if an owner has not reported its size.
    pub bytes: Option<u64>,
    /// The groups that would receive slots.
    pub to: BTreeSet<GroupId>,
    /// How many replicas of groups that own slots would be copied to other nodes.
    pub replicas: usize,
    /// Whether slots that were gathered would be spread over more groups.
    pub ends_gathering: bool,
}

/// A node, as the shard master sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePlacement {
    /// The ID of the node.
    pub node: NodeId,
    /// The address at which clients reach the node.
    pub client_address: String,
    /// The address at which other nodes reach the node.
    pub peer_address: String,
    /// Whether the node is being drained of its replicas.
    pub draining: bool,
}

/// A group, as the shard master sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPlacement {
    /// The ID of the group.
    pub group: GroupId,
    /// The nodes that are to hold the group.
    pub members: Vec<NodeId>,
    /// The shard map epoch in which the group was assigned its current members.
    #[serde(default)]
    pub members_epoch: u64,
    /// The node that is to lead the group.
    pub preferred_leader: NodeId,
    /// For a group with several Raft logs (lanes): the preferred leader of each log except the first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_leaders: Vec<NodeId>,
    /// Whether the group is to give all its slots away.
    pub leaving: bool,
    /// Whether the group is `leaving` and serves no slot any more. In any map but the newest, the same as `leaving`.
    #[serde(default)]
    pub left: bool,
    /// How many slots the group is to own.
    pub slot_count: usize,
    /// The inclusive slot ranges that the group is to own.
    pub slots: Vec<(u16, u16)>,
    /// The group's progress, as its leader last reported it; `None` if it has not reported to this
    /// leader of group 0, and in any map but the newest.
    pub progress: Option<GroupProgress>,
    /// Whether the group has neither slots nor a majority, so that nothing waits for it.
    #[serde(default)]
    pub stranded: bool,
}

impl PlacementView {
    /// Whether every slot and every replica is where the map says, as far as the shard master has heard.
    pub fn has_converged(&self) -> bool {
        self.groups.iter().all(|group| {
            group.progress.is_some_and(|at| {
                at.has_finished_epoch(self.epoch) && at.members_epoch >= group.members_epoch
            })
        })
    }
}

/// A group's progress in converging to the shard map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupProgress {
    /// The epoch of the shard map that the group has adopted.
    pub epoch: u64,
    /// The latest epoch whose membership change the group has completed.
    pub members_epoch: u64,
    /// The number of slots still moving into the group.
    pub arriving: u32,
    /// The number of slots still moving out of the group.
    pub leaving: u32,
}

impl GroupProgress {
    /// Whether the group has adopted the shard map of `epoch` or later, and has no slot migrating in or out.
    pub(crate) const fn has_finished_epoch(&self, epoch: u64) -> bool {
        self.epoch >= epoch && self.arriving + self.leaving == 0
    }

    /// Whether this progress report is newer than `other`. With equal epochs, the newer has fewer slots left to move.
    pub(crate) fn is_later_than(&self, other: &Self) -> bool {
        let sort_key = |it: &Self| (it.epoch, it.members_epoch, Reverse(it.arriving + it.leaving));
        sort_key(self) > sort_key(other)
    }
}

/// One entry in the history of shard map changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MapHistoryEntry {
    /// The number of the shard map epoch.
    pub epoch: u64,
    /// When the epoch began, in ms since 1970.
    pub at_ms: u64,
    /// The change that began the epoch, in words.
    pub what: String,
    /// Who asked for the change, as `user@address`, if that is known.
    #[serde(default)]
    pub by: Option<String>,
}

impl PlacementOperation {
    /// Parses a request's body. Other crates call this so as not to compile the parser again.
    ///
    /// # Errors
    /// If the body is no operation.
    pub fn from_json(body: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(body)
    }

    /// Whether the operation is a query, which changes nothing however often it is sent.
    pub const fn is_query(&self) -> bool {
        use PlacementOperation as O;
        matches!(
            self,
            O::Query { .. }
                | O::History { .. }
                | O::Backups { change: None }
                | O::Fits { .. }
                | O::Preview { .. }
        )
    }

    /// Whether the operation may move slots or replicas. If so, the shard master first checks that it is safe.
    pub const fn moves_data(&self) -> bool {
        use PlacementOperation as O;
        matches!(
            self,
            O::Join { .. }
                | O::JoinGroup { .. }
                | O::Leave { .. }
                | O::Forget { .. }
                | O::Move { .. }
                | O::Gather { .. }
                | O::Spread {}
                | O::AddNode { .. }
                | O::Drain { .. }
                | O::Undrain { .. }
                | O::Policy { replicas: Some(_), .. }
                | O::Fits { .. }
        )
    }

    /// If `is_forced`, wraps an operation that moves data in `Force`, to override the shard master's admission check.
    #[must_use]
    pub fn override_safety_check_if(self, is_forced: bool) -> Self {
        if is_forced && self.moves_data() { Self::Force { change: Box::new(self) } } else { self }
    }
}

/// The result of a request to the shard master.
pub type PlacementAnswer = Result<PlacementView, GroupRefusal>;

/// Converts an operation to a shard master command; `None` for a query. `incarnations` is sorted by node.
pub(crate) fn to_shard_master_command(
    operation: &PlacementOperation,
    next_group: GroupId,
    incarnations: &[(NodeId, Incarnation)],
) -> Result<Option<Command>, GroupRefusal> {
    use PlacementOperation as O;
    Ok(Some(match operation {
        O::Query { .. } | O::History { .. } | O::Fits { .. } | O::Backups { change: None } => {
            return Ok(None);
        }
        // `submit_request` has already unwrapped `Force` from every operation that can be forced, so this one cannot.
        O::Force { .. } => {
            let message = "only a change that moves slots or replicas can be forced";
            return Err(new_refusal(GroupError::Invalid, message));
        }
        // Likewise for `Preview`.
        O::Preview { .. } => {
            let message = "only a join, a leave or a move can be previewed";
            return Err(new_refusal(GroupError::Invalid, message));
        }
        O::JoinGroup { group, members, lanes } => {
            let mut members = members.clone().unwrap_or_default();
            members.cold_sort();
            let (group, lanes) = (group.unwrap_or(next_group), lanes.unwrap_or(1));
            Command::JoinGroup { group, members, lanes, incarnations: incarnations.to_vec() }
        }
        &O::Join { groups, lanes } => {
            Command::Join { groups, lanes, incarnations: incarnations.to_vec() }
        }
        O::Leave { groups } => Command::Leave { groups: groups.clone() },
        O::Move { slots, to } => Command::Move { slots: expand_ranges(slots)?, to: *to },
        O::AddNode { node, client_address, peer_address, zone, .. } => {
            let (client_address, peer_address) = (client_address.clone(), peer_address.clone());
            let node = NodeInfo { id: *node, client_address, peer_address };
            match zone {
                None => Command::AddNode(node),
                Some(zone) => Command::AddNodeIn(node, validate_zone_name(zone)?),
            }
        }
        &O::Policy { replicas, replace_after_s, balance, paused, ref leader_zone } => {
            let leader_zone = leader_zone.as_deref().map(validate_zone_name).transpose()?;
            let (balances, is_paused) = (balance, paused);
            let settings =
                PolicyOverrides { replicas, replace_after_s, balances, is_paused, leader_zone };
            Command::SetPolicy(PolicyChange { settings, ..PolicyChange::default() })
        }
        &O::Away { node, away } => Command::SetPolicy(PolicyChange {
            maintenance: vec![(node, away)],
            ..PolicyChange::default()
        }),
        O::Pin { groups, pinned } => {
            let groups: BTreeSet<_> = groups.iter().collect();
            let group_pin_changes = groups.into_iter().map(|&it| (it, *pinned)).collect();
            Command::SetPolicy(PolicyChange { group_pin_changes, ..PolicyChange::default() })
        }
        O::Backups { change: Some(change) } => {
            change.check().map_err(|cause| new_refusal(GroupError::Invalid, cause))?;
            Command::Catalogue(change.clone())
        }
        O::Gather { auto: true } => Command::Arrange(Layout::Gathered),
        O::Gather { auto: false } => Command::Arrange(Layout::Pinned),
        O::Spread {} => Command::Arrange(Layout::Spread),
        O::Drain { node } => Command::Drain(*node),
        O::Undrain { node } => Command::Undrain(*node),
        O::RemoveNode { node } => Command::RemoveNode(*node),
        O::Forget { group } => Command::Forget(*group),
    }))
}

/// Checks the name of a zone. An empty name stands for no zone.
fn validate_zone_name(name: &str) -> Result<String, GroupRefusal> {
    let checked = if name.is_empty() { Ok(()) } else { check_zone(name) };
    checked.map(|()| name.to_owned()).map_err(|cause| new_refusal(GroupError::Invalid, cause))
}

const fn one() -> u16 {
    1
}

/// Expands slot ranges, which may overlap, into a sorted list of slots.
fn expand_ranges(runs: &[(u16, u16)]) -> Result<Vec<Slot>, GroupRefusal> {
    let is_invalid = |&&(first, last): &&(u16, u16)| first > last || Slot::new(last).is_none();
    if let Some((first, last)) = runs.iter().find(is_invalid) {
        let message = format!("{first}-{last} is no run of slots: they are numbered 0 to 16383");
        return Err(new_refusal(GroupError::Invalid, message));
    }
    let distinct = sunstar_base::slot_runs::merge(runs.to_vec());
    Ok(distinct.into_iter().flat_map(|(first, last)| first..=last).filter_map(Slot::new).collect())
}

pub(crate) fn convert_master_refusal(refused: &Refusal) -> GroupRefusal {
    let reason = match refused {
        Refusal::NoChange => GroupError::NoChange,
        Refusal::Recovering => GroupError::NotReady,
        Refusal::UnknownNode(_) => GroupError::UnknownNode,
        Refusal::UnknownGroup(_) => GroupError::UnknownGroup,
        _ => GroupError::Refused,
    };
    GroupRefusal { reason, message: refused.to_string(), remedy: refused.remedy().to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Expanded one by one, these ranges have 16 billion slots.
    #[test]
    fn repeated_ranges_cost_no_more_than_their_distinct_slots() {
        let runs: Vec<_> = (0..1_000_000).map(|at: u32| (u16::from(at % 2 == 1), 16_383)).collect();
        assert!(expand_ranges(&runs).is_ok_and(|slots| slots.into_iter().eq(Slot::all())));
        for invalid in [(9, 8), (0, 16_384)] {
            assert!(expand_ranges(&[(0, 16_383), invalid]).is_err(), "{invalid:?}");
        }
    }

    #[test]
    fn a_delayed_progress_report_is_not_taken_as_newer() {
        let at = |epoch, members_epoch, arriving, leaving| GroupProgress {
            epoch,
            members_epoch,
            arriving,
            leaving,
        };
        let reports =
            [at(3, 1, 0, 0), at(4, 1, 5, 2), at(4, 1, 1, 2), at(4, 4, 1, 2), at(4, 4, 0, 0)];
        for (i, earlier) in reports.iter().enumerate() {
            assert!(!earlier.is_later_than(earlier));
            for later in &reports[i + 1..] {
                assert!(later.is_later_than(earlier) && !earlier.is_later_than(later));
            }
        }
    }
}

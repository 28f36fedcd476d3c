//! What is asked of the shard master, and what it answers, as the administration port has it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, Incarnation, NodeId, Slot, UserTable};
use sunstar_placement::{
    BackupEntry, CatalogueChange, Choices, Command, Forecast, Layout, NodeInfo, NodeLoad,
    NodeState, Outlook, PolicyChange, Refusal, check_zone,
};

use super::admin::{GroupReason, GroupRefusal, refusal};

/// What a node asks of the shard master. Before version 3 of the cluster, only a bare operation travels between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MasterRequest {
    /// An administrator's operation.
    Govern {
        /// The operation's author, for the history of epochs.
        author: Option<String>,
        /// The operation.
        operation: PlacementOperation,
    },
    /// Replace the users. Answered with an empty view once they are in force.
    SetUsers(UserTable),
    /// An administrator is changing a group by hand. The group's leader reports the result, but may
    /// not be the node that was asked.
    Attribute {
        /// The group.
        group: GroupId,
        /// Who asks.
        author: String,
        /// The group has refused, so the earlier request of this kind does not count.
        is_withdrawn: bool,
    },
    /// A node's recent load. Not logged; answered with a view that has only a forecast.
    Report {
        /// The node.
        node: NodeId,
        /// The load that the node has measured.
        load: NodeLoad,
    },
    /// A node's state. Not logged; answered with a view that has only an outlook.
    State {
        /// The node.
        node: NodeId,
        /// The node's sizes and its view of the others.
        state: Box<NodeState>,
    },
}

/// What an administrator asks of the shard master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "operation", rename_all = "kebab-case", deny_unknown_fields)]
pub enum PlacementOperation {
    /// Show the shard map.
    Query {
        /// The epoch of the map; the latest if none is named.
        #[serde(default)]
        epoch: Option<u64>,
    },
    /// List what the latest epochs changed.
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
    /// Move all slots away from some groups.
    Leave {
        /// The groups that are to own no slots.
        groups: Vec<GroupId>,
    },
    /// Give slots to a group.
    Move {
        /// Runs of slots, both ends included.
        slots: Vec<(u16, u16)>,
        /// The slots' new owner.
        to: GroupId,
    },
    /// Give all slots to one group, or if none has room to as few as fill the nodes evenly.
    Gather {
        /// Whether the cluster may spread the slots again by itself.
        #[serde(default)]
        auto: bool,
    },
    /// Give every group an even share of the slots.
    Spread {},
    /// Add a node, or say where one listens now.
    AddNode {
        /// The node.
        node: NodeId,
        /// Where clients reach the node, `host:port`.
        client_address: String,
        /// Where other nodes reach the node, `host:port`.
        peer_address: String,
        /// The zone of a new node.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        zone: Option<String>,
        /// The `--memory` of a new node, which then gets only what fits. Programs before cluster
        /// version 6 refuse the field.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        memory: Option<u64>,
    },
    /// Move all replicas away from a node.
    Drain {
        /// The node.
        node: NodeId,
    },
    /// Let a node hold replicas again.
    Undrain {
        /// The node.
        node: NodeId,
    },
    /// Remove a drained node.
    RemoveNode {
        /// The node.
        node: NodeId,
    },
    /// Remove from the map a group that has left.
    Forget {
        /// The group.
        group: GroupId,
    },
    /// Change the rules of placement that are given, and keep the others.
    Policy {
        /// How many replicas each group has.
        replicas: Option<u8>,
        /// Seconds after which a node that is down is replaced; 0: never.
        replace_after_s: Option<u32>,
        /// Whether bytes and load are evened out.
        balance: Option<bool>,
        /// Whether the cluster is to take no step by itself.
        paused: Option<bool>,
        /// The zone in which leaders are to be; empty for any.
        leader_zone: Option<String>,
    },
    /// Mark a node as under maintenance, or as back.
    Away {
        /// The node.
        node: NodeId,
        /// Whether the node is under maintenance.
        away: bool,
    },
    /// Exempt groups from the cluster's own steps, or end that.
    Pin {
        /// The groups.
        groups: Vec<GroupId>,
        /// Whether the groups are exempt.
        pinned: bool,
    },
    /// List the backups.
    Backups {
        /// A change to apply to the list or its schedule first.
        change: Option<CatalogueChange>,
    },
    /// Ask whether these nodes may be given a replica of this group.
    Fits {
        /// The group.
        group: GroupId,
        /// The nodes.
        nodes: Vec<NodeId>,
    },
    /// Make a change that moves slots or replicas, even if that makes the cluster worse.
    Force {
        /// The change.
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
    /// The groups that own slots or have left, ascending.
    pub groups: Vec<GroupPlacement>,
    /// What the latest epochs changed, if that was asked for; the latest last.
    pub history: Vec<EpochView>,
    /// What spreading would gain, in the answer to a report of load.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<Box<Forecast>>,
    /// The policy, and what the cluster does next. Absent for earlier epochs, and before cluster version 5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outlook: Option<Box<Outlook>>,
    /// The backups, if those were asked for; the latest last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<Vec<BackupEntry>>,
}

/// A node, as the shard master sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePlacement {
    /// The node.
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
    /// The group.
    pub group: GroupId,
    /// The nodes that are to hold the group.
    pub members: Vec<NodeId>,
    /// The epoch since which the map names these members.
    #[serde(default)]
    pub members_epoch: u64,
    /// The node that is to lead the group.
    pub preferred_leader: NodeId,
    /// For a group with several leaders: the nodes that are to lead its further lanes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_leaders: Vec<NodeId>,
    /// Whether the group is to give all its slots away.
    pub leaving: bool,
    /// How many slots the group is to own.
    pub slot_count: usize,
    /// The slots that the group is to own, as runs with both ends included.
    pub slots: Vec<(u16, u16)>,
    /// The group's progress, as its leader last reported it; `None` if it has not reported to this
    /// leader of group 0.
    pub progress: Option<GroupProgress>,
    /// Whether the group has neither slots nor a majority, so that nothing waits for it.
    #[serde(default)]
    pub stranded: bool,
}

impl PlacementView {
    /// Whether every slot and every replica is where the map says, as far as the shard master has heard.
    pub fn is_followed(&self) -> bool {
        self.groups.iter().all(|group| {
            group.progress.is_some_and(|at| {
                at.rests_in(self.epoch) && at.members_epoch >= group.members_epoch
            })
        })
    }
}

/// How far a group has followed the map.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupProgress {
    /// The epoch that the group has begun.
    pub epoch: u64,
    /// The latest epoch whose members the group has had.
    pub members_epoch: u64,
    /// Slots on their way in.
    pub arriving: u32,
    /// Slots not given up yet.
    pub leaving: u32,
}

impl GroupProgress {
    /// Whether the group has reached `epoch`, and has no slot in transit.
    pub(crate) const fn rests_in(&self, epoch: u64) -> bool {
        self.epoch >= epoch && self.arriving + self.leaving == 0
    }

    /// Whether this report of a group is later than `other`: within an epoch, the slots in transit
    /// only get fewer.
    pub(crate) fn is_later_than(&self, other: &Self) -> bool {
        let place = |it: &Self| (it.epoch, it.members_epoch, Reverse(it.arriving + it.leaving));
        place(self) > place(other)
    }
}

/// What an epoch changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochView {
    /// The epoch.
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
    pub const fn is_question(&self) -> bool {
        matches!(
            self,
            Self::Query { .. }
                | Self::History { .. }
                | Self::Backups { change: None }
                | Self::Fits { .. }
        )
    }

    /// Whether the operation may move slots or replicas, so that the shard master checks whether it
    /// would do harm.
    pub const fn is_checked(&self) -> bool {
        use PlacementOperation as O;
        matches!(
            self,
            O::Join { .. }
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

    /// Wraps the operation in `Force` if `is_forced` and the shard master would check it.
    #[must_use]
    pub fn forced(self, is_forced: bool) -> Self {
        if is_forced && self.is_checked() { Self::Force { change: Box::new(self) } } else { self }
    }
}

/// The result of a request to the shard master.
pub type PlacementAnswer = Result<PlacementView, GroupRefusal>;

/// The shard master's command for an operation; `None` for a query. `incarnations`: those of the
/// nodes, ascending.
pub(crate) fn command_of(
    operation: &PlacementOperation,
    incarnations: &[(NodeId, Incarnation)],
) -> Result<Option<Command>, GroupRefusal> {
    Ok(Some(match operation {
        PlacementOperation::Query { .. }
        | PlacementOperation::History { .. }
        | PlacementOperation::Fits { .. }
        | PlacementOperation::Backups { change: None } => return Ok(None),
        // `take_request` has unwrapped every change that can be forced.
        PlacementOperation::Force { .. } => {
            let message = "only a change that moves slots or replicas can be forced".to_owned();
            return Err(refusal(GroupReason::Invalid, message));
        }
        &PlacementOperation::Join { groups, lanes } => {
            Command::Join { groups, lanes, incarnations: incarnations.to_vec() }
        }
        PlacementOperation::Leave { groups } => Command::Leave { groups: groups.clone() },
        PlacementOperation::Move { slots, to } => {
            Command::Move { slots: slots_of(slots)?, to: *to }
        }
        PlacementOperation::AddNode { node, client_address, peer_address, zone, .. } => {
            let (client_address, peer_address) = (client_address.clone(), peer_address.clone());
            let node = NodeInfo { id: *node, client_address, peer_address };
            match zone {
                None => Command::AddNode(node),
                Some(zone) => Command::AddNodeIn(node, checked_zone(zone)?),
            }
        }
        &PlacementOperation::Policy {
            replicas,
            replace_after_s,
            balance,
            paused,
            ref leader_zone,
        } => {
            let leader_zone = leader_zone.as_deref().map(checked_zone).transpose()?;
            let choices = Choices {
                replicas,
                replace_after_s,
                balances: balance,
                is_paused: paused,
                leader_zone,
            };
            Command::SetPolicy(PolicyChange { choices, ..PolicyChange::default() })
        }
        &PlacementOperation::Away { node, away } => {
            Command::SetPolicy(PolicyChange { away: vec![(node, away)], ..PolicyChange::default() })
        }
        PlacementOperation::Pin { groups, pinned } => {
            let pins = groups
                .iter()
                .collect::<BTreeSet<_>>()
                .into_iter()
                .map(|&it| (it, *pinned))
                .collect();
            Command::SetPolicy(PolicyChange { pins, ..PolicyChange::default() })
        }
        PlacementOperation::Backups { change: Some(change) } => {
            change.check().map_err(|cause| refusal(GroupReason::Invalid, cause))?;
            Command::Catalogue(change.clone())
        }
        PlacementOperation::Gather { auto: true } => Command::Arrange(Layout::Gathered),
        PlacementOperation::Gather { auto: false } => Command::Arrange(Layout::Pinned),
        PlacementOperation::Spread {} => Command::Arrange(Layout::Spread),
        PlacementOperation::Drain { node } => Command::Drain(*node),
        PlacementOperation::Undrain { node } => Command::Undrain(*node),
        PlacementOperation::RemoveNode { node } => Command::RemoveNode(*node),
        PlacementOperation::Forget { group } => Command::Forget(*group),
    }))
}

/// Checks the name of a zone. An empty name stands for no zone.
fn checked_zone(name: &str) -> Result<String, GroupRefusal> {
    let checked = if name.is_empty() { Ok(()) } else { check_zone(name) };
    checked.map(|()| name.to_owned()).map_err(|cause| refusal(GroupReason::Invalid, cause))
}

const fn one() -> u16 {
    1
}

/// The slots of runs that may overlap, ascending.
fn slots_of(runs: &[(u16, u16)]) -> Result<Vec<Slot>, GroupRefusal> {
    let mut slots = BTreeSet::new();
    for &(first, last) in runs {
        let run = (first..=last).map(Slot::new).collect::<Option<Vec<Slot>>>();
        let Some(run) = run.filter(|run| !run.is_empty()) else {
            let message =
                format!("{first}-{last} is no run of slots: they are numbered 0 to 16383");
            return Err(refusal(GroupReason::Invalid, message));
        };
        slots.extend(run);
    }
    Ok(slots.into_iter().collect())
}

pub(crate) fn refused_by_master(refused: &Refusal) -> GroupRefusal {
    let reason = match refused {
        Refusal::NoChange => GroupReason::NoChange,
        Refusal::Recovering => GroupReason::NotReady,
        Refusal::UnknownNode(_) => GroupReason::UnknownNode,
        Refusal::UnknownGroup(_) => GroupReason::UnknownGroup,
        _ => GroupReason::Refused,
    };
    GroupRefusal { reason, message: refused.to_string(), remedy: refused.remedy().to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_group_said_before_does_not_count_when_it_comes_late() {
        let at = |epoch, members_epoch, arriving, leaving| GroupProgress {
            epoch,
            members_epoch,
            arriving,
            leaving,
        };
        let told = [at(3, 1, 0, 0), at(4, 1, 5, 2), at(4, 1, 1, 2), at(4, 4, 1, 2), at(4, 4, 0, 0)];
        for (i, earlier) in told.iter().enumerate() {
            assert!(!earlier.is_later_than(earlier));
            for later in &told[i + 1..] {
                assert!(later.is_later_than(earlier) && !earlier.is_later_than(later));
            }
        }
    }
}

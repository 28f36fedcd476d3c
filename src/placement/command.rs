//! The shard master's commands, and the reasons for rejecting them.

use std::fmt;

use sunstar_base::limits::{ADDRESS_MAX, FIRST_NODES_MAX, NODES_MAX};
use sunstar_base::{GroupId, Incarnation, NodeId, Slot};

use super::{
    Action, CatalogueChange, GROUPS_MAX, Layout, LostSlots, MapAmendment, NodeInfo, PlacementStep,
    PolicyChange,
};

/// A change to the shard master's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Adds groups, and gives them an even share of the slots.
    Join {
        /// The number of groups to add.
        groups: u32,
        /// The number of lanes, and so of leaders, in each new group.
        lanes: u16,
        /// The known incarnation (data directory ID) of each node, sorted by node.
        incarnations: Vec<(NodeId, Incarnation)>,
    },
    /// Adds one group or takes back one that is leaving, and evens out the slots. Requires cluster version 8.
    JoinGroup {
        /// The next free ID, or a group that is leaving.
        group: GroupId,
        /// The group's members, ascending. If empty, a new group's are chosen, and a known group keeps its own.
        members: Vec<NodeId>,
        /// The number of lanes of a new group.
        lanes: u16,
        /// As in `Join`.
        incarnations: Vec<(NodeId, Incarnation)>,
    },
    /// Marks groups as leaving, and gives their slots to the remaining groups.
    Leave {
        /// The groups to remove from the cluster.
        groups: Vec<GroupId>,
    },
    /// Moves slots to one group. The next join or leave rebalances them.
    Move {
        /// The slots to move.
        slots: Vec<Slot>,
        /// The destination group.
        to: GroupId,
    },
    /// Adds a node, or updates the addresses of a known node.
    AddNode(NodeInfo),
    /// Moves all replicas off a node.
    Drain(NodeId),
    /// Lets a draining node hold replicas again.
    Undrain(NodeId),
    /// Removes a drained node from the cluster.
    RemoveNode(NodeId),
    /// Removes a group that has left from the map.
    Forget(GroupId),
    /// Records a membership change that an operator has already made. Members that may not hold replicas are replaced.
    SetMembers {
        /// The group whose members changed.
        group: GroupId,
        /// The group's new members.
        members: Vec<NodeId>,
        /// The group's `epoch` before the operator changed its members. If the shard map has assigned it
        /// members since, those win.
        epoch: u64,
    },
    /// Makes the leader that an operator has chosen a group's preferred leader.
    SetLeader {
        /// The group whose leader is set. Since cluster version 6, this may also name one log of a multi-leader group.
        group: GroupId,
        /// The new preferred leader.
        leader: NodeId,
    },
    /// Gathers the slots in few groups, or spreads them over all groups.
    Arrange(Layout),
    /// Like `AddNode`, and also sets the node's zone.
    AddNodeIn(NodeInfo, String),
    /// Changes the placement policy.
    SetPolicy(PolicyChange),
    /// Applies an automatic repair or balancing step.
    Take(PlacementStep),
    /// Changes the list of backups or their schedule.
    Catalogue(CatalogueChange),
    /// Applies a command, then corrections to the resulting map. For `Arrange`, only the corrections move slots.
    Amended(Box<Command>, MapAmendment),
}

impl Command {
    /// Wraps the command with `amendment`, the corrections to its resulting shard map, if there are any.
    #[must_use]
    pub fn with_amendment(self, amendment: Option<MapAmendment>) -> Self {
        match amendment {
            Some(amendment) => Self::Amended(Box::new(self), amendment),
            None => self,
        }
    }

    /// Unwraps an `Amended` command, dropping its shard map adjustments. Returns any other command as it is.
    #[must_use]
    pub fn without_amendment(&self) -> &Self {
        if let Self::Amended(plain, _) = self { plain } else { self }
    }

    /// Stores the nodes' data directory IDs in a command that may create a group, to identify its initial members.
    pub fn set_node_incarnations(&mut self, known: &[(NodeId, Incarnation)]) {
        match self {
            Self::Take(PlacementStep { action: Action::AddGroup { incarnations, .. }, .. }) => {
                known.clone_into(incarnations);
            }
            Self::Amended(plain, amendment) => {
                plain.set_node_incarnations(known);
                known.clone_into(&mut amendment.incarnations);
            }
            _ => {}
        }
    }

    /// Whether releases before cluster version 5 would reject or misread the command.
    pub fn needs_version_5(&self) -> bool {
        use Command::{AddNodeIn, Arrange, Catalogue, SetPolicy, Take};
        let command = self.without_amendment();
        matches!(command, Arrange(_) | AddNodeIn(..) | SetPolicy(_) | Take(_) | Catalogue(_))
    }

    /// Returns the group that joins, if the operator has named its members.
    pub(super) fn group_with_named_members(&self) -> Option<GroupId> {
        match self {
            Self::JoinGroup { group, members, .. } if !members.is_empty() => Some(*group),
            _ => None,
        }
    }

    /// Whether the command sets the leader of a group's second or later Raft log (lane). Needs cluster version 6.
    pub const fn chooses_lane_leader(&self) -> bool {
        matches!(self, Self::SetLeader { group, .. } if group.lane() > 0)
    }
}

/// Why the shard master rejected a command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The requested state already holds. A caller that retries after a lost response may treat this as success. Only
    /// `Join` is not idempotent.
    #[error("nothing would change")]
    NoChange,
    /// The meta group owns no slots and never leaves.
    #[error("g0 keeps the shard map: it owns no slots, and cannot leave")]
    MetaGroup,
    /// There is no such group.
    #[error("there is no {0}")]
    UnknownGroup(GroupId),
    /// The group is leaving, so it cannot be given slots.
    #[error("{0} is leaving, or has left")]
    GroupLeaving(GroupId),
    /// The group cannot be removed from the shard map, because it has not been marked as leaving.
    #[error("{0} is not leaving")]
    NotLeaving(GroupId),
    /// No group would be left to own the slots.
    #[error("no group would be left to own the slots")]
    LastGroup,
    /// The cluster would exceed its maximum number of groups.
    #[error("a cluster has at most {GROUPS_MAX} groups")]
    TooManyGroups,
    /// More leaders per group than replicas were requested. A node gains nothing by leading two of a group's logs.
    #[error("{lanes} lanes, but a group would have {replicas} replicas: no more of them can lead")]
    TooManyLanes {
        /// The requested number of lanes (leaders per group).
        lanes: usize,
        /// How many members a group would have.
        replicas: usize,
    },
    /// There is no such node.
    #[error("there is no {0}")]
    UnknownNode(NodeId),
    /// The cluster would exceed its maximum number of nodes.
    #[error(
        "a cluster has at most {NODES_MAX} nodes, and {FIRST_NODES_MAX} under cluster version 1"
    )]
    TooManyNodes,
    /// Node ID 0 is reserved.
    #[error("0 is no node's id")]
    ZeroNode,
    /// A node's address is too long.
    #[error("an address of {length} bytes; at most {ADDRESS_MAX} are accepted")]
    LongAddress {
        /// The length of the address in bytes.
        length: usize,
    },
    /// Another node already uses the address.
    #[error("{node} listens on {address} already")]
    AddressTaken {
        /// The node that uses the address.
        node: NodeId,
        /// The conflicting address.
        address: String,
    },
    /// Too few nodes would remain for some group's replicas.
    #[error("{group} would be left with {left} of its {replicas} replicas")]
    TooFewNodes {
        /// A group that would have too few nodes for its replicas.
        group: GroupId,
        /// The group's current number of replicas.
        replicas: usize,
        /// The number of nodes that could still hold a replica.
        left: usize,
    },
    /// The node cannot be removed, because it is not drained.
    #[error("{0} is not drained")]
    NotDrained(NodeId),
    /// The shard master is recovering from a lost quorum, and may lack epochs that other groups have seen.
    #[error("the shard map changes again once the groups are reconciled after `recover-quorum`")]
    Recovering,
    /// The replica count is unsupported, or exceeds the number of nodes.
    #[error(
        "a group can have 1, 3, 5 or 7 replicas, each on one of the {nodes} nodes, but not {replicas}"
    )]
    InvalidReplicaCount {
        /// The requested number of replicas.
        replicas: usize,
        /// The number of nodes that are neither draining nor replaced.
        nodes: usize,
    },
}

impl Refusal {
    /// Returns advice for the operator on how to resolve the rejection.
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::NoChange => "nothing is left to do",
            Self::MetaGroup => "name another group: `sunstar ctl groups` lists them",
            Self::UnknownGroup(_) => "`sunstar ctl groups` lists the groups",
            Self::GroupLeaving(_) => {
                "name a group that stays, or take this one back: `sunstar ctl join GROUP`"
            }
            Self::NotLeaving(_) => "have it give its slots away first: `sunstar ctl leave`",
            Self::LastGroup => "add another one first: `sunstar ctl join`",
            Self::TooManyGroups => "have fewer, or have some leave first: `sunstar ctl leave`",
            Self::TooManyLanes { .. } => {
                "ask for as many lanes as there are replicas, or for fewer"
            }
            Self::UnknownNode(_) => "`sunstar ctl nodes` lists the nodes",
            Self::TooManyNodes => "remove one first: `sunstar ctl decommission`",
            Self::ZeroNode => "number nodes from 1",
            Self::LongAddress { .. } => "give the node a shorter name",
            Self::AddressTaken { .. } => "see which of the two is to listen there",
            Self::TooFewNodes { .. } => "let another node join first: `sunstar start --join`",
            Self::InvalidReplicaCount { .. } => {
                "choose another number, or let nodes join: `sunstar start --join`"
            }
            Self::Recovering => "the log of the leader of g0 says which groups it waits for",
            Self::NotDrained(_) => {
                "drain it first: `sunstar ctl drain`, or `decommission` for both"
            }
        }
    }
}

/// A compact summary of the command that started an epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeReason {
    /// Groups were added by [`Command::Join`].
    Join {
        /// The number of added groups.
        added_group_count: u32,
    },
    /// A group was added or taken back by [`Command::JoinGroup`].
    JoinGroup(GroupId),
    /// Groups were marked as leaving by [`Command::Leave`].
    Leave {
        /// The Raft groups that were newly marked to give up their slots and leave the cluster.
        leaving_groups: Vec<GroupId>,
    },
    /// Slots were moved by [`Command::Move`].
    Move {
        /// The number of slots that changed owner.
        slot_count: u32,
        /// The destination group.
        to: GroupId,
    },
    /// A node was added or given new addresses by [`Command::AddNode`].
    AddNode(NodeId),
    /// A node was marked as draining by [`Command::Drain`].
    Drain(NodeId),
    /// A node's drain was cancelled by [`Command::Undrain`].
    Undrain(NodeId),
    /// A drained node was removed by [`Command::RemoveNode`].
    RemoveNode(NodeId),
    /// A group that had left was removed from the map by [`Command::Forget`].
    Forget(GroupId),
    /// A manual membership change was recorded by [`Command::SetMembers`].
    SetMembers(GroupId),
    /// A preferred leader was chosen by [`Command::SetLeader`].
    SetLeader {
        /// The group whose preferred leader changed.
        group: GroupId,
        /// The new preferred leader.
        leader: NodeId,
    },
    /// The map was rebuilt after a lost quorum, by [`Master::finish_recovery`](super::Master::finish_recovery).
    Recover(LostSlots),
    /// The distribution of slots over groups was changed by [`Command::Arrange`].
    SetLayout(Layout),
    /// The placement policy was changed by [`Command::SetPolicy`]. Holds a description of the change.
    Policy(String),
    /// An automatic repair or balancing step ([`Command::Take`]), with a human-readable description.
    Step(String),
}

impl fmt::Display for ChangeReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Join { added_group_count: groups } => write!(f, "join {groups}"),
            Self::JoinGroup(group) => write!(f, "join {group}"),
            Self::Leave { leaving_groups: groups } => {
                write!(f, "leave")?;
                groups.iter().try_for_each(|group| write!(f, " {group}"))
            }
            Self::Move { slot_count: slots, to } => write!(f, "move {slots} slots to {to}"),
            Self::AddNode(node) => write!(f, "add node {node}"),
            Self::Drain(node) => write!(f, "drain {node}"),
            Self::Undrain(node) => write!(f, "undrain {node}"),
            Self::RemoveNode(node) => write!(f, "remove node {node}"),
            Self::Forget(group) => write!(f, "forget {group}"),
            Self::SetMembers(group) => write!(f, "members of {group} set by hand"),
            Self::SetLeader { group, leader } => write!(f, "{group} led by {leader} by hand"),
            Self::SetLayout(layout) => write!(f, "slots {layout}"),
            Self::Policy(words) | Self::Step(words) => f.write_str(words),
            Self::Recover(losses) => write!(f, "recovery; {losses}"),
        }
    }
}

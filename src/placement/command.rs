//! What is asked of the shard master, and why it may refuse.

use std::fmt;

use sunstar_base::limits::{ADDRESS_MAX, FIRST_NODES_MAX, NODES_MAX};
use sunstar_base::{GroupId, Incarnation, NodeId, Slot};

use super::{
    Action, Amendment, CatalogueChange, GROUPS_MAX, Layout, Losses, NodeInfo, PolicyChange, Step,
};

/// What an administrator asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// So many new groups, with an even share of the slots.
    Join {
        /// How many.
        groups: u32,
        /// How many lanes each is to have: so many of its members lead.
        lanes: u16,
        /// Which incarnation each node is, as far as is known; ascending.
        incarnations: Vec<(NodeId, Incarnation)>,
    },
    /// These groups are to own nothing; their slots go to the others.
    Leave {
        /// Which.
        groups: Vec<GroupId>,
    },
    /// These slots are to be this group's. The next join or leave evens out again.
    Move {
        /// Which.
        slots: Vec<Slot>,
        /// Whose they become.
        to: GroupId,
    },
    /// A new node; or one that is known, with other addresses.
    AddNode(NodeInfo),
    /// A node is to hold nothing.
    Drain(NodeId),
    /// A node that was to hold nothing may hold replicas again.
    Undrain(NodeId),
    /// A drained node belongs to the cluster no longer.
    RemoveNode(NodeId),
    /// A group that has left is listed no longer.
    Forget(GroupId),
    /// Somebody gave a group these members by hand, and it has them: the map takes note. Of those that may hold
    /// nothing others take the place.
    SetMembers {
        /// Which.
        group: GroupId,
        /// They.
        members: Vec<NodeId>,
        /// It had the members that the map gave it in this epoch before. Since then the map may have given it
        /// others: those count.
        since: u64,
    },
    /// Somebody had a member lead a group by hand: it is to lead from now on.
    SetLeader {
        /// The group, or from cluster version 6 on one of its lanes.
        group: GroupId,
        /// The member.
        leader: NodeId,
    },
    /// The slots are to be gathered or spread.
    Arrange(Layout),
    /// The same as `AddNode`, for a node in this zone.
    AddNodeIn(NodeInfo, String),
    /// The rules of placement change.
    SetPolicy(PolicyChange),
    /// The cluster takes a step by itself.
    Take(Step),
    /// The list of backups, or their schedule, changes.
    Catalogue(CatalogueChange),
    /// A command that changes the map, and then the amendment. Of an `Arrange` only the amendment moves slots.
    Amended(Box<Command>, Amendment),
}

impl Command {
    /// With the amendment, if there is one.
    #[must_use]
    pub fn amended(self, amendment: Option<Amendment>) -> Self {
        match amendment {
            Some(amendment) => Self::Amended(Box::new(self), amendment),
            None => self,
        }
    }

    /// Without an amendment.
    #[must_use]
    pub fn plain(&self) -> &Self {
        if let Self::Amended(plain, _) = self { plain } else { self }
    }

    /// Gives the groups that the cluster adds by itself the incarnations of the nodes.
    pub fn name_founders(&mut self, known: &[(NodeId, Incarnation)]) {
        match self {
            Self::Take(Step { action: Action::AddGroup { incarnations, .. }, .. }) => {
                known.clone_into(incarnations);
            }
            Self::Amended(plain, amendment) => {
                plain.name_founders(known);
                known.clone_into(&mut amendment.incarnations);
            }
            _ => {}
        }
    }

    /// Whether programs before cluster version 5 cannot read it, or would read another.
    pub fn needs_version_5(&self) -> bool {
        use Command::{AddNodeIn, Arrange, Catalogue, SetPolicy, Take};
        matches!(self.plain(), Arrange(_) | AddNodeIn(..) | SetPolicy(_) | Take(_) | Catalogue(_))
    }

    /// Whether it chooses the leader of a lane other than a group's first. Before cluster version 6 that is refused.
    pub const fn chooses_lane_leader(&self) -> bool {
        matches!(self, Self::SetLeader { group, .. } if group.lane() > 0)
    }
}

/// Why a command changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// All that the command asks for is so already, whoever saw to it. So whoever repeats a command whose
    /// answer was lost may take it for done; a `Join` alone asks for more each time.
    #[error("nothing would change")]
    NoChange,
    /// The meta group owns no slots and never leaves.
    #[error("g0 keeps the shard map: it owns no slots, and cannot leave")]
    MetaGroup,
    /// There is no such group.
    #[error("there is no {0}")]
    UnknownGroup(GroupId),
    /// The group is on its way out.
    #[error("{0} is leaving")]
    Leaving(GroupId),
    /// The group owns slots, or may be given some.
    #[error("{0} is not leaving")]
    NotLeaving(GroupId),
    /// No group would be left to own the slots.
    #[error("no group would be left to own the slots")]
    LastGroup,
    /// More groups than a cluster may have.
    #[error("a cluster has at most {GROUPS_MAX} groups")]
    TooManyGroups,
    /// Two lanes that one node leads are worth no more than one.
    #[error("{lanes} lanes, but a group would have {replicas} replicas: no more of them can lead")]
    TooManyLanes {
        /// How many were asked for.
        lanes: usize,
        /// How many members a group would have.
        replicas: usize,
    },
    /// There is no such node.
    #[error("there is no {0}")]
    UnknownNode(NodeId),
    /// More nodes than a cluster may have.
    #[error(
        "a cluster has at most {NODES_MAX} nodes, and {FIRST_NODES_MAX} under cluster version 1"
    )]
    TooManyNodes,
    /// Zero is never a node.
    #[error("0 is no node's id")]
    ZeroNode,
    /// No address is so long.
    #[error("an address of {length} bytes; at most {ADDRESS_MAX} are accepted")]
    LongAddress {
        /// Its bytes.
        length: usize,
    },
    /// Another node listens there.
    #[error("{node} listens on {address} already")]
    AddressTaken {
        /// Who does.
        node: NodeId,
        /// Where.
        address: String,
    },
    /// Groups would be left with fewer replicas.
    #[error("{group} would be left with {left} of its {replicas} replicas")]
    TooFewNodes {
        /// One of them.
        group: GroupId,
        /// How many it has.
        replicas: usize,
        /// How many there is room for.
        left: usize,
    },
    /// The node may hold replicas.
    #[error("{0} is not drained")]
    NotDrained(NodeId),
    /// Group 0 was recovered, and may have lost epochs that others know.
    #[error("the shard map changes again once the groups are reconciled after `recover-quorum`")]
    Recovering,
    /// The number of replicas is none that may be chosen, or there are too few nodes for it.
    #[error(
        "a group can have 1, 3, 5 or 7 replicas, each on one of the {nodes} nodes, but not {replicas}"
    )]
    Replicas {
        /// How many were asked for.
        replicas: usize,
        /// The nodes that are neither draining nor replaced.
        nodes: usize,
    },
}

impl Refusal {
    /// What whoever asked can do about it.
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::NoChange => "nothing is left to do",
            Self::MetaGroup => "name another group: `sunstar ctl groups` lists them",
            Self::UnknownGroup(_) => "`sunstar ctl groups` lists the groups",
            Self::Leaving(_) => "name a group that stays: `sunstar ctl groups` lists them",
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
            Self::Replicas { .. } => {
                "choose another number, or let nodes join: `sunstar start --join`"
            }
            Self::Recovering => "the log of the leader of g0 says which groups it waits for",
            Self::NotDrained(_) => {
                "drain it first: `sunstar ctl drain`, or `decommission` for both"
            }
        }
    }
}

/// Which command began an epoch, in little room.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// [`Command::Join`].
    Join {
        /// How many came.
        groups: u32,
    },
    /// [`Command::Leave`].
    Leave {
        /// Who had not been leaving before.
        groups: Vec<GroupId>,
    },
    /// [`Command::Move`].
    Move {
        /// How many changed hands.
        slots: u32,
        /// Whose they became.
        to: GroupId,
    },
    /// [`Command::AddNode`].
    AddNode(NodeId),
    /// [`Command::Drain`].
    Drain(NodeId),
    /// [`Command::Undrain`].
    Undrain(NodeId),
    /// [`Command::RemoveNode`].
    RemoveNode(NodeId),
    /// [`Command::Forget`].
    Forget(GroupId),
    /// [`Command::SetMembers`].
    SetMembers(GroupId),
    /// [`Command::SetLeader`].
    SetLeader {
        /// Of whom.
        group: GroupId,
        /// Who leads.
        leader: NodeId,
    },
    /// [`Master::reconcile`](super::Master::reconcile).
    Recover(Losses),
    /// [`Command::Arrange`].
    Arrange(Layout),
    /// [`Command::SetPolicy`], in words.
    Policy(String),
    /// [`Command::Take`], in words.
    Step(String),
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Join { groups } => write!(f, "join {groups}"),
            Self::Leave { groups } => {
                write!(f, "leave")?;
                groups.iter().try_for_each(|group| write!(f, " {group}"))
            }
            Self::Move { slots, to } => write!(f, "move {slots} slots to {to}"),
            Self::AddNode(node) => write!(f, "add node {node}"),
            Self::Drain(node) => write!(f, "drain {node}"),
            Self::Undrain(node) => write!(f, "undrain {node}"),
            Self::RemoveNode(node) => write!(f, "remove node {node}"),
            Self::Forget(group) => write!(f, "forget {group}"),
            Self::SetMembers(group) => write!(f, "members of {group} set by hand"),
            Self::SetLeader { group, leader } => write!(f, "{group} led by {leader} by hand"),
            Self::Arrange(layout) => write!(f, "slots {layout}"),
            Self::Policy(words) | Self::Step(words) => f.write_str(words),
            Self::Recover(losses) => write!(f, "recovery; {losses}"),
        }
    }
}

//! The admin API's requests to a group, and their responses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, Incarnation, Index, NodeId, Term};
use sunstar_raft::ReconfigureError;

/// An administrator's operation on one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "operation", rename_all = "kebab-case", deny_unknown_fields)]
pub enum GroupOperation {
    /// List the group's members.
    Members {},
    /// Add a node to the group.
    Add {
        /// The node to add.
        node: NodeId,
        /// Whether the node only receives the log, without a vote.
        #[serde(default)]
        learner: bool,
    },
    /// Remove a node from the group.
    Remove {
        /// The node to remove.
        node: NodeId,
    },
    /// Let a learner vote, once it has caught up.
    Promote {
        /// The learner to promote.
        node: NodeId,
    },
    /// Make these nodes the voters in one change, once the new ones have caught up and a majority of them can vote.
    /// Passing the current voters cancels a change that is still pending.
    Set {
        /// The new voters, in any order.
        voters: Vec<NodeId>,
    },
    /// Replace a member with a new incarnation of the same node.
    Replace {
        /// The member to replace.
        node: NodeId,
        /// The incarnation of the node's new data directory.
        incarnation: Incarnation,
    },
    /// Hand the leadership to a voter.
    Transfer {
        /// The voter that is to lead.
        node: NodeId,
    },
}

impl GroupOperation {
    /// Parses a request's body. Other crates call this so as not to compile the parser again.
    ///
    /// # Errors
    /// If the body is no operation.
    pub fn from_json(body: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(body)
    }
}

/// A group, as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMembers {
    /// The ID of the group.
    pub group: GroupId,
    /// The group's leader.
    pub leader: NodeId,
    /// The leader's term.
    pub term: Term,
    /// The last entry of the leader's log.
    pub last_index: Index,
    /// The last committed entry.
    pub commit_index: Index,
    /// Whether the configuration in the fields below is committed.
    pub committed: bool,
    /// The group's voting members.
    pub voters: Vec<NodeId>,
    /// The voters that a change in flight replaces.
    pub outgoing: Vec<NodeId>,
    /// Members that do not vote.
    pub learners: Vec<NodeId>,
    /// The future voters, once they have caught up.
    pub voters_next: Vec<NodeId>,
    /// Each member's expected incarnation (data directory ID), if the Raft configuration records one.
    pub incarnations: BTreeMap<NodeId, Incarnation>,
    /// The progress of each member's log.
    pub replicas: Vec<MemberProgress>,
    /// A database in which the group holds the key that marks an unfinished restore.
    pub restore_marker_database: Option<u8>,
}

/// The replication progress of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProgress {
    /// The member's node ID.
    pub node: NodeId,
    /// Whether the leader's node can reach the member.
    pub up: bool,
    /// The last entry up to which the member's log is known to equal the leader's, durably.
    pub match_index: Index,
    /// How many entries the member lacks.
    pub lag: u64,
}

/// The rejection of an admin operation, with its reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRefusal {
    /// The machine-readable reason.
    pub reason: GroupError,
    /// The human-readable explanation.
    pub message: String,
    /// What the operator can do about the refusal.
    pub remedy: String,
}

/// The reasons for which an admin operation is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GroupError {
    /// There is no such group.
    UnknownGroup,
    /// There is no such node.
    UnknownNode,
    /// The node cannot be reached.
    NodeDown,
    /// The node is still running with the incarnation that is to be replaced.
    NodeUp,
    /// The group's leader is unknown, cannot be reached, or is handing over.
    NoLeader,
    /// The leader has just been elected.
    NotReady,
    /// Another change is in flight.
    UnderWay,
    /// The operation would change nothing.
    NoChange,
    /// The node does not belong to the group.
    NotAMember,
    /// The node is no learner of the group.
    NotALearner,
    /// The node does not vote in the group.
    NotAVoter,
    /// The group would have no voter without this node.
    LastVoter,
    /// The operation is malformed or invalid.
    Invalid,
    /// The shard master has refused, for the reason in the message.
    Refused,
    /// The disk has no room to log the operation.
    NoRoom,
}

/// The result of an operation on a group.
pub type GroupAnswer = Result<GroupMembers, GroupRefusal>;

/// Converts Raft's reason for not beginning a change to a refusal.
pub(crate) fn reconfigure_refusal(error: &ReconfigureError) -> GroupRefusal {
    let reason = match error {
        ReconfigureError::NotLeader { .. } => GroupError::NoLeader,
        ReconfigureError::NotReady => GroupError::NotReady,
        ReconfigureError::UnderWay => GroupError::UnderWay,
        ReconfigureError::NoChange => GroupError::NoChange,
        ReconfigureError::Invalid(_) => GroupError::Invalid,
    };
    new_refusal(reason, error.to_string())
}

pub(crate) fn unknown_group_refusal(group: GroupId) -> GroupRefusal {
    new_refusal(GroupError::UnknownGroup, format!("there is no {group}"))
}

pub(crate) fn new_refusal(reason: GroupError, message: impl Into<String>) -> GroupRefusal {
    let remedy = match reason {
        GroupError::UnknownGroup => "`sunstar ctl groups` lists the groups",
        GroupError::UnknownNode => "`sunstar ctl nodes` lists the nodes",
        GroupError::NodeDown => "start the node, or see why the others cannot reach it",
        GroupError::NodeUp => "stop it first: what runs on its old data need not be replaced",
        GroupError::NoLeader => {
            "ask again shortly; if it stays so, most of its voters are down or cut off: start them"
        }
        GroupError::NotReady => "ask again shortly",
        GroupError::UnderWay => {
            "wait until it is done; one that waits for a node is undone by `sunstar ctl group set` to \
             the present voters"
        }
        GroupError::NoChange => "nothing is left to do",
        GroupError::NotAMember => "`sunstar ctl group members` lists who does",
        GroupError::NotALearner => "add it as a learner first, or as a voter at once",
        GroupError::NotAVoter => "let it vote first: `sunstar ctl group add` or `promote`",
        GroupError::LastVoter => "add another voter first",
        GroupError::Invalid => "see `sunstar ctl --help`",
        GroupError::Refused => "see what the message says",
        GroupError::NoRoom => "make room on the disk, or ask another node",
    };
    GroupRefusal { reason, message: message.into(), remedy: remedy.to_owned() }
}

impl GroupRefusal {
    /// Replaces the default remedy for the refusal's reason.
    pub(crate) fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), ..self }
    }
}

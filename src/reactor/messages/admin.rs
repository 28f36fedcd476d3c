//! What is asked of a group, and what it answers, as the administration port has it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sunstar_base::{GroupId, Incarnation, Index, NodeId, Term};
use sunstar_raft::ReconfigureError;

/// What is asked of a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "operation", rename_all = "kebab-case", deny_unknown_fields)]
pub enum GroupOperation {
    /// Who belongs to it?
    Members {},
    /// Take a node in.
    Add {
        /// The node.
        node: NodeId,
        /// It is to receive the log only, and not to vote.
        #[serde(default)]
        learner: bool,
    },
    /// Put a node out.
    Remove {
        /// The node.
        node: NodeId,
    },
    /// Let a learner vote, once it has caught up.
    Promote {
        /// The node.
        node: NodeId,
    },
    /// Make these the voters, all in one change, once the new ones among them have caught up and a majority
    /// of them can decide. The present voters undo a change that waits for that.
    Set {
        /// The nodes, in any order.
        voters: Vec<NodeId>,
    },
    /// Put another incarnation of a node in the place of the one that is a member.
    Replace {
        /// The node.
        node: NodeId,
        /// What its new data directory is.
        incarnation: Incarnation,
    },
    /// Hand the leadership to a voter.
    Transfer {
        /// The node.
        node: NodeId,
    },
}

impl GroupOperation {
    /// Parses a request's body. Other crates call this so as not to compile the parser again.
    ///
    /// # Errors
    /// If it is no operation.
    pub fn from_json(body: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(body)
    }
}

/// A group, as its leader sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMembers {
    /// The group.
    pub group: GroupId,
    /// Who leads.
    pub leader: NodeId,
    /// The term.
    pub term: Term,
    /// The last entry of its log.
    pub last_index: Index,
    /// The last committed entry.
    pub commit_index: Index,
    /// Whether the members below are committed.
    pub committed: bool,
    /// The voters.
    pub voters: Vec<NodeId>,
    /// The voters that a change under way replaces.
    pub outgoing: Vec<NodeId>,
    /// Members that do not vote.
    pub learners: Vec<NodeId>,
    /// The voters to be, once they have caught up.
    pub voters_next: Vec<NodeId>,
    /// Which incarnation of a member counts, where that is told.
    pub incarnations: BTreeMap<NodeId, Incarnation>,
    /// How far each member is.
    pub replicas: Vec<MemberProgress>,
}

/// How far a member's log is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberProgress {
    /// The member.
    pub node: NodeId,
    /// Whether the leader's node can reach it.
    pub up: bool,
    /// Up to where its log is known to equal the leader's, durably.
    pub match_index: Index,
    /// Entries it lacks.
    pub lag: u64,
}

/// Why something was not begun.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupRefusal {
    /// The reason, for programs.
    pub reason: GroupReason,
    /// The reason, for people.
    pub message: String,
    /// What to do about it.
    pub remedy: String,
}

/// Reasons for not beginning something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum GroupReason {
    /// There is no such group.
    UnknownGroup,
    /// There is no such node.
    UnknownNode,
    /// The node cannot be reached.
    NodeDown,
    /// The node is there, as the incarnation that is to be replaced.
    NodeUp,
    /// Nobody is known to lead the group, or it cannot be reached, or it is handing over.
    NoLeader,
    /// The leader has just been elected.
    NotReady,
    /// Another change is under way.
    UnderWay,
    /// It is so already.
    NoChange,
    /// The node does not belong to the group.
    NotAMember,
    /// The node is no learner of the group.
    NotALearner,
    /// The node does not vote in the group.
    NotAVoter,
    /// Without this node nobody would vote.
    LastVoter,
    /// What is asked for makes no sense.
    Invalid,
    /// The shard master says why.
    Refused,
    /// The disk has no room to take note of it.
    NoRoom,
}

/// What became of a request.
pub type GroupAnswer = Result<GroupMembers, GroupRefusal>;

/// Why Raft did not begin a change.
pub(crate) fn not_changed(error: &ReconfigureError) -> GroupRefusal {
    let reason = match error {
        ReconfigureError::NotLeader { .. } => GroupReason::NoLeader,
        ReconfigureError::NotReady => GroupReason::NotReady,
        ReconfigureError::UnderWay => GroupReason::UnderWay,
        ReconfigureError::NoChange => GroupReason::NoChange,
        ReconfigureError::Invalid(_) => GroupReason::Invalid,
    };
    refusal(reason, error.to_string())
}

pub(crate) fn unknown_group(group: GroupId) -> GroupRefusal {
    refusal(GroupReason::UnknownGroup, format!("there is no {group}"))
}

pub(crate) fn refusal(reason: GroupReason, message: String) -> GroupRefusal {
    let remedy = match reason {
        GroupReason::UnknownGroup => "`sunstar ctl groups` lists the groups",
        GroupReason::UnknownNode => "`sunstar ctl nodes` lists the nodes",
        GroupReason::NodeDown => "start the node, or see why the others cannot reach it",
        GroupReason::NodeUp => "stop it first: what runs on its old data need not be replaced",
        GroupReason::NoLeader => {
            "ask again shortly; if it stays so, most of its voters are down or cut off: start them"
        }
        GroupReason::NotReady => "ask again shortly",
        GroupReason::UnderWay => {
            "wait until it is done; one that waits for a node is undone by `sunstar ctl group set` to \
             the present voters"
        }
        GroupReason::NoChange => "nothing is left to do",
        GroupReason::NotAMember => "`sunstar ctl group members` lists who does",
        GroupReason::NotALearner => "add it as a learner first, or as a voter at once",
        GroupReason::NotAVoter => "let it vote first: `sunstar ctl group add` or `promote`",
        GroupReason::LastVoter => "add another voter first",
        GroupReason::Invalid => "see `sunstar ctl --help`",
        GroupReason::Refused => "see what the message says",
        GroupReason::NoRoom => "make room on the disk, or ask another node",
    };
    GroupRefusal { reason, message, remedy: remedy.to_owned() }
}

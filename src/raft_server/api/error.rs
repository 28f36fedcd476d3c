//! Why a request failed, and whether it may still have taken effect.

use sunstar_base::{GroupId, NodeId};

use super::members::{Address, Members};
use super::storage_error::StorageError;

/// The error of a failed request. The variant says whether the request is safe to retry.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The request was rejected: it had no effect, and will have none.
    #[error("{0}")]
    Rejected(Reason),
    /// The outcome is unknown: the request may have taken effect, or may do so later, at most once.
    #[error("the outcome is unknown: {0}")]
    Unknown(Reason),
}

impl Error {
    /// Returns why the request failed.
    pub fn reason(&self) -> &Reason {
        let (Self::Rejected(reason) | Self::Unknown(reason)) = self;
        reason
    }

    /// Whether the failed request may nevertheless have taken effect.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Unknown(_))
    }
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Self {
        Self::Rejected(Reason::Config(error))
    }
}

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        Self::Rejected(Reason::Storage(error))
    }
}

/// Why a call failed, or why a server stopped.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Reason {
    /// `request_timeout` has passed.
    #[error(
        "no leader with a majority answered in time: check that most voters run and reach each other"
    )]
    TimedOut,
    /// `request_timeout` has passed, and this server with empty storage has not found its group.
    #[error(
        "this server has not found its group yet: a new group needs all its founders running, and a joiner \
         needs a contact that is a member. The status names the founders that have not answered"
    )]
    NotFound,
    /// The pending requests have reached `pending_bytes_max`.
    #[error("too many calls wait: await some answers first, or raise pending_bytes_max")]
    Overloaded,
    /// This host's disk is full, or no majority of voters has free disk space.
    #[error(
        "the disk of this host, or of too many voters, is full: free some space, or call another member"
    )]
    DiskFull,
    /// The command is larger than [`COMMAND_BYTES_MAX`](crate::COMMAND_BYTES_MAX).
    #[error("a command of {bytes} bytes is larger than the limit of {max}: split it")]
    #[non_exhaustive]
    TooLarge {
        /// The command's size.
        bytes: usize,
        /// The maximum command size, in bytes.
        max: usize,
    },
    /// This server caught up by installing a snapshot, so the results of its pending commands are unknown.
    #[error("this server caught up by a snapshot, which holds no results")]
    SnapshotInstalled,
    /// A later membership or leader change replaced this change before it completed.
    #[error("a later change took its place")]
    Superseded,
    /// The leader's state machine has refused a change of the members, or this joining host, with this error.
    #[error("the state machine has vetoed the change: {0}")]
    Vetoed(String),
    /// A conditional membership change failed because the current members, given here, are not the expected ones.
    #[error("the members are {0}, which the change did not expect: decide again from those")]
    MembersDiffer(Members),
    /// This host deleted its copy of the group, which continued with these members. It will not create the group again.
    #[error(
        "the group went on with {0} when this host deleted its copy: call those. To found a new group of this ID, \
         call Host::forget first"
    )]
    Moved(Members),
    /// This host is not a member of the group.
    #[error("this host is not a member of the group: call a member, or have one add this host")]
    NotAMember,
    /// The target of a leadership transfer does not respond.
    #[error("{0} does not answer")]
    Unreachable(NodeId),
    /// The storage has no data of the group to salvage.
    #[error("this host's storage has nothing of the group")]
    NothingStored,
    /// The server or its host was stopped.
    #[error("the server has stopped, or its thread has panicked")]
    Stopped,
    /// A setting or an argument is wrong.
    #[error(transparent)]
    Config(ConfigError),
    /// The storage failed, or is damaged.
    #[error(transparent)]
    Storage(StorageError),
    /// [`StateMachine::restore`](crate::StateMachine::restore) returned this error.
    #[error("the state machine cannot read a snapshot: {0}")]
    Restore(String),
    /// A [`DiskStateMachine`](crate::DiskStateMachine) has failed, or does not belong to this host's log.
    #[error("the state machine cannot be used: {0}")]
    Machine(String),
    /// A panic, with its message. A panic in a query fails only that query; any other panic stops the host.
    #[error("a panic: {0}")]
    Panicked(String),
    /// An entry or snapshot was written by a newer version of this library, and cannot be decoded.
    #[error("the group's data cannot be read ({0}): upgrade this program")]
    Unreadable(String),
    /// This server created a group alone, but an older group with the same ID turned out to have it as a member.
    #[error(
        "{0} belongs to another group of this ID, which lists this host: it seems that this host lost its storage. \
         Save what was written here since, empty the storage, and start with GroupConfig::join"
    )]
    RivalGroup(NodeId),
    /// The operating system refused a thread, an `io_uring` or a socket.
    #[error("{0}")]
    System(String),
}

/// An invalid setting or argument.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// Node IDs begin at 1.
    #[error("a node's ID cannot be 0: count from 1")]
    NodeZero,
    /// An address is empty or too long.
    #[error("an address has {bytes} bytes, and must have 1 to {}", Address::BYTES_MAX)]
    AddressLength {
        /// The address's length, in bytes.
        bytes: usize,
    },
    /// The transport can never reach an address.
    #[error("the address \"{address}\" is malformed: {rule}")]
    #[non_exhaustive]
    AddressForm {
        /// The rejected address.
        address: Address,
        /// The format that the transport requires.
        rule: String,
    },
    /// Two groups on this host would have different addresses for the same node ID.
    #[error(
        "{node} is at {address} in this host's group {group}: list that address, or give the other host an ID of its own"
    )]
    #[non_exhaustive]
    SharedNode {
        /// The conflicting node ID.
        node: NodeId,
        /// The address at which `group`, another group on this host, already knows the node.
        address: Address,
        /// The other group on this host that has the node as a member.
        group: GroupId,
    },
    /// An import would replace this host's copy of a group.
    #[error("this host has data of {0}: import under another ID, or delete that data first")]
    Stored(GroupId),
    /// A member in a list is not `ID=ADDRESS`.
    #[error("{0:?} is no member: write it as 1=host:port, or as learner:1=host:port")]
    MemberSyntax(String),
    /// A group would have no voter.
    #[error("a group needs at least one voter")]
    NoVoters,
    /// A group would have too many members.
    #[error("a group cannot have {count} members: the limit is {max}")]
    TooManyMembers {
        /// The requested number of members.
        count: usize,
        /// The maximum number of members in a group.
        max: usize,
    },
    /// A list names one node twice.
    #[error("{0} is listed twice")]
    ListedTwice(NodeId),
    /// Two members would have one address.
    #[error("{} and {} both have the address {address}", nodes[0], nodes[1])]
    SharedAddress {
        /// The IDs of the two members that share the address.
        nodes: [NodeId; 2],
        /// The address that the two members share.
        address: Address,
    },
    /// The group's initial members do not include this host.
    #[error("{node} is not among the founders {members}: add it there, or use GroupConfig::join")]
    NotAFounder {
        /// This host's node ID.
        node: NodeId,
        /// The group's initial members.
        members: Members,
    },
    /// The group lists this host's ID with another address.
    #[error(
        "the group lists {node} at {listed}, but this host's address is {own}: use that address, change it in \
         the group, or take another ID"
    )]
    OtherAddress {
        /// This host's node ID.
        node: NodeId,
        /// The address in the group's member list.
        listed: Address,
        /// The address in this host's configuration.
        own: Address,
    },
    /// Another founding member was configured with a different member list or lane count.
    #[error(
        "{node} wants to found the group with {members} and {lanes} lane(s): give all founders the same"
    )]
    FoundersDiffer {
        /// The founding member whose configuration differs.
        node: NodeId,
        /// The conflicting member list with which another of the group's initial servers was configured.
        members: Members,
        /// The number of parallel Raft logs (lanes) that the other initial member was configured with.
        lanes: u16,
    },
    /// The group's ID is too large.
    #[error("a group's ID must be below {end}, not {id}")]
    GroupId {
        /// The rejected group ID.
        id: u32,
        /// The exclusive upper bound of group IDs.
        end: u32,
    },
    /// The number of lanes is out of range.
    #[error("a group can have 1 to {max} lanes, not {lanes}")]
    Lanes {
        /// The requested number of lanes.
        lanes: u16,
        /// The maximum number of lanes in a group.
        max: u16,
    },
    /// The group was created with a different number of parallel Raft logs (lanes) than was requested.
    #[error("the group was founded with {founded} lane(s), and cannot change to {asked}")]
    LanesDiffer {
        /// The number of parallel Raft logs (lanes) that the group was created with.
        founded: u16,
        /// The requested number of lanes.
        asked: u16,
    },
    /// The group has no such lane.
    #[error("the group has no lane {lane}: its lanes are 0 to {}", lanes - 1)]
    NoSuchLane {
        /// The requested lane number.
        lane: u16,
        /// The number of parallel Raft logs (lanes) that the group has.
        lanes: u16,
    },
    /// Only a voter can lead.
    #[error("{0} is not a voter of the group")]
    NotAVoter(NodeId),
    /// A server of this group is already running on the host.
    #[error("{0} runs on this host: stop it first")]
    Running(GroupId),
    /// A field of [`HostConfig`](crate::HostConfig) is out of range.
    #[error("{setting} must be {rule}")]
    Setting {
        /// The name of the `HostConfig` field that is out of range.
        setting: &'static str,
        /// The constraint that the value violates.
        rule: &'static str,
    },
}

impl From<StorageError> for Reason {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

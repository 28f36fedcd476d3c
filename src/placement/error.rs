//! Validation errors of a shard map and of the shard master's stored state.

use sunstar_base::limits::{ADDRESS_MAX, NODES_MAX};
use sunstar_base::{GroupId, NodeId, SLOT_COUNT};

/// Why a shard map cannot be made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// The list of nodes is empty.
    #[error("no nodes: a cluster needs at least one")]
    NoNodes,
    /// Node ID 0 is reserved.
    #[error("node id 0 is reserved: number nodes from 1")]
    ZeroNode,
    /// Two nodes share an id.
    #[error("node {0} is listed twice")]
    DuplicateNode(NodeId),
    /// More nodes than a cluster may have.
    #[error("{0} nodes, but a cluster has at most {NODES_MAX}")]
    TooManyNodes(usize),
    /// A node's address is too long to be resolved.
    #[error("an address of node {node} has {length} bytes; {ADDRESS_MAX} are accepted")]
    LongAddress {
        /// The node whose address is too long.
        node: NodeId,
        /// The length of the address in bytes.
        length: usize,
    },
    /// No group would own the slots.
    #[error("no groups: at least one must own the slots")]
    NoGroups,
    /// More groups than slots.
    #[error("{0} groups, but there are only {SLOT_COUNT} slots to own")]
    TooManyGroups(u32),
    /// A data group has ID 0, which is reserved for the meta group.
    #[error("group 0 is reserved for the shard master: number groups from 1")]
    ZeroGroup,
    /// The shard master's group has an ID other than 0.
    #[error("the shard master's group is group 0, not {0}")]
    InvalidMetaId(GroupId),
    /// Two groups share an id.
    #[error("group {0} is listed twice")]
    DuplicateGroup(GroupId),
    /// A group without members.
    #[error("group {0} has no members")]
    NoMembers(GroupId),
    /// A group names a node that is not listed.
    #[error("group {group} names node {node}, which is not listed")]
    UnknownNode {
        /// The group that names the unlisted node.
        group: GroupId,
        /// The node that is not listed.
        node: NodeId,
    },
    /// A group records a data directory ID (incarnation) for a node that was not one of its initial members.
    #[error("group {group} began with a disk of node {node}, which is not among its founders")]
    NotAFounder {
        /// The invalid group: it lists a data directory ID for a node that is not one of its initial members.
        group: GroupId,
        /// The node that was not an initial member.
        node: NodeId,
    },
    /// The preferred leader holds no replica.
    #[error("group {group} is to be led by node {node}, which is not among its members")]
    LeaderNotMember {
        /// The group whose preferred leader is not a member.
        group: GroupId,
        /// The preferred leader.
        node: NodeId,
    },
    /// An extra Raft log (lane) belongs to no listed group, skips a lane number, or has other members than its group.
    #[error("{0} is not where the group is that it is a lane of")]
    InvalidLane(GroupId),
    /// A node is marked as draining, but is not in the shard map's list of nodes.
    #[error("node {0} is draining, but it is not listed")]
    UnknownDraining(NodeId),
    /// An unlisted group is marked as leaving.
    #[error("group {0} is leaving, but it is not listed")]
    UnknownLeaving(GroupId),
    /// A slot belongs to no listed group, or to several.
    #[error("slot {0} does not belong to exactly one listed group")]
    BadOwner(u16),
    /// The epoch is 0 or implausibly large.
    #[error("no map has the epoch {0}")]
    InvalidEpoch(u64),
    /// The map's record of the slots that moved in this epoch is invalid.
    #[error("what is said to have changed hands in epoch {0} cannot be")]
    BadHandover(u64),
    /// The stored history has a gap, or does not lead to the latest map.
    #[error("what is remembered of epoch {0} does not fit the epoch after it")]
    InvalidHistory(u64),
    /// A group has an ID that has not been allocated yet.
    #[error("the next group would be {next}, but there is a group {group} already")]
    UnallocatedGroupId {
        /// The ID that the next new group would get.
        next: GroupId,
        /// The highest existing group ID.
        group: GroupId,
    },
}

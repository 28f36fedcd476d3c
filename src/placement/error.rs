//! What can be wrong with a map, or with the shard master's stored state.

use sunstar_base::limits::{ADDRESS_MAX, NODES_MAX};
use sunstar_base::{GroupId, NodeId, SLOT_COUNT};

/// Why a shard map cannot be made.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// The list of nodes is empty.
    #[error("no nodes: a cluster needs at least one")]
    NoNodes,
    /// Zero is never a node.
    #[error("node id 0 is reserved: number nodes from 1")]
    ZeroNode,
    /// Two nodes share an id.
    #[error("node {0} is listed twice")]
    DuplicateNode(NodeId),
    /// More nodes than a cluster may have.
    #[error("{0} nodes, but a cluster has at most {NODES_MAX}")]
    TooManyNodes(usize),
    /// An address longer than any that can be looked up.
    #[error("an address of node {node} has {length} bytes; {ADDRESS_MAX} are accepted")]
    LongAddress {
        /// The node.
        node: NodeId,
        /// Bytes of the address.
        length: usize,
    },
    /// No group would own the slots.
    #[error("no groups: at least one must own the slots")]
    NoGroups,
    /// More groups than slots.
    #[error("{0} groups, but there are only {SLOT_COUNT} slots to own")]
    TooManyGroups(u32),
    /// Group 0 is the meta group's.
    #[error("group 0 is reserved for the shard master: number groups from 1")]
    ZeroGroup,
    /// The shard master's group has another id.
    #[error("the shard master's group is group 0, not {0}")]
    NotMeta(GroupId),
    /// Two groups share an id.
    #[error("group {0} is listed twice")]
    DuplicateGroup(GroupId),
    /// A group without members.
    #[error("group {0} has no members")]
    NoMembers(GroupId),
    /// A group names a node that is not listed.
    #[error("group {group} names node {node}, which is not listed")]
    UnknownNode {
        /// The group.
        group: GroupId,
        /// The node that is not listed.
        node: NodeId,
    },
    /// An incarnation of a node is named that did not found the group.
    #[error("group {group} began with a disk of node {node}, which is not among its founders")]
    NotAFounder {
        /// The group.
        group: GroupId,
        /// The node.
        node: NodeId,
    },
    /// The preferred leader holds no replica.
    #[error("group {group} is to be led by node {node}, which is not among its members")]
    LeaderNotMember {
        /// The group.
        group: GroupId,
        /// The preferred leader.
        node: NodeId,
    },
    /// A lane of no listed group, one behind a number that no lane has, or one that is held by others than its
    /// group.
    #[error("{0} is not where the group is that it is a lane of")]
    LaneElsewhere(GroupId),
    /// A node is to hold nothing that is not listed.
    #[error("node {0} is draining, but it is not listed")]
    UnknownDraining(NodeId),
    /// A group is to own nothing that is not listed.
    #[error("group {0} is leaving, but it is not listed")]
    UnknownLeaving(GroupId),
    /// A slot belongs to no listed group, or to several.
    #[error("slot {0} does not belong to exactly one listed group")]
    SlotOwners(u16),
    /// Epochs are counted from 1, and never so far.
    #[error("no map has the epoch {0}")]
    Epoch(u64),
    /// What a map says of who had what before is nothing that can have been.
    #[error("what is said to have changed hands in epoch {0} cannot be")]
    Handover(u64),
    /// The epochs that a master remembers are not consecutive, or do not lead to its latest.
    #[error("what is remembered of epoch {0} does not fit the epoch after it")]
    Past(u64),
    /// A group has an id that was never given.
    #[error("the next group would be {next}, but there is a group {group} already")]
    NextGroup {
        /// The id to be given next.
        next: GroupId,
        /// The highest there is.
        group: GroupId,
    },
}

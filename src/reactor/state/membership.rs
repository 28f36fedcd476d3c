//! Whether a replica belongs on this core (`members::presence`).

use sunstar_base::{Index, NodeId, Term, Time};

/// Tracks whether a replica should stay on this node, and where the shard map places its group.
#[derive(Default)]
pub(crate) struct Membership {
    /// Whether the replica is on this core, or about to leave it.
    pub presence: Presence,
    /// The facts last used to decide whether the replica stays on this node. A change triggers a new decision.
    pub last_presence_inputs: Option<PresenceInputs>,
    /// Identifies what this replica last told other nodes about its group's members and leader: the configuration's log
    /// index, the leader's term, and the term of the last committed entry.
    pub last_announced: (Index, Term, Term),
    /// When all nodes were last queried for the group's members and leader.
    pub location_queried_at: Time,
    /// Since when the replica has been looking for a leader.
    pub leaderless_since: Option<Time>,
    /// The shard map epoch in which the group was assigned its current members.
    pub assigned_in_epoch: u64,
    /// The members that the map names, ascending; empty if it no longer lists the group.
    pub members_in_shard_map: Vec<NodeId>,
}

impl Membership {
    /// Whether this node hosts the replica, and is not about to remove it.
    pub(crate) fn is_staying(&self) -> bool {
        self.presence == Presence::Hosted
    }

    /// Whether the map has changed the group's members since `epoch`.
    pub(crate) const fn was_assigned_after(&self, epoch: u64) -> bool {
        epoch < self.assigned_in_epoch
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Presence {
    #[default]
    Hosted,
    /// The replica is here but not a member of its group. It is retired unless it becomes a member.
    NonMember {
        /// When a leader last contacted the replica. A replica that is still being caught up must not be retired.
        last_contact_at: Time,
    },
    /// The replica has left. Its retirement is being logged, and its snapshot files removed.
    DeletingReplica,
    /// The replica is deleted. Only its entry in the core's replica list remains, with its term and vote.
    ReplicaDeleted,
}

/// The facts that decide whether a replica with a committed configuration stays on this core or is deleted. They change
/// only with elections and membership, and the decision is repeated only when they do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PresenceInputs {
    /// The index of the configuration in force, which is committed.
    pub configuration_index: Index,
    pub is_leader: bool,
    /// The change counter of the core's directory of group members and leaders, which also tracks the shard map.
    pub group_directory_revision: u64,
}

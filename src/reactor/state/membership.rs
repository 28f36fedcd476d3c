//! Whether a replica belongs on this core (`members::presence`).

use sunstar_base::{Index, NodeId, Term, Time};

/// Whether one replica belongs here, and where the map places its group.
#[derive(Default)]
pub(crate) struct Membership {
    /// Whether the replica is on this core, or about to leave it.
    pub presence: Presence,
    /// The inputs from which `presence` was last decided.
    pub judged_on: Option<PresenceInputs>,
    /// What the replica last announced of its group: the configuration's index, the leader's term,
    /// and the term of the last committed entry.
    pub told: (Index, Term, Term),
    /// When all nodes were last asked where the group is.
    pub asked_at: Time,
    /// Since when the replica has been looking for a leader.
    pub seeks_since: Option<Time>,
    /// The epoch since which the map names the group's present members.
    pub epoch: u64,
    /// The members that the map names, ascending; empty if it no longer lists the group.
    pub placed: Vec<NodeId>,
}

impl Membership {
    /// Whether the replica is here and not about to leave.
    pub(crate) fn stays(&self) -> bool {
        self.presence == Presence::Here
    }

    /// Since which epoch the map names the group's present members.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Notes that the replica has left, but its snapshot files are not deleted yet.
    pub(crate) fn become_going(&mut self) {
        self.presence = Presence::Going;
    }

    /// Notes that only the replica's term and vote are left here.
    pub(crate) fn become_absent(&mut self) {
        self.presence = Presence::Absent;
    }
}

/// Whether a replica is on this core.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The replica is here, and a member of its group.
    #[default]
    Here,
    /// The replica is here but no member of its group, and goes unless that changes.
    Leaving {
        /// When a leader last wrote to the replica: one that is being brought up to date is not
        /// about to leave.
        since: Time,
    },
    /// The replica has left. Its retirement is being logged, and its snapshot files removed.
    Going,
    /// The replica is gone. Its place in the tables is kept, with its term and vote.
    Absent,
}

/// The inputs that decide whether a replica belongs here, once its configuration is committed. They
/// change only with elections and members, so comparing them spares the decision in most turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PresenceInputs {
    /// The index of the configuration in force, which is committed.
    pub configuration: Index,
    pub leads: bool,
    /// The revision of the directory, which follows the shard map.
    pub directory: u64,
}

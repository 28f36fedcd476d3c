//! Whether a replica belongs on this core (`members::presence`).

use sunstar_base::{Index, NodeId, Term, Time};

/// Whether one replica belongs here, and where the map places its group.
#[derive(Default)]
pub(crate) struct Membership {
    /// Whether it is here; see there.
    pub presence: Presence,
    /// What it was last decided on whether it belongs here.
    pub judged_on: Option<Grounds>,
    /// What was told last of where the group is: the configuration's index, the leader's term, and that of
    /// the last committed entry.
    pub told: (Index, Term, Term),
    /// When all nodes were last asked where the group is.
    pub asked_at: Time,
    /// Since which epoch the map names the members that it does.
    pub epoch: u64,
    /// Those members, ascending; nobody if there is no such group any more.
    pub placed: Vec<NodeId>,
}

impl Membership {
    /// Whether it is here and not about to leave.
    pub(crate) fn stays(&self) -> bool {
        self.presence == Presence::Here
    }

    /// Since which epoch the map names the group's present members.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// It has left, but its snapshot files are not deleted yet.
    pub(crate) fn become_going(&mut self) {
        self.presence = Presence::Going;
    }

    /// Only its term and vote are here.
    pub(crate) fn become_absent(&mut self) {
        self.presence = Presence::Absent;
    }
}

/// Whether a replica is here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Presence {
    /// It is.
    #[default]
    Here,
    /// It is, but is no member of its group, and goes unless that changes.
    Leaving {
        /// Since when no leader wrote to it: one that is being brought up to date is not about to leave.
        since: Time,
    },
    /// It is not: the disk is being told.
    Going,
    /// It is not: the group's place in the tables is kept, with term and vote.
    Absent,
}

/// What decides whether a replica belongs here, once its group's members are certain. It changes with elections and
/// with members, while replicas have something to do in every turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Grounds {
    /// Where the configuration in force stands in the log: it is committed.
    pub configuration: Index,
    pub leads: bool,
    /// The directory's, which follows the shard map.
    pub directory: u64,
}

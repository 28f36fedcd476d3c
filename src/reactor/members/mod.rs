//! Which nodes hold each group, and which replicas this core therefore hosts.
//!
//! Owns the `directory`, each replica's [`Membership`] and the core's [`Reviews`]. Offers to create and retire replicas
//! (`presence`), to find a group (`whereabouts`), and to change its members for the map (`following`) or for an
//! administrator (`operations`, `replacement`).

pub(crate) mod directory;
mod following;
pub(crate) mod operations;
pub(crate) mod presence;
pub(crate) mod replacement;
pub(crate) mod whereabouts;

use sunstar_base::{Index, NodeId, Term, Time};

/// Whether one replica belongs here, and where the map places its group.
#[derive(Default)]
pub(crate) struct Membership {
    /// Whether it is here; see there.
    presence: Presence,
    /// What it was last decided on whether it belongs here.
    judged_on: Option<Grounds>,
    /// What was told last of where the group is: the configuration's index, the leader's term, and that of
    /// the last committed entry.
    told: (Index, Term, Term),
    /// When all nodes were last asked where the group is.
    asked_at: Time,
    /// Since which epoch the map names the members that it does.
    epoch: u64,
    /// Those members, ascending; nobody if there is no such group any more.
    placed: Vec<NodeId>,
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

/// When the core reviews its groups' members.
pub(crate) struct Reviews {
    /// When to look for replicas that are to go.
    departures_at: Option<Time>,
    /// When members are compared with the map's; never while all are as they ought to be.
    members_at: Option<Time>,
}

impl Reviews {
    pub(crate) fn new(now: Time) -> Self {
        Self { departures_at: None, members_at: Some(now) }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.departures_at.into_iter().chain(self.members_at).min()
    }
}

/// Whether a replica is here.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Presence {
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
struct Grounds {
    /// Where the configuration in force stands in the log: it is committed.
    configuration: Index,
    leads: bool,
    /// The directory's, which follows the shard map.
    directory: u64,
}

//! Which nodes hold each group, and which replicas this core therefore hosts.

pub(crate) mod directory;
mod following;
mod operations;
pub(crate) mod presence;
mod replacement;
mod whereabouts;

use sunstar_base::{Index, Time};

/// Whether a replica is here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// It is.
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
    configuration: Index,
    leads: bool,
    /// The directory's, which follows the shard map.
    directory: u64,
}

//! How much the cluster lets a node hold, and what has to be evicted for it (`memory::evicting`).

use sunstar_base::eviction::Eviction;
use sunstar_base::{Index, Term, Time};

/// A core's part.
#[derive(Debug, Default)]
pub(crate) struct Pressure {
    /// The cluster's settings.
    pub rule: Option<Eviction>,
    pub maxmemory: Option<u64>,
    /// They are new, and the replicas have not been told.
    pub is_changed: bool,
    /// A command waits for so many free bytes, until then.
    pub wanted: Option<(u64, Time)>,
    /// The node holds too much, or a replica has keys to evict.
    pub is_active: bool,
    /// That is not looked at again before.
    pub review_at: Time,
}

impl Pressure {
    pub(crate) fn wanted_bytes(&self) -> u64 {
        self.wanted.map_or(0, |(bytes, _)| bytes)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        if self.is_changed { Some(Time(0)) } else { self.is_active.then_some(self.review_at) }
    }
}

/// A leader's part.
#[derive(Debug, Default)]
pub(crate) struct Evicting {
    /// The least size that a member has asked for since the last victims were chosen.
    pub target: Option<u64>,
    /// The entry that names those.
    pub proposed: (Term, Index),
    /// While one entry cannot name enough: the least size that the state has had.
    pub behind_at: Option<u64>,
    /// It has grown beyond that, so commands wait.
    pub holds_commands: bool,
}

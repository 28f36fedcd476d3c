//! The last entry that is part of a state, and the version that it gives to the keys it changes.

use sunstar_base::{ClusterVersion, GroupId, Index, Term, WallTime};
use sunstar_store::slots::Moment;
use sunstar_store::table::VERSION_END;

use crate::planted::{PlantedBug, is_planted};

/// The last entry that is part of a state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Applied {
    /// The entry's index. Increases.
    pub(crate) index: Index,
    /// The entry's term. Never decreases.
    pub(crate) term: Term,
    /// The latest time stamp so far. Never decreases.
    pub(crate) timestamp: WallTime,
    /// The time by which keys expire: the latest time stamp or, in cluster version 1, the time of a group from which a slot
    /// has come. Never decreases, and is not below `timestamp`.
    pub(crate) clock: WallTime,
    /// The cluster version of the next entry. Never decreases.
    pub(crate) version: ClusterVersion,
    /// The offset from log time to the date, in microseconds; 0 in cluster version 1.
    pub(crate) date_ahead: i64,
}

/// The bits of a key's version that hold the entry's index; the group is above them.
const INDEX_BITS: u32 = 42;

/// The entry that gave a key this version, if it is one of this group's.
pub(crate) fn index_in(group: GroupId, version: u64) -> Option<Index> {
    let first = (u64::from(group.0) + 1) << INDEX_BITS;
    let index = version.wrapping_sub(first) & (VERSION_END - 1);
    (index >> INDEX_BITS == 0).then_some(Index(index))
}

impl Applied {
    /// The time, the rules and the key version of this entry. From cluster version 2 on no other group gives that key
    /// version, so a key that still has it has not changed, wherever its slot has been.
    pub(crate) fn moment(self, group: GroupId) -> Moment {
        let rules = self.version.rules();
        let is_named =
            rules.names_groups_in_key_versions() && !is_planted(PlantedBug::VersionsOfOneLog);
        let group = if is_named { (u64::from(group.0) + 1) << INDEX_BITS } else { 0 };
        let version = group.wrapping_add(self.index.0) & (VERSION_END - 1);
        let date_ahead_ms = self.date_ahead / 1_000;
        Moment {
            version,
            now_ms: self.clock.0 / 1_000,
            date_ahead_ms,
            rules,
            leadership: group ^ self.term.0,
        }
    }
}

//! The last entry that is part of a state, and the version that it gives to the keys it changes.

use sunstar_base::{ClusterVersion, GroupId, Index, Term, WallTime};
use sunstar_store::slots::Moment;
use sunstar_store::table::VERSION_END;

use crate::planted::{Mistake, makes};

/// The last entry that is part of a state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Applied {
    /// Its index. Increases.
    pub(crate) index: Index,
    /// Its term. Never decreases.
    pub(crate) term: Term,
    /// The latest time stamp so far. Never decreases.
    pub(crate) timestamp: WallTime,
    /// What keys expire by: the latest time stamp, or, by the first rules, that of another group at which a slot
    /// left there that came here. Never decreases, and is not below `timestamp`.
    pub(crate) clock: WallTime,
    /// By whose rules the next entry goes. Never decreases.
    pub(crate) version: ClusterVersion,
    /// What is to be added to log time for the time of day, µs; by the first rules nothing.
    pub(crate) date_ahead: i64,
}

/// Bits of a version for the entry's index; the group is above them.
const INDEX_BITS: u32 = 42;

/// The entry that gave a version, if it is one of this group's.
pub(crate) fn index_in(group: GroupId, version: u64) -> Option<Index> {
    let first = (u64::from(group.0) + 1) << INDEX_BITS;
    let index = version.wrapping_sub(first) & (VERSION_END - 1);
    (index >> INDEX_BITS == 0).then_some(Index(index))
}

impl Applied {
    /// What it is to the keys that are changed now. From the cluster's second version on they get a version that no
    /// other group gives: a key that still has it has not changed, wherever its slot has been.
    pub(crate) fn moment(self, group: GroupId) -> Moment {
        let rules = self.version.rules();
        let is_named = rules.names_groups_in_key_versions() && !makes(Mistake::VersionsOfOneLog);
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

//! The last applied log entry, and the version number assigned to the keys that the entry changes.

use sunstar_base::{ClusterVersion, GroupId, Index, Term, WallTime};
use sunstar_store::slots::LogEntryContext;
use sunstar_store::table::KEY_VERSION_END;

/// The index, term and time of the last log entry applied to the state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AppliedEntry {
    /// The log entry's index, which strictly increases.
    pub(crate) index: Index,
    /// The entry's term. Never decreases.
    pub(crate) term: Term,
    /// The highest log entry timestamp so far. Never decreases.
    pub(crate) timestamp: WallTime,
    /// The current time for key expiry: the latest log entry's timestamp. In cluster version 1, importing a slot can
    /// also advance it to the source group's time. Never decreases, and is at least `timestamp`.
    pub(crate) expiry_clock: WallTime,
    /// The cluster version of the next entry. Never decreases.
    pub(crate) cluster_version: ClusterVersion,
    /// The microseconds to add to a log entry's timestamp to get wall-clock time; 0 in cluster version 1.
    pub(crate) wall_clock_offset_us: i64,
}

/// The number of low bits of a key's version that hold the log index of its last write. The group ID is above them.
const KEY_VERSION_LOG_INDEX_BITS: u32 = 42;

/// Returns the log index encoded in a key's version, or `None` if another group assigned the version.
pub(crate) fn index_of_version(group: GroupId, version: u64) -> Option<Index> {
    let first = (u64::from(group.0) + 1) << KEY_VERSION_LOG_INDEX_BITS;
    let index = version.wrapping_sub(first) & (KEY_VERSION_END - 1);
    (index >> KEY_VERSION_LOG_INDEX_BITS == 0).then_some(Index(index))
}

impl AppliedEntry {
    /// Returns this log entry's time, cluster version rules and key version. From cluster version 2 on, key versions
    /// are unique across groups, so an equal version means an unchanged key even after a slot migration.
    pub(crate) fn log_context(self, group: GroupId) -> LogEntryContext {
        let rules = self.cluster_version.replay_rules();
        let is_named = rules.names_groups_in_key_versions();
        let group =
            if is_named { (u64::from(group.0) + 1) << KEY_VERSION_LOG_INDEX_BITS } else { 0 };
        let key_version = group.wrapping_add(self.index.0) & (KEY_VERSION_END - 1);
        let (now_ms, log_to_wall_ms) =
            (self.expiry_clock.0 / 1_000, self.wall_clock_offset_us / 1_000);
        let group_and_term_id = group ^ self.term.0;
        LogEntryContext { key_version, now_ms, log_to_wall_ms, rules, group_and_term_id }
    }
}

//! The log position and log time that determine key versions and expiry.

use sunstar_base::ReplayRules;
use sunstar_base::limits::{KEY_MAX, LONG_KEY_MAX, LONG_VALUE_MAX, VALUE_MAX};

/// What the log entry being applied determines: the version given to written keys, the time, and the feature set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogEntryContext {
    /// The version assigned to keys that the current log entry changes.
    pub key_version: u64,
    /// The latest log timestamp, in milliseconds since the Unix epoch. Keys that expire at or before it are hidden.
    pub now_ms: u64,
    /// The offset in milliseconds from `now_ms`, which comes from log entries' timestamps, to the wall-clock time.
    pub log_to_wall_ms: i64,
    /// The cluster version rules of the current log entry.
    pub rules: ReplayRules,
    /// Identifies the group and the term of the current log entry.
    pub group_and_term_id: u64,
}

impl LogEntryContext {
    /// Returns whether the cluster version lets `WATCH` detect that an absent key was created and deleted again.
    #[inline]
    pub const fn has_watch_marks(self) -> bool {
        self.rules.marks_absent_keys()
    }

    /// Returns the maximum key length in bytes.
    #[inline]
    pub const fn key_len_max(self) -> usize {
        if self.rules.has_long_values() { LONG_KEY_MAX } else { KEY_MAX }
    }

    /// Returns the maximum length of a string or collection element in bytes.
    #[inline]
    pub const fn value_len_max(self) -> usize {
        if self.rules.has_long_values() { LONG_VALUE_MAX } else { VALUE_MAX }
    }
}

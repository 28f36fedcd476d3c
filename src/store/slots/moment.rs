//! The place and time in the log by which keys are stamped and expire.

use sunstar_base::Rules;
use sunstar_base::limits::{KEY_MAX, LONG_KEY_MAX, LONG_VALUE_MAX, VALUE_MAX};

/// When it is, in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Moment {
    /// What the entry that is being applied changes has it as its version.
    pub version: u64,
    /// The latest time stamp so far, in milliseconds since the Unix epoch: keys whose expiry is not above
    /// it are not there for anyone.
    pub now_ms: u64,
    /// So much is to be added to that for the time of day, in milliseconds.
    pub date_ahead_ms: i64,
    /// By whose rules that entry goes.
    pub rules: Rules,
    /// Names the group and the term of that entry.
    pub leadership: u64,
}

impl Moment {
    /// Whether keys that are not there may have marks.
    #[inline]
    pub const fn has_marks(self) -> bool {
        self.rules.marks_absent_keys()
    }

    /// Bytes of a key, at most.
    #[inline]
    pub const fn key_max(self) -> usize {
        if self.rules.has_long_values() { LONG_KEY_MAX } else { KEY_MAX }
    }

    /// Bytes of a string or an element, at most.
    #[inline]
    pub const fn value_max(self) -> usize {
        if self.rules.has_long_values() { LONG_VALUE_MAX } else { VALUE_MAX }
    }
}

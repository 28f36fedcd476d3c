//! The number of a cluster version, as nodes negotiate, store and show it. `rules` says what each version does.

use std::fmt;

/// A version of the semantics of log entries, and of the formats that depend on them.
///
/// Replicas must execute commands identically, or their states would diverge. So the version changes cluster-wide, and
/// for each group at a specific log entry (`reactor/master/versions.rs`). Earlier entries keep their semantics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterVersion(pub u8);

impl ClusterVersion {
    /// Version 1: the behavior of the release at commit 8973341.
    pub const FIRST: Self = Self(1);

    /// Version 2. `schema/README.md` lists its differences from version 1.
    pub const SECOND: Self = Self(2);

    /// Version 3 adds users, backup restores, collections, databases and scripts.
    pub const THIRD: Self = Self(3);

    /// Version 4 counts the work of commands, and rolls them back when they exceed a limit.
    pub const FOURTH: Self = Self(4);

    /// Version 5 ensures that a committed transaction's writes cannot fail, and accounts for all memory and work of a
    /// command.
    pub const FIFTH: Self = Self(5);

    /// Version 6 bases bootstrap, eviction and backup retention on state stored in the cluster.
    pub const SIXTH: Self = Self(6);

    /// Version 7 gives each command independent random numbers, and never waits for groups without slots.
    pub const SEVENTH: Self = Self(7);

    /// Version 8. `schema/README.md` lists its differences from version 7.
    pub const EIGHTH: Self = Self(8);

    /// Version 9. `schema/README.md` lists its differences from version 8.
    pub const NINTH: Self = Self(9);

    /// Version 10. `schema/README.md` lists its differences from version 9.
    pub const TENTH: Self = Self(10);

    /// The highest version that this build supports.
    pub const NEWEST: Self = Self::TENTH;

    /// The lowest version at which clients are served: that of the last release. Earlier ones are only replayed.
    pub const OLDEST_SERVED: Self = Self::NINTH;

    /// Whether clients are served at this version.
    #[inline]
    pub const fn is_served(self) -> bool {
        self.0 >= Self::OLDEST_SERVED.0
    }
}

impl Default for ClusterVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

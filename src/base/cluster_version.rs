//! The number of a cluster version, as nodes negotiate, store and show it. `rules` says what each version does.

use std::fmt;

/// A version of what entries do, and of the formats that follow from it.
///
/// Replicas execute commands and compare their states: one that knew other rules would differ. So rules change for
/// a whole cluster, and for each group at one entry of its log (`reactor/master/versions.rs`); entries before it keep theirs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterVersion(pub u8);

impl ClusterVersion {
    /// What the release of commit 8973341 does.
    pub const FIRST: Self = Self(1);

    /// Since then: `schema/README.md` says what is different.
    pub const SECOND: Self = Self(2);

    /// Users, restoring backups, collections, databases and scripts.
    pub const THIRD: Self = Self(3);

    /// Calls that are metered, and undone when they meet a limit.
    pub const FOURTH: Self = Self(4);

    /// Commits that cannot fail, and calls that pay for all their memory and work.
    pub const FIFTH: Self = Self(5);

    /// Founding, eviction and the retention of backups act on facts that the cluster stores.
    pub const SIXTH: Self = Self(6);

    /// Each call draws its own random numbers, and groups without slots hold nothing up.
    pub const SEVENTH: Self = Self(7);

    /// The highest one that this program knows.
    pub const NEWEST: Self = Self::SEVENTH;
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

//! The cluster's users, as the modules that only store and carry them see them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// One version of the table of users (`schema/users.md`).
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserTable {
    /// Rises with each change; 0 while the users were never changed.
    pub version: u64,
    /// Empty at version 0.
    pub bytes: Vec<u8>,
}

/// How far a core can trust its table of users.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// It reaches a majority of some group, and nobody has named a newer version.
    Current,
    /// It reaches no majority, so it may have missed a change.
    Unconfirmed,
    /// It has heard of a newer version.
    Outdated,
}

/// The bytes hold secrets.
impl fmt::Debug for UserTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "UserTable({})", self.version)
    }
}

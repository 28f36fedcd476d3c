//! The cluster's user table as opaque bytes, for modules that only store or transmit it.

use std::fmt;

use serde::{Deserialize, Serialize};

/// One version of the table of users (`schema/users.md`).
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserTable {
    /// The table's version, which increases with each change; 0 if it was never changed.
    pub version: u64,
    /// The encoded user table; empty if it was never changed (version 0).
    pub bytes: Vec<u8>,
}

/// Whether a core's copy of the user table is known to be up to date.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Up to date: the core reaches a majority of some group, and knows of no newer user table.
    Current,
    /// The core cannot reach a majority of any group, so it may have missed a change to the user table.
    Unconfirmed,
    /// The core knows that a newer version of the user table exists.
    Outdated,
}

/// Prints only the version, because the table contains secrets.
impl fmt::Debug for UserTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "UserTable({})", self.version)
    }
}

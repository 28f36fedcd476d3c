//! What the shard master has a node do, in its answer to a report.

use serde::{Deserialize, Serialize};
use sunstar_base::NodeId;

/// Work that blocks, and so falls to a node's threads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Chores {
    /// Let these nodes in with their new data directories.
    pub readmit: Vec<NodeId>,
    /// Take a backup below this location.
    pub back_up: Option<String>,
    /// Another node misses its backups, so take none in a directory that shows no earlier one.
    pub doubts_directory: bool,
    /// Compare the list with the store, and delete what has expired. It is the time of the schedule's last success.
    pub tidy: Option<u64>,
    /// What a shard master of release 0.1.3 wants deleted. Nodes do not obey: it has checked no later backup.
    pub delete: Vec<String>,
}

impl Chores {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

//! The tasks that the shard master assigns to a node in response to its report.

use serde::{Deserialize, Serialize};
use sunstar_base::NodeId;

/// Blocking tasks that the shard master assigns to a node's background threads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Tasks {
    /// The nodes to readmit with their new data directories.
    pub readmit: Vec<NodeId>,
    /// The location below which to take a backup.
    pub back_up: Option<String>,
    /// Whether another node cannot find its backups. If so, a directory without earlier backups must not be used.
    pub doubts_directory: bool,
    /// If set, reconcile the catalogue with the store and delete expired backups. Holds the time of the last success.
    pub tidy: Option<u64>,
    /// Backups that a shard master of release 0.1.3 wants deleted. Ignored, because it has verified no later backup.
    pub delete: Vec<String>,
}

impl Tasks {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

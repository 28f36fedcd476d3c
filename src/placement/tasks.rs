//! The tasks that the shard master assigns to a node in response to its report.

use serde::{Deserialize, Serialize};
use sunstar_base::NodeId;

/// Blocking tasks that the shard master assigns to a node's background threads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeTasks {
    /// The nodes to readmit with their new data directories.
    pub readmit: Vec<NodeId>,
    /// If set, the node must take a backup and store it under this directory or URL.
    pub back_up: Option<String>,
    /// Whether another node failed to find its earlier backups. If so, do not back up into a directory that has none.
    pub doubts_directory: bool,
    /// The time of the last successful backup. If set, sync the catalogue with the store and delete expired backups.
    pub tidy: Option<u64>,
    /// Backups that a 0.1.3 shard master asks to delete. Ignored, because that release does not verify newer backups.
    pub delete: Vec<String>,
}

impl NodeTasks {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

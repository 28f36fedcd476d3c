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
    /// Whether another node could not find its earlier backups. If so, a directory without backups may be an unmounted
    /// share, and this node must not back up into it.
    pub doubts_directory: bool,
    /// If set, the node must sync the backup list with the store and delete expired backups. The value is the time of
    /// the last successful backup.
    pub tidy: Option<u64>,
}

impl NodeTasks {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

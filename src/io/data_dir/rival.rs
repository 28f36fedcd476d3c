//! `<data>/rival`: records that another cluster with the same bootstrap settings claims this node as a member.
//!
//! The file prevents the node from serving until the operator has chosen a cluster. It holds one human-readable line:
//! `cluster 5f3a…, through n2`.

use std::fs;
use std::path::Path;

use sunstar_base::{ClusterId, NodeId};

use super::error::DataDirError;
use super::files::{read_if_exists, replace_file};

const FILE_NAME: &str = "rival";

/// Durably records that another `cluster` lists this node as a member, and returns the error that stops the node.
pub(crate) fn record_rival_cluster(
    data_dir: &Path,
    cluster: ClusterId,
    caller: NodeId,
) -> DataDirError {
    let rival = format!("cluster {:016x}, through {caller}", cluster.0);
    if let Err(error) = replace_file(data_dir, FILE_NAME, format!("{rival}\n").as_bytes()) {
        tracing::error!(%error, "after a restart this node serves until the other cluster calls again");
    }
    DataDirError::RivalCluster { path: data_dir.join(FILE_NAME), rival }
}

/// Checks that no other cluster has claimed this node.
///
/// # Errors
/// If a claim is recorded, or the file cannot be read.
pub(crate) fn check_no_rival_cluster(data_dir: &Path) -> Result<(), DataDirError> {
    let path = data_dir.join(FILE_NAME);
    let Some(text) = read_if_exists(&path, fs::read_to_string)? else { return Ok(()) };
    Err(DataDirError::RivalCluster { path, rival: text.trim().to_owned() })
}

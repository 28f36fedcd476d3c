//! `<data>/rival`: another cluster with the same founding settings has called this node as its member.
//!
//! The file keeps the node from serving again until the operator has decided which cluster counts. It holds one line
//! for people: `cluster 5f3a…, through n2`.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use sunstar_base::{ClusterId, NodeId};

use super::error::{DataDirError, at};
use super::files::replace_file;

const FILE: &str = "rival";

/// Notes the rival durably, and returns why the node stops.
pub(crate) fn note_rival(data_dir: &Path, cluster: ClusterId, caller: NodeId) -> DataDirError {
    let rival = format!("cluster {:016x}, through {caller}", cluster.0);
    if let Err(error) = replace_file(data_dir, FILE, format!("{rival}\n").as_bytes()) {
        tracing::error!(%error, "after a restart this node serves until the other cluster calls again");
    }
    DataDirError::Rival { path: data_dir.join(FILE), rival }
}

/// Checks that no rival is noted.
///
/// # Errors
/// If a rival is noted, or the file cannot be read.
pub(crate) fn check_no_rival(data_dir: &Path) -> Result<(), DataDirError> {
    let path = data_dir.join(FILE);
    match fs::read_to_string(&path) {
        Ok(text) => Err(DataDirError::Rival { path, rival: text.trim().to_owned() }),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(at("read", &path)(error)),
    }
}

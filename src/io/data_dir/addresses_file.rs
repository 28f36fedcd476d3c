//! `<data>/addresses`: the addresses from this node's settings that the shard map has listed last, as `PEER/CLIENT`.
//!
//! If the map lists other addresses than the settings give, either the node has moved or an operator has set them by
//! hand. The file tells the two apart: a node that has not moved has the same settings as before.

use std::fs;
use std::path::Path;

use sunstar_placement::NodeInfo;

use super::StoredMap;
use super::files::replace_file;

const FILE_NAME: &str = "addresses";

/// Whether the shard map keeps what it lists for the node whose settings give the addresses `own`.
///
/// Releases up to 0.1.6 wrote no such file, so in their directories a listing that differs counts as set by hand.
pub fn keeps_listed_addresses(data_dir: &Path, own: &NodeInfo) -> bool {
    match fs::read_to_string(data_dir.join(FILE_NAME)) {
        Ok(recorded) => recorded == encode(own),
        Err(_) => stored_listing(data_dir, own).is_some_and(|listed| listed != *own),
    }
}

/// Records `own` if the stored map lists these addresses, or if the node `is_new`, so that its first map has them.
///
/// A failure stops nothing, because a node must start on a full disk. The next map or start tries again.
pub(crate) fn record_addresses(data_dir: &Path, own: &NodeInfo, is_new: bool) {
    let line = encode(own);
    let is_recorded = fs::read_to_string(data_dir.join(FILE_NAME)).is_ok_and(|it| it == line);
    if !is_recorded
        && (is_new || stored_listing(data_dir, own).as_ref() == Some(own))
        && let Err(error) = replace_file(data_dir, FILE_NAME, line.as_bytes())
    {
        tracing::warn!(%error, "the node's addresses are not recorded");
    }
}

fn stored_listing(data_dir: &Path, own: &NodeInfo) -> Option<NodeInfo> {
    StoredMap::read(data_dir).ok()??.map.node(own.id).cloned()
}

fn encode(own: &NodeInfo) -> String {
    format!("{}/{}\n", own.peer_address, own.client_address)
}

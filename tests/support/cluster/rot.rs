//! Finds a node's log, and asks whether the node trusts it.

use std::fs;
use std::path::PathBuf;

use sunstar_testbed::{Node, NodeConfig};

pub(crate) const BLOCK: usize = 4096;

pub(crate) fn first_segment(config: &NodeConfig) -> PathBuf {
    config.data_dir.join("core-0").join("segment-0.log")
}

pub(crate) fn is_certain(node: &Node) -> bool {
    let Some(status) = node.status() else { return false };
    status.groups().iter().all(|group| group.doubt.is_none() && group.leader.is_some())
}

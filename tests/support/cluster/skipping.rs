//! Finds the IDs of logged commands, and restarts a cluster without them.

use sunstar::base::checksum::crc32c;
use sunstar::client::Place;
use sunstar_testbed::{Cluster, wait_until};

use crate::support::testbed;

pub(crate) const FLAG: &str = "skip-commands";

/// Restarts all nodes with `--skip-commands`, and waits for snapshots (steps 4 and 5 of the manual).
pub(crate) fn skip(cluster: &mut Cluster, ids: &str) {
    cluster.set(FLAG, ids);
    cluster.start_all();
    for node in cluster.all() {
        wait_until("snapshots cover the commands", || {
            let log = node.log_since_start();
            log.matches("a snapshot covers the command").count() == ids.split(',').count()
        });
    }
}

/// Index and timestamp of the entries of g1 in a stopped node's log, from that of `place` on.
pub(crate) fn entries_from(cluster: &Cluster, place: Place) -> Vec<(u64, u64)> {
    let mut inspect = testbed().command();
    inspect.args(["inspect", "log", "--group=g1", "--entries", "--output=json"]);
    let output = inspect.arg(&cluster.all()[0].config().data_dir).output().expect("it runs");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let parts = report["parts"].as_array().expect("parts");
    let records = parts.iter().filter_map(|part| part["records"].as_array()).flatten();
    let entries = records.filter_map(|it| it["index"].as_u64().zip(it["timestamp"].as_u64()));
    entries.filter(|&(index, _)| index >= place.index.0).collect()
}

/// The ID that a node would log for a command of g1. No node aborts in these commands.
pub(crate) fn id_of(index: u64, position: u32, timestamp: u64, nonce: Option<u64>) -> String {
    let words = [1, index, position.into(), timestamp, nonce.unwrap_or(0)];
    let checksum = crc32c(words.map(u64::to_le_bytes).as_flattened());
    let nonce = nonce.map_or_else(String::new, |nonce| format!("-{nonce:x}"));
    format!("g1-{index}-{position}-{timestamp:x}{nonce}-{checksum:08x}")
}

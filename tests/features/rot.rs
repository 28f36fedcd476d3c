//! Tests that a cluster repairs a damaged log.

use std::fs;
use std::fs::File;
use std::os::unix::fs::FileExt;

use sunstar_test_appends::assert_appends_survive;
use sunstar_testbed::{NodeConfig, wait_until};

use crate::support::rot::{BLOCK, first_segment, is_certain};
use crate::support::{THREE, testbed};

#[test]
fn a_damaged_log_is_repaired_under_load() {
    let mut cluster = testbed().start(THREE);
    assert_appends_survive(&mut cluster, 8, |cluster, progress| {
        progress.await_more("at first", 40);
        let victim = (cluster.busiest_leader() + 1) % 3;
        cluster.node(victim).kill();
        damage_a_batch(cluster.node(victim).config());
        cluster.node(victim).start();
        wait_until("it is repaired", || is_certain(cluster.node(victim)));
        cluster.node(victim).await_log("the log is damaged");
        progress.await_more("after that", 20);
        // The damaged batch is still on disk, but the lost entries have been restored.
        cluster.node(victim).restart();
        wait_until("it is certain", || is_certain(cluster.node(victim)));
        progress.await_more("once more", 20);
    });
}

/// Flips one bit in the header of a batch in the middle of the log.
fn damage_a_batch(config: &NodeConfig) {
    let path = first_segment(config);
    let bytes = fs::read(&path).expect("the first segment");
    let begins = |at: &usize| bytes[*at..].starts_with(b"SBAT");
    let batches: Vec<usize> = (BLOCK..bytes.len()).step_by(BLOCK).filter(begins).collect();
    assert!(batches.len() > 10, "{} batches", batches.len());
    let at = batches[batches.len() / 2] + 20;
    let file = File::options().write(true).open(&path).expect("ours");
    file.write_all_at(&[bytes[at] ^ 1], at as u64).expect("one byte");
    file.sync_all().expect("synced");
}

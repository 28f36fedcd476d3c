//! Tests that a node whose log was damaged while it was down restarts, reports the damage and is repaired.

use std::fs::{self, File};

use sunstar_testbed::{Node, NodeConfig, wait_until};

use crate::support::rot::{BLOCK, first_segment, is_certain};
use crate::support::{ONE, THREE, client_of, testbed};

/// The value whose write a log loses.
const LATE: &[u8] = b"in the end of the log";

#[test]
fn a_log_that_has_lost_its_end_elects_nobody_and_is_repaired() {
    let mut cluster = testbed().start(THREE);
    wait_until("all vote", || cluster.all().iter().all(is_certain));
    cluster.node(1).kill();
    client_of(cluster.node(0)).put(b"late", LATE).expect("two nodes have it");
    let (offset, batch) = late_batch(cluster.node(2).config());
    let mark = cluster.node(2).config().data_dir.join("core-0").join("log-end");
    let covers = |slot: &[u8]| u64::from_le_bytes(*slot[32..].first_chunk().unwrap()) >= batch;
    wait_until("the write is marked", || fs::read(&mark).unwrap().chunks(BLOCK).any(covers));
    cluster.node(2).kill();
    cluster.node(0).kill();
    zero_from(cluster.node(2).config(), offset);

    cluster.nodes()[1..].iter_mut().for_each(Node::start);
    wait_until("it doubts", || doubts_all(cluster.node(2)));
    cluster.node(2).await_log("the log is damaged");
    cluster.node(0).start();
    wait_until("it is repaired", || is_certain(cluster.node(2)));
    assert_eq!(client_of(cluster.node(2)).get(b"late").expect("a read").value.unwrap(), LATE);
    cluster.assert_replicas_agree();
}

#[test]
fn a_single_node_that_has_lost_its_logs_end_waits_until_the_loss_is_accepted() {
    let mut cluster = testbed().start(ONE);
    let node = cluster.node(0);
    client_of(node).put(b"early", b"kept").expect("a write");
    client_of(node).put(b"late", LATE).expect("a write");
    // A graceful stop records the last write in the log-end marker, however recent that write is.
    assert!(node.terminate().success());
    zero_from(node.config(), late_batch(node.config()).0);
    let report = testbed().command().args(["inspect", "log"]).arg(&node.config().data_dir).output();
    assert_eq!(report.expect("it runs").status.code(), Some(1));

    node.start();
    wait_until("it doubts", || doubts_all(node));
    assert!(!node.is_ready());
    node.await_log("sunstar recover-quorum --group g0,g1");
    node.kill();
    let consent = ["--group=all", "--voters=n1", "--i-understand-that-data-may-be-lost"];
    let (status, said) = node.config().run("recover-quorum", &consent);
    assert!(status.success(), "{said}");
    node.start();
    node.await_ready();
    let mut client = client_of(node);
    assert_eq!(client.get(b"early").expect("a read").value.as_deref(), Some(&b"kept"[..]));
    assert!(client.get(b"late").expect("a read").value.is_none());
}

/// The offset and the number of the first batch that holds [`LATE`].
fn late_batch(config: &NodeConfig) -> (usize, u64) {
    let bytes = fs::read(first_segment(config)).expect("the first segment");
    let value = bytes.windows(LATE.len()).position(|it| it == LATE).expect("it was written");
    let at = (0..value).step_by(BLOCK).rfind(|&at| bytes[at..].starts_with(b"SBAT"));
    let at = at.expect("it lies in a batch");
    (at, u64::from_le_bytes(*bytes[at + 16..].first_chunk().expect("a header")))
}

fn zero_from(config: &NodeConfig, offset: usize) {
    let file = File::options().write(true).open(first_segment(config)).expect("ours");
    let length = file.metadata().expect("ours").len();
    file.set_len(offset as u64).and_then(|()| file.set_len(length)).expect("zeros");
}

fn doubts_all(node: &Node) -> bool {
    let Some(status) = node.status() else { return false };
    !status.groups().is_empty() && status.groups().iter().all(|group| group.doubt.is_some())
}

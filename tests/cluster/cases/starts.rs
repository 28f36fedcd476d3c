//! A start that was slow, or could not be stopped.

use sunstar_testbed::{Shape, free_address};

use crate::support::testbed;

/// Kind: background pacing on a path that somebody waits for. The first log segment was made like all later ones,
/// by a worker that rests between its writes, once the core had recovered.
///
/// So the segment must be there before the core has recovered: no such worker exists until then.
#[test]
fn first_start_is_not_held_up() {
    let mut cluster = testbed().prepare(Shape { nodes: 1, smp: 1 });
    cluster.set("log-segment-bytes", "64MiB");
    let node = cluster.node(0);
    node.start();
    node.await_ready();
    node.await_log("segments=");
    let log = node.log();
    let recovered =
        log.lines().find(|line| line.contains("recovered") && line.contains("segments="));
    assert!(recovered.is_some_and(|line| line.contains("segments=1 ")), "{log}");
}

/// Kind: somebody else's machine. Process 1 of a container gets only the signals that it handles.
#[test]
fn a_joining_node_handles_sigterm() {
    let mut cluster = testbed().prepare(Shape { nodes: 1, smp: 1 });
    let node = cluster.node(0);
    node.config_mut().join_through(free_address());
    node.start();
    node.await_log("joining: ");
    assert!(node.terminate().success());
    assert!(node.log().contains("stopped before any core had begun"));
}

//! A start that was slow.

use sunstar_testbed::Shape;

use crate::testbed;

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
    let log = node.log();
    let recovered =
        log.lines().find(|line| line.contains("recovered") && line.contains("segments="));
    assert!(recovered.is_some_and(|line| line.contains("segments=1 ")), "{log}");
}

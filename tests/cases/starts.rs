//! Starts that were slow, or never ended.

use std::hint::spin_loop;

use sunstar_testbed::{Progress, Shape, wait_until, work_during};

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

/// Kind: a lost wake-up. Beside busy threads, about one start in 300 had a core that slept until the process was
/// stopped and continued. `SUNSTAR_STARTS=1000` hunts for it.
#[test]
fn core_sleeps_after_start() {
    let starts = std::env::var("SUNSTAR_STARTS").map_or(5, |it| it.parse().expect("a number"));
    let mut cluster = testbed().prepare(Shape { nodes: 1, smp: 4 });
    cluster.set("memory", "256MiB");
    let spin = |_, progress: &Progress| {
        while !progress.is_stopped() {
            spin_loop();
        }
    };
    work_during(4, spin, |_| {
        for start in 1..=starts {
            let node = cluster.node(0);
            node.start();
            wait_until(&format!("start {start} of {starts} ends in a ready node"), || {
                node.is_ready()
            });
            node.kill();
        }
    });
}

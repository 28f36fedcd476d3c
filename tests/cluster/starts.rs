//! Tests starting nodes on a busy machine and under tight resource limits.

use sunstar_testbed::machine::or_stand_aside;
use sunstar_testbed::{Progress, Shape, wait_until, work_during};

use crate::support::{ONE, testbed};

/// The number of threads that spin to load the CPUs.
const BUSY: usize = 4;

/// Returns the number of starts: `SUNSTAR_TESTBED_STARTS`, or 5. A core that hangs at startup may show in
/// only one of three hundred.
fn starts() -> usize {
    std::env::var("SUNSTAR_TESTBED_STARTS").map_or(5, |text| text.parse().expect("a number"))
}

#[test]
fn a_node_starts_and_stops_beside_busy_threads() {
    let mut cluster = testbed().prepare(Shape { nodes: 1, smp: 4 });
    let spin = |_, progress: &Progress| {
        while !progress.is_stopped() {
            std::hint::spin_loop();
        }
    };
    work_during(BUSY, spin, |_| {
        for start in 1..=starts() {
            let node = cluster.node(0);
            node.start();
            // Every second start is stopped without waiting for readiness.
            if start % 2 == 1 {
                wait_until(&format!("start {start}: it is ready"), || node.is_ready());
            }
            let status = node.terminate();
            // SIGTERM kills a node that has not installed its signal handlers yet.
            assert!(status.success() || start % 2 == 0, "start {start}: {status}");
            if start % 100 == 0 {
                println!("{start} starts");
            }
        }
    });
}

/// Starts a node under a shell `ulimit`. Returns its log if it exits, or `None` if it becomes ready.
fn start_with_limit(limit: &str) -> Option<String> {
    let mut cluster = testbed().prepare(ONE);
    let node = cluster.node(0);
    let config = node.config_mut().set("memory", "256MiB");
    config.wrapper =
        ["/bin/sh", "-c", &format!("{limit}; exec \"$@\""), "sh"].map(Into::into).into();
    node.start();
    wait_until("it serves or ends", || !node.is_running() || node.is_ready());
    let (status, said) = (node.exit_status()?, node.log());
    assert!(!status.success(), "{said}");
    Some(said)
}

#[test]
fn what_a_limit_forbids_is_named_and_not_tried_for_ever() {
    assert_eq!(start_with_limit("ulimit -l 0"), None, "it falls back to epoll");
    assert_eq!(start_with_limit("ulimit -l 64; export SUNSTAR_REACTOR_BACKEND=glommio"), None);
    // 64 KiB suffice for a node, but some kernels count the rings of all of a user's processes against it.
    if let Some(said) = start_with_limit("ulimit -l 64; export SUNSTAR_REACTOR_IO_BACKEND=io_uring")
    {
        assert!(said.lines().count() < 5, "{said}");
        let is_allowed = if said.contains("seccomp") { Err("it is refused") } else { Ok(()) };
        assert!(or_stand_aside(is_allowed).is_none() || said.contains("ulimit -l"), "{said}");
    }
    let said = start_with_limit("ulimit -n 50").expect("no room for one client");
    assert!(said.contains("50 are allowed") && said.contains("ulimit -n"), "{said}");
}

//! Starts on a machine that has other things to do, and where too little is allowed.

use sunstar_testbed::machine::or_stand_aside;
use sunstar_testbed::{Progress, Shape, wait_until, work_during};

use crate::support::{ONE, testbed};

/// Threads that never rest.
const BUSY: usize = 4;

/// How many starts there are: a few, or what `SUNSTAR_TESTBED_STARTS` says. Once, one in three hundred had a core that slept
/// for ever.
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
            // Half of them are stopped wherever they are.
            if start % 2 == 1 {
                wait_until(&format!("start {start}: it is ready"), || node.is_ready());
            }
            let status = node.terminate();
            // Before it watches for signals the system ends it.
            assert!(status.success() || start % 2 == 0, "start {start}: {status}");
            if start % 100 == 0 {
                println!("{start} starts");
            }
        }
    });
}

/// Starts a node with a limit of the shell's; what it said if it ended, or nothing if it serves.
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
    // That is enough for a node, but some kernels count the rings of all processes of a user against it.
    if let Some(said) = start_with_limit("ulimit -l 64; export SUNSTAR_REACTOR_IO_BACKEND=io_uring")
    {
        assert!(said.lines().count() < 5, "{said}");
        let is_allowed = if said.contains("seccomp") { Err("it is refused") } else { Ok(()) };
        assert!(or_stand_aside(is_allowed).is_none() || said.contains("ulimit -l"), "{said}");
    }
    let said = start_with_limit("ulimit -n 50").expect("no room for one client");
    assert!(said.contains("50 are allowed") && said.contains("ulimit -n"), "{said}");
}

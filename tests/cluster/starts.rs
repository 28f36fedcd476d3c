//! Starts on a machine that has other things to do, and where too little is allowed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use sunstar_testbed::machine::or_stand_aside;
use sunstar_testbed::{Shape, wait_until};

use crate::support::testbed;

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
    let over = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..BUSY {
            scope.spawn(|| {
                while !over.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let _over = Sets(&over);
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

/// Ends the busy threads, also when the test fails.
struct Sets<'a>(&'a AtomicBool);

impl Drop for Sets<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Starts a node with a limit of the shell's; what it said if it ended, or nothing if it serves.
fn start_with_limit(limit: &str) -> Option<String> {
    let mut cluster = testbed().prepare(Shape { nodes: 1, smp: 1 });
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

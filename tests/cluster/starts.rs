//! Starts on a machine that has other things to do, and where too little is allowed.

use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use crate::support::{Cluster, NodePlan, Shape, server, wait_until};

/// Threads that never rest.
const BUSY: usize = 4;

/// How many starts there are: a few, or what `SUNSTAR_STARTS` says. Once, one in three hundred had a core that slept
/// for ever.
fn starts() -> usize {
    std::env::var("SUNSTAR_STARTS").map_or(5, |text| text.parse().expect("a number"))
}

#[test]
fn a_node_starts_and_stops_beside_busy_threads() {
    let mut cluster = Cluster::prepare(Shape { nodes: 1, smp: 4 });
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
    let mut cluster = Cluster::prepare(Shape { nodes: 1, smp: 1 });
    let NodePlan { data_dir, client, peer, admin, .. } = cluster.node(0).plan().clone();
    let mut process = Command::new("/bin/sh")
        .args(["-c", &format!("{limit}; exec \"$@\""), "sh"])
        .arg(server())
        .args([
            "start",
            "--overprovisioned",
            "--smp=1",
            "--memory=256MiB",
            "--log-segment-bytes=32MiB",
        ])
        .arg(format!("--data-dir={}", data_dir.display()))
        .arg(format!("--client-addr={client}"))
        .arg(format!("--peer-addr={peer}"))
        .arg(format!("--admin-addr={admin}"))
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("a shell");
    let mut ended = None;
    wait_until("it serves or ends", || {
        ended = process.try_wait().expect("it is our child");
        ended.is_some() || cluster.all()[0].is_ready()
    });
    if ended.is_none() {
        process.kill().expect("it is our child");
    }
    let output = process.wait_with_output().expect("it is our child");
    let said = String::from_utf8(output.stderr).expect("text");
    ended.map(|status| {
        assert!(!status.success(), "{said}");
        said
    })
}

#[test]
fn what_a_limit_forbids_is_named_and_not_tried_for_ever() {
    // It is enough for a node, but some kernels count the rings of all processes of a user against it.
    if let Some(said) = start_with_limit("ulimit -l 64") {
        assert!(said.contains("ulimit -l") && said.lines().count() < 5, "{said}");
    }
    let said = start_with_limit("ulimit -n 50").expect("no room for one client");
    assert!(said.contains("50 are allowed") && said.contains("ulimit -n"), "{said}");
}

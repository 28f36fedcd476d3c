//! Tests the event loop on epoll, and on `io_uring` with and without the features of newer kernels.

use std::io::Write;
use std::net::TcpStream;

use serde_json::Value;
use sunstar_test_appends::{append_during, assert_all_found, assert_appends_survive};
use sunstar_testbed::machine::{or_stand_aside, without_io_uring};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Node, wait_until};

use crate::support::resp::{start, start_connected};
use crate::support::{ONE, ONE_SMP2, THREE_SMP2, connect, set_each, testbed};

/// The flag that zeroes log segments. That is the server's default, but the testbed turns it off.
const ZEROS: &str = "--zero-log-segments=true";

#[test]
fn a_cluster_with_the_features_of_linux_5_11_survives_a_kill() {
    let mut cluster =
        testbed().start_with(THREE_SMP2, &["--reactor-backend=io_uring-basic", ZEROS]);
    let targets = cluster.targets();
    let ledgers = append_during(&targets, 4, |progress| {
        progress.await_more("at first", 20);
        cluster.node(0).kill();
        progress.await_more("after a kill", 20);
    });
    assert_all_found(&targets, &ledgers);
}

#[test]
fn directories_move_between_the_back_ends_under_load() {
    let mut cluster = testbed().start_with(THREE_SMP2, &["--io-backend=epoll", ZEROS]);
    assert!(cluster.all().iter().all(|node| backend_of(node) == "epoll"));
    assert_appends_survive(&mut cluster, 4, |cluster, progress| {
        for backends in [["auto", "auto", "epoll"], ["epoll"; 3]] {
            progress.await_more("before all are killed", 20);
            cluster.kill_all();
            set_each(cluster, "io-backend", backends);
            cluster.start_all();
        }
        progress.await_more("at the end", 20);
    });
}

#[test]
fn where_io_uring_is_refused_a_node_runs_on_epoll_and_says_so_unless_it_demands_io_uring() {
    let mut cluster = testbed().prepare(ONE_SMP2);
    without_io_uring(|| {
        for subcommand in ["check", "start"] {
            let (status, said) =
                cluster.node(0).config().run(subcommand, &["--io-backend=io_uring"]);
            assert!(status.code() == Some(1) && said.contains("seccomp"), "{said}");
        }
        let (status, said) = cluster.node(0).config().run("check", &[]);
        assert!(status.success() && said.contains("runs on epoll"), "{said}");
        cluster.start_all();
        connect(&cluster).put(b"key", b"value").unwrap();
    });
    cluster.node(0).await_log("running on epoll");
    assert_eq!(cluster.node(0).log().matches("running on epoll").count(), 1);
    let shown = cluster.ctl().command(&["status"]).output().unwrap();
    assert!(String::from_utf8_lossy(&shown.stdout).contains("n1 runs on epoll"), "{shown:?}");
    assert!(cluster.node(0).terminate().success());
}

fn backend_of(node: &Node) -> Value {
    node.json("/status")["cores"][0]["io_backend"].take()
}

fn is_on_io_uring(node: &Node) -> bool {
    let found = if backend_of(node) == "io_uring" { Ok(()) } else { Err("the node runs on epoll") };
    or_stand_aside(found).is_some()
}

#[test]
fn a_node_leaves_locked_memory_for_the_other_processes_of_its_user() {
    let mut cluster = testbed().start(ONE);
    if is_on_io_uring(cluster.node(0)) {
        let pinned = cluster.node(0).process().status_field("VmPin").unwrap();
        assert!(pinned.trim_end_matches(" kB").parse::<u64>().unwrap() <= 512, "{pinned}");
    }
}

#[test]
fn a_turn_takes_about_one_system_call() {
    let (mut cluster, mut redis) = start_connected(ONE, false);
    if !is_on_io_uring(cluster.node(0)) {
        return;
    }
    let mut counts = || {
        let status = cluster.node(0).json("/status");
        ["system_calls", "turns"].map(|field| status["cores"][0][field].as_u64().expect(field))
    };
    let before = counts();
    (0..500).for_each(|_| _ = redis.ask("INCR n"));
    let after = counts();
    let (calls, turns) = (after[0] - before[0], after[1] - before[1]);
    // Ticks add some system calls, and an old kernel adds a read for each command.
    assert!(turns >= 1_000, "{turns} turns");
    assert!((turns..3 * turns).contains(&calls), "{calls} calls in {turns} turns");
}

#[test]
fn the_last_command_of_a_client_that_leaves_at_once_is_executed() {
    let (_cluster, gateways) = start(ONE_SMP2, false);
    for _ in 0..200 {
        TcpStream::connect(gateways[0]).unwrap().write_all(b"INCR n\r\n").unwrap();
    }
    let mut redis = Connection::connect(gateways[0]);
    wait_until("all are executed", || redis.ask("GET n") == "200");
}

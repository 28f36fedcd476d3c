//! Tests the event loop on glommio, on epoll, and on `io_uring` with and without the features of newer kernels.

use std::io::Write;
use std::net::TcpStream;

use serde_json::Value;
use sunstar_test_appends::{append_during, assert_all_found, assert_appends_survive};
use sunstar_testbed::machine::{or_stand_aside, without_io_uring};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Node, wait_until};

use crate::support::resp::{start, start_with};
use crate::support::{ONE, ONE_SMP2, STEADY, THREE_SMP2, connect, set_each, testbed};

/// The flag that zeroes log segments. That is the server's default, but the testbed turns it off.
const ZEROS: &str = "--zero-log-segments=true";
/// Overrules the environment of `cargo xtask glommio`.
const NOT_GLOMMIO: &str = "--reactor-backend=io_uring";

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
    let mut backends =
        ["glommio", "io_uring", "epoll"].map(|it| if is_available(it) { it } else { "epoll" });
    assert_appends_survive(&mut cluster, 4, |cluster, progress| {
        for _ in 0..backends.len() {
            progress.await_more("before all are killed", 20);
            cluster.kill_all();
            set_each(cluster, "io-backend", backends);
            cluster.start_all();
            assert_eq!(cluster.all().iter().map(backend_of).collect::<Vec<_>>(), backends);
            backends.rotate_left(1);
        }
        progress.await_more("at the end", 20);
    });
}

#[test]
fn where_io_uring_is_refused_a_node_runs_on_epoll_and_says_so_unless_it_demands_io_uring() {
    let mut cluster = testbed().prepare(ONE_SMP2);
    without_io_uring(|| {
        for subcommand in ["check", "start"] {
            for flag in
                ["--io-backend=io_uring", "--io-backend=io_uring-basic", "--io-backend=glommio"]
            {
                let (status, said) = cluster.node(0).config().run(subcommand, &[flag]);
                assert!(status.code() == Some(1) && said.contains("seccomp"), "{said}");
            }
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

#[test]
fn a_cluster_on_glommio_takes_a_burst_and_catches_up_a_killed_node() {
    if !is_available("glommio") {
        return;
    }
    let (mut cluster, gateways) = start_with(THREE_SMP2, &["--reactor-backend=glommio", ZEROS]);
    assert!(cluster.all().iter().all(|node| backend_of(node) == "glommio"));
    assert_appends_survive(&mut cluster, 4, |cluster, progress| {
        progress.await_more("at first", 20);
        // More than glommio's queue of completions holds.
        let mut clients: Vec<_> = (0..260).map(|_| Connection::connect(gateways[1])).collect();
        for client in &mut clients {
            client.stream().write_all(b"PING\r\n").unwrap();
        }
        for mut client in clients {
            assert_eq!(client.receive_raw().unwrap(), b"+PONG\r\n");
        }
        cluster.node(0).kill();
        progress.await_more("after a kill", 20);
        cluster.bring_back(0);
    });
    cluster.assert_replicas_agree();
    assert!(cluster.node(0).terminate().success());
}

#[test]
fn a_node_that_only_prefers_glommio_starts_without_it_and_says_so() {
    let mut cluster = testbed().prepare(ONE);
    cluster.set("reactor-backend", "glommio");
    without_io_uring(|| {
        for (backend, cause) in [("auto", "io_uring is forbidden"), ("epoll", "--io-backend")] {
            cluster.set("io-backend", backend);
            cluster.start_all();
            cluster.node(0).await_log(&format!("falling back from glommio: {cause}"));
            assert_eq!(backend_of(cluster.node(0)), "epoll");
            cluster.kill_all();
        }
    });
}

fn is_available(backend: &str) -> bool {
    let mut cluster = testbed().prepare(ONE);
    let (status, said) = cluster.node(0).config_mut().set("io-backend", backend).run("check", &[]);
    or_stand_aside(status.success().then_some(()).ok_or(said)).is_some()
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
    let mut cluster = testbed().start_with(ONE, &[NOT_GLOMMIO]);
    if is_on_io_uring(cluster.node(0)) {
        let pinned = cluster.node(0).process().status_field("VmPin").unwrap();
        assert!(pinned.trim_end_matches(" kB").parse::<u64>().unwrap() <= 512, "{pinned}");
    }
}

#[test]
fn a_turn_takes_about_one_system_call() {
    let (mut cluster, gateways) = start_with(ONE, &[STEADY, NOT_GLOMMIO]);
    let mut redis = Connection::connect(gateways[0]);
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

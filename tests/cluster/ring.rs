//! The cores' loop, with and without the features of newer kernels.

use std::io::Write;
use std::net::TcpStream;

use serde_json::Value;
use sunstar_test_appends::{append_during, assert_all_found};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Shape, wait_until};

use crate::resp::start;
use crate::support::testbed;

#[test]
fn a_cluster_with_the_features_of_linux_5_11_survives_a_kill() {
    let mut cluster =
        testbed().start_with(Shape { nodes: 3, smp: 2 }, &["--reactor-backend=io_uring-basic"]);
    let targets = cluster.targets();
    let ledgers = append_during(&targets, 4, |progress| {
        progress.await_more("at first", 20);
        cluster.node(0).kill();
        progress.await_more("after a kill", 20);
    });
    assert_all_found(&targets, &ledgers);
}

#[test]
fn a_turn_takes_about_one_system_call() {
    let (mut cluster, doors) = start(Shape { nodes: 1, smp: 1 }, false);
    let mut redis = Connection::connect(doors[0]);
    let mut counts = || {
        let status: Value = serde_json::from_str(&cluster.node(0).get("/status").1).expect("JSON");
        ["system_calls", "turns"].map(|field| status["cores"][0][field].as_u64().expect(field))
    };
    let before = counts();
    (0..500).for_each(|_| _ = redis.ask("INCR n"));
    let after = counts();
    let (calls, turns) = (after[0] - before[0], after[1] - before[1]);
    // Ticks add some, and an old kernel a read for each command.
    assert!(
        turns >= 1_000 && (turns..3 * turns).contains(&calls),
        "{calls} calls in {turns} turns"
    );
}

#[test]
fn the_last_command_of_a_client_that_leaves_at_once_is_executed() {
    let (_cluster, doors) = start(Shape { nodes: 1, smp: 2 }, false);
    for _ in 0..200 {
        TcpStream::connect(doors[0])
            .and_then(|mut it| it.write_all(b"INCR n\r\n"))
            .expect("it listens");
    }
    let mut redis = Connection::connect(doors[0]);
    wait_until("all are executed", || redis.ask("GET n") == "200");
}

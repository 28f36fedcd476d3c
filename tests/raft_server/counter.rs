//! Tests the counter example's size, console commands and errors.

use std::process::Stdio;

use sunstar_testbed::{Process, wait_until};

use crate::cluster::{Cluster, testbed};

#[test]
fn the_counter_takes_under_80_lines() {
    let lines = include_str!("../../docs/examples/counter.rs").lines().count();
    assert!(lines < 80, "{lines} lines");
}

#[test]
fn members_keep_serving_when_their_input_is_closed() {
    let mut cluster = Cluster::new();
    let members = cluster.members(&[1, 2, 3]);
    for node in [1, 2, 3] {
        cluster.start(node, &[&members]);
    }
    cluster.close_input(1);
    cluster.close_input(2);
    wait_until("a read succeeds", || cluster.ask(3, "get") == "0");
    // `kill` panics if a node has already exited.
    cluster.kill(&[1, 2, 3]);
}

#[test]
fn a_wrong_line_is_answered_with_an_error_and_changes_nothing() {
    let mut cluster = Cluster::new();
    cluster.start(1, &[&cluster.members(&[1])]);
    for (line, error) in [
        ("", "type add NUMBER"),
        ("add", "type add NUMBER"),
        ("add one", "invalid digit"),
        ("members 1", "write it as 1=host:port"),
    ] {
        let answer = cluster.ask(1, line);
        assert!(answer.starts_with("error: ") && answer.contains(error), "{line}: {answer}");
    }
    wait_until("a read succeeds", || cluster.ask(1, "get") == "0");
    let status = format!("Serving, led by [1], members {}", cluster.members(&[1]));
    assert_eq!(cluster.ask(1, "status"), status);
}

#[test]
fn a_start_that_cannot_work_ends_with_its_cause() {
    let mut cluster = Cluster::new();
    let (one, two) = (cluster.members(&[1]), cluster.members(&[2]));
    let refusal = |cluster: &Cluster, node: &str, data: u64, rest: &[&str]| {
        let mut command = testbed().command();
        command.arg(node).arg(cluster.data(data)).args(rest);
        command.stdin(Stdio::null()).stderr(Stdio::piped());
        let mut process = Process::spawn(&mut command).unwrap();
        assert_eq!(process.await_exit().code(), Some(1));
        String::from_utf8(process.wait_with_output().unwrap().stderr).unwrap()
    };
    let expect = |error: String, cause: &str| assert!(error.contains(cause), "{error}");
    expect(refusal(&cluster, "1", 1, &[]), "usage: counter");
    expect(refusal(&cluster, "1", 1, &[&one, "many"]), "usage: counter");
    expect(refusal(&cluster, "0", 1, &[&one]), "`0` is not a node id");
    expect(refusal(&cluster, "2", 2, &[&one]), "n2 is not among");

    cluster.start(1, &[&one]);
    wait_until("a read succeeds", || cluster.ask(1, "get") == "0");
    cluster.kill(&[1]);
    expect(refusal(&cluster, "2", 1, &[&two]), "cannot be used");
    expect(refusal(&cluster, "1", 1, &[&one, "3"]), "founded with 1 lane");
}

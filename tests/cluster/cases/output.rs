//! Kind: something that is absent. A standard output or standard error that takes nothing ended or hung the program.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Stdio;

use sunstar_testbed::process::{Process, Signal};
use sunstar_testbed::{Shape, wait_until};

use crate::support::testbed;

fn closed() -> Stdio {
    io::pipe().expect("a pipe").1.into()
}

fn full() -> Stdio {
    File::options().write(true).open("/dev/full").expect("Linux has it").into()
}

/// Returns an output on which every write blocks, and its reader.
fn stalled() -> (Stdio, UnixStream) {
    let (mut writer, reader) = UnixStream::pair().expect("two sockets");
    writer.set_nonblocking(true).expect("it is open");
    while writer.write(&[0; 4_096]).is_ok() {}
    writer.set_nonblocking(false).expect("it is open");
    (OwnedFd::from(writer).into(), reader)
}

#[test]
fn a_node_serves_and_stops_whatever_becomes_of_its_log() {
    let mut cluster = testbed().prepare(Shape { nodes: 1, smp: 1 });
    let (node, (stalled, _reader)) = (cluster.node(0), stalled());
    for (log, drops_lines) in [(closed(), true), (full(), true), (stalled, false)] {
        let mut process = Process::spawn(node.config().command("start").stderr(log)).unwrap();
        wait_until("the node is ready", || node.is_ready());
        wait_until("dropped lines are counted", || {
            let metrics = node.get("/metrics").1;
            let line = metrics.lines().find(|it| it.starts_with("sunstar_log_lines_dropped_total"));
            line.is_some_and(|it| it.ends_with(" 0") != drops_lines)
        });
        process.signal(Signal::TERM);
        assert!(process.await_exit().success());
    }
}

#[test]
fn a_lost_result_fails_a_subcommand_and_a_lost_message_does_not() {
    let code = |line: &str, stdout: Stdio, stderr: Stdio| {
        let mut command = testbed().command();
        command.args(line.split(' ')).env("SUNSTAR_MISSPELT", "draws a warning");
        command.stdout(stdout).stderr(stderr).status().unwrap().code()
    };
    let print = "config print --node-id n1 --data-dir unused";
    for broken in [closed, full] {
        assert_eq!(code("version", broken(), broken()), Some(1));
        assert_eq!(code(print, broken(), broken()), Some(1));
        assert_eq!(code(print, Stdio::null(), broken()), Some(0));
        assert_eq!(code("start --smp 0", broken(), broken()), Some(2));
    }
    assert_eq!(code("--help", full(), full()), Some(1));
}

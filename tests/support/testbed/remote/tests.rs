//! Tests the testbed program as a script uses it. A shell replaces the server, which this crate does not build.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};

use serde_json::{Value, json};

struct Script {
    testbed: Child,
    replies: BufReader<ChildStdout>,
}

impl Script {
    fn with_nodes(nodes: u64) -> (Self, Value) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sunstar-testbed"));
        let testbed = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut testbed = testbed.expect("cargo has built it");
        let replies = BufReader::new(testbed.stdout.take().expect("piped"));
        let mut script = Self { testbed, replies };
        let nodes = script.ask(&json!({ "do": "prepare", "program": "server", "nodes": nodes }));
        (script, nodes["ok"].clone())
    }

    fn send(&mut self, request: &Value) {
        writeln!(self.testbed.stdin.as_mut().expect("open"), "{request}").expect("it reads");
    }

    fn ask(&mut self, request: &Value) -> Value {
        self.send(request);
        let mut line = String::new();
        self.replies.read_line(&mut line).expect("it replies");
        serde_json::from_str(&line).expect("JSON")
    }

    /// Starts n1 as a shell that gets the server's command line as its arguments.
    fn start(&mut self, commands: &str, flags: &Value) -> Value {
        let wrapper = ["sh", "-c", commands];
        self.ask(&json!({ "do": "start", "node": 1, "wrapper": wrapper, "flags": flags }))
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        // `wait` first closes the testbed's input, which makes it exit.
        _ = self.testbed.wait();
    }
}

#[test]
fn nodes_of_two_sessions_have_different_hosts() {
    let sessions = [Script::with_nodes(2), Script::with_nodes(2)];
    let nodes = sessions.iter().flat_map(|(_, nodes)| nodes.as_array().unwrap());
    let hosts: std::collections::BTreeSet<_> = nodes.map(|it| it["host"].as_str()).collect();
    assert_eq!(hosts.len(), 4);
}

#[test]
fn a_wait_for_a_node_that_has_ended_fails_with_its_log() {
    let (mut script, _) = Script::with_nodes(1);
    script.start("echo \"$@\"; exit 7", &json!({ "smp": "5", "memory": null }));
    let reply = script.ask(&json!({ "do": "await_ready", "node": 1 }));
    let error = reply["error"].as_str().unwrap();
    assert!(error.contains("server start ") && error.contains("--smp=5"), "{error}");
    assert!(!error.contains("--memory"), "{error}");
    assert_eq!(script.ask(&json!({ "do": "exit_code", "node": 1 })), json!({ "ok": 7 }));
}

#[test]
fn a_node_starts_again_only_after_its_end() {
    let (mut script, _) = Script::with_nodes(1);
    assert!(script.start(SLEEP, &json!({}))["ok"].is_u64());
    assert_eq!(script.start(SLEEP, &json!({}))["error"], "n1 is still running");
    script.ask(&json!({ "do": "signal", "node": 1, "signal": 9 }));
    assert_eq!(script.ask(&json!({ "do": "await_exit", "node": 1 })), json!({ "ok": -9 }));
    assert!(script.start(SLEEP, &json!({}))["ok"].is_u64());
}

#[test]
fn wrong_requests_are_refused_and_the_session_goes_on() {
    let (mut script, _) = Script::with_nodes(1);
    for request in [
        json!("text"),
        json!({ "do": "dance" }),
        json!({ "do": "start", "node": 0 }),
        json!({ "do": "start", "node": 1, "flag": {} }),
        json!({ "do": "signal", "node": 1, "signal": 9 }),
        json!({ "do": "prepare", "program": "server", "nodes": 1 }),
    ] {
        assert!(script.ask(&request)["error"].is_string(), "{request}");
    }
    assert_eq!(script.ask(&json!({ "do": "add" }))["ok"]["number"], 2);
}

#[test]
fn closing_the_input_ends_a_wait_the_nodes_and_their_files() {
    let (mut script, nodes) = Script::with_nodes(1);
    let pid = script.start(SLEEP, &json!({}))["ok"].as_u64().unwrap();
    script.send(&json!({ "do": "await_exit", "node": 1 }));
    assert!(script.testbed.wait().unwrap().success());
    let reply = std::io::read_to_string(&mut script.replies).unwrap();
    assert!(reply.contains("the input has closed"), "{reply}");
    assert!(!Path::new(&format!("/proc/{pid}")).exists());
    assert!(!Path::new(nodes[0]["volume"].as_str().unwrap()).exists());
}

const SLEEP: &str = "exec sleep 600";

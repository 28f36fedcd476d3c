//! Tests `sunstar put`, `append`, `get` and `delete` against real nodes.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use sunstar::base::limits::{LONG_KEY_MAX, LONG_VALUE_MAX};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, free_address, wait_until};

use crate::support::resp;
use crate::support::{ONE, start_native, testbed};

/// Builds a command with a timeout that suits a busy machine. Single spaces separate the words of `line`.
fn typed(target: impl ToString + Copy, line: &[u8]) -> Command {
    let mut words = line.split(|&byte| byte == b' ').map(OsStr::from_bytes);
    let mut command = testbed().command();
    command.args(words.next()).args(["--target", &target.to_string(), "--timeout", "2m"]);
    command.args(words).stdin(Stdio::null());
    command
}

fn at(cluster: &Cluster, line: &[u8]) -> Command {
    typed(cluster.all()[0].config().client, line)
}

/// The standard output of a command that succeeds.
#[track_caller]
fn done(command: &mut Command) -> Vec<u8> {
    let output = command.output().expect("the program runs");
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    output.stdout
}

#[track_caller]
fn assert_fails(command: &mut Command, code: i32, cause: &str) {
    let output = command.output().expect("the program runs");
    assert!(output.status.code() == Some(code) && output.stdout.is_empty(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(cause), "{output:?}");
}

#[test]
fn a_write_that_is_repeated_in_a_session_counts_once() {
    let cluster = testbed().start(ONE);
    let session = String::from_utf8(done(&mut at(&cluster, b"session"))).unwrap();
    let once = |line: &str, sequence: u32| {
        at(
            &cluster,
            format!("{line} --session {} --sequence {sequence}", session.trim()).as_bytes(),
        )
    };
    assert_fails(&mut once("delete k", 1), 4, "no such key");
    assert_eq!(done(&mut once("put k a", 2)), b"OK\n");
    for _ in 0..2 {
        assert_eq!(done(&mut once("append k b", 3)), b"2\n");
        assert_eq!(done(&mut once("delete k", 4)), b"OK\n");
    }
    assert_eq!(done(&mut once("put k a", 2)), b"OK\n");
    for (other, sequence) in [("put k a", 3), ("put k b", 2), ("append k c", 3)] {
        assert_fails(&mut once(other, sequence), 1, "has used this --sequence");
    }
    assert_fails(&mut at(&cluster, b"put k a --session s --sequence 1"), 1, "`sunstar session`");
    assert_fails(&mut at(&cluster, b"put k a --session s"), 2, "--sequence");
    assert_fails(&mut at(&cluster, b"get k"), 4, "no such key");
}

#[test]
fn a_key_is_written_read_and_deleted() {
    let cluster = testbed().start(ONE);
    let node = &cluster.all()[0];
    let hint = format!("`sunstar put greeting hello --target {}`", node.config().client);
    node.await_log(&hint);
    assert!(node.log().contains("--resp-plain-addr"));

    assert_eq!(done(&mut typed(node.config().client.port(), b"put k hello")), b"OK\n");
    assert_eq!(done(&mut at(&cluster, b"append k -1")), b"7\n");
    assert_eq!(done(&mut at(&cluster, b"get k")), b"hello-1");
    assert_eq!(done(&mut at(&cluster, b"delete k")), b"OK\n");
    assert_fails(&mut at(&cluster, b"get k"), 4, "no such key");
    assert_fails(&mut at(&cluster, b"delete k"), 4, "no such key");

    for (line, expected) in [
        (&b"put k a"[..], json!({ "outcome": "done" })),
        (b"get k", json!({ "outcome": "done", "length": 1, "value": "a" })),
        (b"append k \xff", json!({ "outcome": "done", "length": 2 })),
        (b"get k", json!({ "outcome": "done", "length": 2, "value_base64": "Yf8=" })),
        (b"get other", json!({ "outcome": "not_found" })),
    ] {
        let output = at(&cluster, line).arg("--output=json").output().unwrap();
        assert_eq!(serde_json::from_slice::<Value>(&output.stdout).unwrap(), expected);
    }
}

#[test]
fn keys_and_values_are_any_bytes() {
    let (cluster, mut client) = start_native(ONE, &[]);
    for (line, key, value) in [
        (&b"put \xff\xfe \x80"[..], &b"\xff\xfe"[..], &b"\x80"[..]),
        (b"put -- --help -", b"--help", b"-"),
        (b"put --hex-key 6b00 v", b"k\0", b"v"),
        (b"put  ", b"", b""),
        (b"put input", b"input", b""),
    ] {
        done(&mut at(&cluster, line));
        let found = client.get(key).unwrap().value;
        assert_eq!(found.as_deref(), Some(value), "{}", line.escape_ascii());
    }
    assert_eq!(done(&mut at(&cluster, b"get input")), b"");

    // The value is larger than a frame and than a pipe's buffer.
    let value: Vec<u8> = (0..=250).cycle().take(3 << 20).chain(*b"\n").collect();
    let path = cluster.directory().join("value");
    fs::write(&path, &value).unwrap();
    for line in [&b"put long"[..], b"append long -"] {
        done(at(&cluster, line).stdin(File::open(&path).unwrap()));
    }
    assert!(done(&mut at(&cluster, b"get long")) == value.repeat(2));

    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    done(at(&cluster, b"get long").stdout(writer));
    let full = || File::options().write(true).open("/dev/full").unwrap();
    assert_fails(at(&cluster, b"get long").stdout(full()), 1, "standard output");
    assert_fails(at(&cluster, b"delete long").stdout(full()), 0, "standard output");
}

#[test]
fn what_no_node_would_take_is_refused_without_one() {
    let (nobody, directory) = (free_address(), testbed().new_directory());
    assert_fails(typed(nobody, b"get").arg("k".repeat(LONG_KEY_MAX + 1)), 2, "a key has at most");
    let path = directory.path().join("sparse");
    File::create(&path).unwrap().set_len(LONG_VALUE_MAX as u64 + 1).unwrap();
    assert_fails(typed(nobody, b"put k").stdin(File::open(path).unwrap()), 2, "at most 512MiB");
    assert_fails(&mut typed(nobody, b"put k --tagret"), 2, "--target");
    assert_fails(&mut typed("localhost", b"get k"), 2, "HOST:PORT");
    assert_fails(&mut typed(nobody, b"put k v"), 3, "no node listens");
}

#[test]
fn a_wrong_port_a_wrong_type_and_a_wrong_password_are_named() {
    let (cluster, gateways) = resp::start(ONE, true);
    let config = cluster.all()[0].config();
    assert_fails(&mut typed(config.admin, b"get k"), 3, "an admin");
    assert_fails(&mut typed(gateways[0], b"get k"), 3, "a Redis port");
    assert_fails(&mut typed(config.peer, b"get k"), 3, "a peer port");
    let mut redis = Connection::connect(gateways[0]);
    assert_eq!(redis.ask("LPUSH list a"), ":1");
    assert_fails(&mut at(&cluster, b"append list b"), 1, "another type");

    wait_until("the user is stored", || redis.ask("ACL SETUSER ann on >secret ~* +@all") == "+OK");
    let mut put = at(&cluster, b"put k v --user ann");
    assert_fails(put.env("SUNSTAR_PASSWORD", "wrong"), 1, "--password-file");
    done(put.env("SUNSTAR_PASSWORD", "secret"));
}

#[test]
fn targets_that_hang_do_not_use_up_the_time_of_one_that_answers() {
    let (cluster, _) = resp::start(ONE, true);
    done(&mut at(&cluster, b"put k v"));
    let silent: Vec<_> = (0..60).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    let addresses = silent.iter().map(|listener| listener.local_addr().unwrap());
    let targets: Vec<_> =
        addresses.chain([cluster.all()[0].config().client]).map(|it| it.to_string()).collect();
    let mut command = testbed().command();
    command.args(["get", "k", "--target", &targets.join(","), "--timeout", "30s"]);
    assert_eq!(done(&mut command), b"v");
}

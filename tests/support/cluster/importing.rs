//! Runs `sunstar import` and `export`, and makes their inputs.

use std::fs;

use serde_json::Value;
use sunstar_testbed::Cluster;
use sunstar_testbed::resp::Connection;

use crate::support::{ONE, start_redis, testbed};

pub(crate) const FIXTURE: &[u8] = include_bytes!("../../../src/rdb/fixtures/valkey-9.rdb");

/// Starts one node that acts as a standalone Redis, and connects to it.
pub(crate) fn start_for_redis() -> (Cluster, Connection) {
    start_redis(ONE, &["--resp-forward"])
}

/// Imports `bytes` as a file, and returns the JSON report.
pub(crate) fn import(cluster: &Cluster, bytes: &[u8], flags: &[&str]) -> Value {
    fs::write(cluster.directory().join("in.rdb"), bytes).expect("room");
    import_from(cluster, "in.rdb", flags)
}

pub(crate) fn import_from(cluster: &Cluster, source: &str, flags: &[&str]) -> Value {
    let mut command = testbed().command();
    command.args(["import", source, "--output", "json", "--target", &cluster.targets()[0]]);
    let output = command.args(flags).current_dir(cluster.directory()).output().expect("it runs");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(output.status.success(), report["error"].is_null(), "{report}");
    report
}

pub(crate) fn export(cluster: &Cluster, flags: &[&str]) -> Vec<u8> {
    let (path, admin) = (cluster.directory().join("out.rdb"), cluster.all()[0].config().admin);
    let mut command = testbed().command();
    command.args(["export", "--admin-addr", &admin.to_string()]).arg(&path).args(flags);
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(command.output().expect("it runs").status.code(), Some(1), "the file exists");
    let bytes = fs::read(&path).expect("it was written");
    fs::remove_file(path).expect("it is ours");
    bytes
}

pub(crate) const LIBRARY: &str =
    "#!lua name=library\nredis.register_function('one', function() return 1 end)";

/// Encodes commands, whose words are separated by `|`, as in an append-only file.
pub(crate) fn commands(lines: &[&str]) -> Vec<u8> {
    let encode = |line: &&str| array(&line.split('|').collect::<Vec<_>>()).into_bytes();
    lines.iter().flat_map(encode).collect()
}

pub(crate) fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

pub(crate) fn array(words: &[impl AsRef<str>]) -> String {
    words.iter().fold(format!("*{}\r\n", words.len()), |all, word| all + &bulk(word.as_ref()))
}

/// A snapshot of one string, without a checksum. `properties` go before it.
pub(crate) fn snapshot(properties: &[u8], key: &str) -> Vec<u8> {
    let length = u8::try_from(key.len()).expect("short");
    [b"REDIS0011\xfe\0", properties, &[0, length], key.as_bytes(), b"\x011\xff", &[0; 8]].concat()
}

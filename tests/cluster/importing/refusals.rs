//! Tests that an import does not flush a target which cannot accept the source's keys.

use sunstar::client::Reply;
use sunstar::rdb::{Collection, Type, Writer};

use super::{import, start_for_redis};
use crate::support::{ONE, start_native, testbed};

const LOGIN: [&str; 2] = ["--user=mover", "--password-file=password"];

/// Two strings, a short list and one that takes several calls.
fn file() -> Vec<u8> {
    let mut file = Writer::new(Vec::new());
    file.write_string(b"string", b"new", None).expect("room");
    for (key, size) in [("short", 1), ("long", 300 << 10)] {
        let mut list = Collection::new(Type::List);
        list.push(b"", &vec![7; size]);
        file.write_collection(key.as_bytes(), &list, None).expect("room");
    }
    file.select_database(1);
    file.write_string(b"elsewhere", b"new", None).expect("room");
    file.finish().expect("room")
}

#[test]
fn a_key_that_cannot_be_stored_is_found_before_the_flush() {
    let mut file = Writer::new(Vec::new());
    file.write_string(b"string", b"new", None).expect("room");
    file.write_string(&vec![b'k'; 70_000], b"1", None).expect("room");
    let file = file.finish().expect("room");
    let (cluster, mut client) = start_native(ONE, &[]);
    client.put(b"string", b"old").unwrap();
    let report = import(&cluster, &file, &["--flush"]);
    assert_eq!(client.get(b"string").unwrap().value.unwrap(), b"old", "{report}");
    let report = import(&cluster, &file, &["--flush", "--skip-unsupported"]);
    assert!(report["error"].is_null() && report["keys"] == 1, "{report}");
}

#[test]
fn missing_rights_are_found_before_the_flush() {
    let (cluster, mut redis) = start_for_redis();
    redis.ask("SET string old");
    std::fs::write(cluster.directory().join("password"), "pw").unwrap();
    let flags = [&["--flush", "--skip-unsupported"][..], &LOGIN, &["--database=0"]].concat();
    for (rules, flags, error) in [
        ("~s*", &flags[..], r#"refuse "long""#),
        ("~* -restore", &flags[..], r#"refuse "short""#),
        ("~* -rpush", &flags[..], r#"refuse "long""#),
        ("~* -hset", &flags[..4], "--database 0"),
    ] {
        assert_eq!(redis.ask(&format!("ACL SETUSER mover reset on >pw +@all {rules}")), "+OK");
        let report = import(&cluster, &file(), flags);
        assert!(report["error"].as_str().is_some_and(|it| it.contains(error)), "{rules}: {report}");
        assert_eq!(redis.ask("GET string"), "old", "{rules}");
    }
    assert!(import(&cluster, &file(), &flags)["error"].is_null());
    assert_eq!(redis.ask("GET string"), "new");
}

#[test]
fn a_target_with_the_wrong_port_is_named() {
    let (cluster, _) = start_for_redis();
    let (config, source) = (cluster.all()[0].config(), cluster.directory().join("in.rdb"));
    std::fs::write(&source, file()).unwrap();
    for (address, port) in [(config.resp.unwrap(), "a Redis"), (config.admin, "an admin")] {
        let target = format!("--target={address}");
        let output = testbed().command().args(["import", &target]).arg(&source).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(said.contains(&format!("wrong port: {address} is {port}")), "{said}");
        assert_eq!(output.status.code(), Some(3));
    }
}

#[test]
fn a_collection_of_half_the_nodes_memory_is_not_refused_for_its_copies() {
    let (cluster, mut client) = start_native(ONE, &["--memory=64MiB"]);
    let (mut file, mut list) = (Writer::new(Vec::new()), Collection::new(Type::List));
    (0..30_000).for_each(|_| list.push(b"", &[7; 1_000]));
    file.write_collection(b"list", &list, Some(1 << 42)).expect("room");
    let report = import(&cluster, &file.finish().expect("room"), &[]);
    assert!(report["error"].is_null(), "{report}");
    for (name, number) in [(&b"LLEN"[..], 30_000), (b"PEXPIRETIME", 1 << 42)] {
        assert_eq!(client.query(b"list", &[name, b"list"]).unwrap().value, Reply::Integer(number));
    }
}

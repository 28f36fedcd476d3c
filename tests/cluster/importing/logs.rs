//! Tests imports of append-only logs. `src/server/migration/files/tests.rs` tests the individual commands.

use std::fs;

use sunstar::client::Reply;

use super::{LIBRARY, commands, import, import_from, snapshot};
use crate::support::{ONE, start_native};

const BASE: &[u8] = b"\xfa\x08aof-base\xc0\x01";

#[test]
fn a_log_is_imported_whole_by_any_of_its_names() {
    let (cluster, mut client) = start_native(ONE, &[]);
    let directory = cluster.directory().join("redis/appendonlydir");
    fs::create_dir_all(&directory).unwrap();
    let write = |name: &str, bytes: &[u8]| fs::write(directory.join(name), bytes).unwrap();
    // The key of the base expired in 1970, and the log renews it.
    write("adopted", &snapshot(&[BASE, b"\xfc\x09\0\0\0\0\0\0\0"].concat(), "k"));
    write(
        "a.manifest",
        b"file adopted seq 2 type b\nfile a.0 seq 1 type h\nfile a.1 seq 2 type i\nfile a.2 seq 3 type i\n",
    );
    let load = format!("FUNCTION|LOAD|{LIBRARY}");
    write("a.1", &commands(&["INCR|k", "PERSIST|k", &load, "SELECT|3", "SET|k|three"]));
    let transactions =
        commands(&["MULTI", "INCR|k", "SET|due|1|PXAT|9", "EXEC", "MULTI", "INCR|k"]);
    write("a.2", &[b"#TS:1700000000\r\n", &transactions[..], b"*1\r\n$4\r\nEX"].concat());
    for name in ["", "/appendonlydir", "/appendonlydir/a.manifest", "/appendonlydir/adopted"] {
        let report = import_from(&cluster, &format!("redis{name}"), &["--flush"]);
        let counts = ["keys", "expired", "libraries"].map(|field| report[field].clone());
        assert_eq!(counts, [2, 1, 1], "{name}: {report}");
        assert_eq!(client.get(b"k").unwrap().value.unwrap(), b"3");
    }
    let elsewhere = client.query(b"k", &[b"IN", b"3", b"GET", b"k"]).unwrap();
    assert_eq!(elsewhere.value, Reply::Bulk(b"three".into()));

    let preamble = snapshot(b"\xfa\x0caof-preamble\xc0\x01", "k");
    for (start, value) in [(&preamble[..], b"11"), (&commands(&["SET|k|2"]), b"12")] {
        let log = [start, &commands(&["INCRBY|k|10"])].concat();
        assert_eq!(import(&cluster, &log, &["--flush"])["keys"], 1);
        assert_eq!(client.get(b"k").unwrap().value.unwrap(), value);
    }
}

#[test]
fn a_log_with_something_missing_leaves_the_target_alone() {
    let (cluster, mut client) = start_native(ONE, &[]);
    client.put(b"earlier", b"1").unwrap();
    fs::create_dir(cluster.directory().join("log")).unwrap();
    let write = |name, bytes: &[u8]| fs::write(cluster.directory().join(name), bytes).unwrap();
    let refused = |source, cause| {
        let report = import_from(&cluster, source, &["--flush"]);
        assert!(report.to_string().contains(cause) && !report["error"].is_null(), "{report}");
    };
    let set = commands(&["SET|k|1"]);
    let lone: [(_, &[u8]); 5] = [
        ("renamed.rdb", &snapshot(BASE, "k")),
        ("a.2.base.rdb", &snapshot(b"", "k")),
        ("a.2.incr.aof", &set),
        ("a.2.incr.aof.bak", &set),
        ("a.2.incr (1).aof", &set),
    ];
    for (name, bytes) in lone {
        write(name, bytes);
        refused(name, "only a part of an append-only log");
    }
    write("log/a.manifest", b"file a.1 seq 1 type i\nfile a.2 seq 2 type i\n");
    write("log/a.1", &set[..set.len() - 1]);
    refused("log", "a.2 is missing");
    write("log/a.2", &set);
    refused("log", "a.1: this append-only file is truncated");
    write("log/a.1", &[&set[..], &[0; 9]].concat());
    refused("log", "redis-check-aof");
    write("log/a.1", &commands(&["XGROUP|CREATE|jobs|workers|0"]));
    refused("log", "command XGROUP");
    refused("log", "BGREWRITEAOF");
    fs::create_dir(cluster.directory().join("cut")).unwrap();
    write("cut/a.manifest", b"file a.2.base.rdb seq 2 type b\n");
    write("cut/a.2.base.rdb", &snapshot(b"", "k"));
    write("cut/a.2.incr.aof", &set);
    refused("cut", "does not list a.2.incr.aof");
    write("cut/a.manifest", b"file a.2.base.rdb seq 2 type b\nfile a.2.incr.aof seq 2 type i\n");
    write("cut/a.2.base.rdb", b"");
    refused("cut", "a.2.base.rdb: it is empty");
    write("newer.rdb", b"REDIS0015\x2a\x03odd");
    refused("newer.rdb", "odd");
    refused("newer.rdb", "version 15");
    assert!(client.get(b"earlier").unwrap().value.is_some());

    let report = import_from(&cluster, "log", &["--flush", "--skip-unsupported"]);
    assert!(report["keys"] == 1 && report["skipped"][0]["examples"][0] == "\"jobs\"", "{report}");
}

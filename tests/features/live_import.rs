//! Tests live imports from a mock of a Redis Cluster with two primaries.

use std::io::{self, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;

use serde_json::Value;
use sunstar_testbed::Cluster;
use sunstar_testbed::resp::Reply;

use crate::support::importing::{FIXTURE, bulk, import_from, snapshot};
use crate::support::{ONE, start_native, testbed};

/// Keys of the first and of the second primary's slots.
const KEYS: [&str; 2] = ["bar", "foo"];

/// A command name and the mock's reply to it.
type Answer = (&'static str, Vec<u8>);

fn full_sync(snapshot: &[u8]) -> Answer {
    ("PSYNC", [format!("+FULLRESYNC a 0\r\n${}\r\n", snapshot.len()).as_bytes(), snapshot].concat())
}

/// Gives the first of `answers` that fits each command, and else `OK`.
fn serve(mut stream: &TcpStream, answers: &[Answer]) -> io::Result<()> {
    let mut input = BufReader::new(stream);
    while let Ok(command) = Reply::read(&mut input, &mut Vec::new()) {
        let words: Vec<_> = command.elements().iter().map(Reply::to_string).collect();
        if words.get(1).is_none_or(|it| it != "ACK") {
            let answer = answers.iter().find(|(command, _)| *command == words[0]);
            stream.write_all(answer.map_or(b"+OK\r\n", |(_, bytes)| bytes))?;
        }
    }
    Ok(())
}

/// Starts two mock primaries, the second of which gives the reply `odd`. Returns the URL of the first.
#[expect(clippy::disallowed_methods, reason = "the import has several connections to each")]
fn start_source(odd: &Answer) -> String {
    let listeners = KEYS.map(|_| TcpListener::bind("127.0.0.1:0").expect("a port"));
    let [first, second] = listeners.each_ref().map(|it| it.local_addr().expect("bound"));
    let nodes = format!(
        "a {first}@1 master - 0 0 1 connected 0-8191\nb {second}@1 master - 0 0 2 connected 8192-16383\n"
    );
    let info = "cluster_enabled:1\r\nrole:master\r\nmaster_replid:a\r\nmaster_repl_offset:0\r\n\
                # Keyspace\r\ndb0:keys=1\r\n";
    for ((listener, key), odd) in listeners.into_iter().zip(KEYS).zip([None, Some(odd.clone())]) {
        let [info, nodes] = [info, &nodes].map(|text| bulk(text).into_bytes());
        let usual = [("INFO", info), ("CLUSTER", nodes), full_sync(&snapshot(b"", key))];
        let answers: Vec<_> = odd.into_iter().chain(usual).collect();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let answers = answers.clone();
                thread::spawn(move || serve(&stream, &answers));
            }
        });
    }
    format!("redis://:pw@{first}")
}

fn import(cluster: &Cluster, odd: &Answer, flags: &[&str]) -> Value {
    import_from(cluster, &start_source(odd), &[&["--flush", "--once"], flags].concat())
}

#[test]
fn a_refused_import_succeeds_with_the_flags_that_it_advises() {
    let cluster = testbed().start(ONE);
    let url = start_source(&full_sync(&snapshot(b"\xfe\x10", "foo")));
    // The first import is rejected for a key of database 16, the second because the target has keys.
    for given in [&["--once"][..], &["--once", "--skip-unsupported", "--skipped-file=list"]] {
        let report = import_from(&cluster, &url, given);
        let error = report["error"].as_str().expect("it is refused");
        let mut advised = vec!["--skip-unsupported", "--flush", "--merge"];
        advised.retain(|&flag| error.contains(flag));
        let report = import_from(&cluster, &url, &[&advised[..], given].concat());
        assert!(report["error"].is_null() && report["keys"] == 1, "{error}: {report}");
    }
}

#[test]
fn the_target_is_flushed_only_when_every_primary_is_accepted() {
    let (cluster, mut client) = start_native(ONE, &[]);
    let keys = ["{bar}old", "{foo}old", "bar", "foo"];
    for key in &keys[..2] {
        client.put(key.as_bytes(), b"1").unwrap();
    }
    let mut present = || keys.map(|key| client.get(key.as_bytes()).unwrap().value.is_some());
    let mut damaged = snapshot(b"", "foo");
    *damaged.last_mut().unwrap() = 1;
    let error = |command, text: &str| (command, format!("-{text}\r\n").into_bytes());
    let unsupported = full_sync(&snapshot(b"\xf5\x03lib", "foo"));
    for (odd, cause) in [
        (error("AUTH", "WRONGPASS"), "user or password"),
        // The import then tries `SCAN`, to which the mock has no proper reply.
        (error("PSYNC", "NOPERM"), "reply to SCAN"),
        (error("DUMP", "NOPERM"), "refuses DUMP"),
        (("PSYNC", b"+FULLRESYNC a 0\r\n-ERR no fork\r\n".to_vec()), "cannot take a snapshot"),
        (full_sync(b"REDIS0099\xff\0\0\0\0\0\0\0\0"), "version 99"),
        (full_sync(&damaged), "checksum"),
        (full_sync(&[&snapshot(b"", "foo")[..], b"x"].concat()), "does not end"),
        (full_sync(FIXTURE), "--skip-unsupported"),
        (unsupported.clone(), "--skip-unsupported"),
    ] {
        let report = import(&cluster, &odd, &[]);
        assert!(report["error"].to_string().contains(cause), "{cause}: {report}");
        assert_eq!(present(), [true, true, false, false], "{cause}");
    }
    let report = import(&cluster, &unsupported, &["--skip-unsupported"]);
    assert!(report["keys"] == 2 && report["skipped"][0]["count"] == 1, "{report}");
    assert_eq!(present(), [false, false, true, true]);
}

//! What clients of Redis expect of one node.

use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;

use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Shape};

use crate::support::testbed;

/// Kind: small differences from Redis 7.2. A start and an end before the value both become 0.
#[test]
fn bitpos_negative_range() {
    let (_node, address) = start(&[]);
    let lines = ["SET k 1111", "BITPOS k 1 -100 -200", "BITPOS k 0 -100 -200"];
    assert_eq!(Connection::connect(address).ask_all(&lines).unwrap(), ["+OK", ":2", ":0"]);
}

/// Kind: fields of `INFO` that monitoring reads. The dashboards of `redis_exporter` show these.
#[test]
fn exporter_hits_and_expired() {
    let (_node, address) = start(&[]);
    let mut redis = Connection::connect(address);
    assert_eq!(redis.ask_all(&["SET a 1", "GET a", "GET b"]).unwrap(), ["+OK", "1", "nil"]);
    let stats = redis.ask("INFO stats");
    for field in ["\nkeyspace_hits:", "\nkeyspace_misses:", "\nexpired_keys:"] {
        assert!(stats.contains(field), "{field} is not in {stats}");
    }
}

/// Kind: a web page commands a server. Redis closes the connection at `POST` or `Host:`.
#[test]
fn http_post_is_cut_off() {
    let (_node, address) = start(&[]);
    let body = "SET from-a-page yes\r\n";
    let head = format!("POST / HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {}", body.len());
    let mut page = Connection::connect(address);
    page.stream().write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
    let ended = page.stream().read_to_end(&mut Vec::new()).map_err(|error| error.kind());
    assert!(matches!(ended, Ok(_) | Err(ErrorKind::ConnectionReset)), "still open: {ended:?}");
    assert_eq!(Connection::connect(address).ask("GET from-a-page"), "nil");
}

/// Kind: `--resp-forward` is for clients that know no clusters. The pipelines of redis-py and Django's `set_many`
/// are `MULTI` over any keys.
#[test]
fn plain_clients_multi_of_many_slots() {
    let (_node, address) = start(&["--resp-forward"]);
    let mut redis = Connection::connect(address);
    let replies = ["MULTI", "SET a 1", "SET b 2", "EXEC"].map(|line| redis.ask(line));
    assert_eq!(replies, ["+OK", "+QUEUED", "+QUEUED", "+OK +OK"]);
}

/// Kind: a version that cannot tell "changed and changed back" from "unchanged".
#[test]
fn watch_absent_key() {
    let (_node, address) = start(&[]);
    let [mut one, mut other] = [address; 2].map(Connection::connect);
    assert_eq!(["WATCH lock", "GET lock"].map(|line| one.ask(line)), ["+OK", "nil"]);
    assert_eq!(["SET lock other", "DEL lock"].map(|line| other.ask(line)), ["+OK", ":1"]);
    let replies = ["MULTI", "SET lock one", "EXEC"].map(|line| one.ask(line));
    assert_eq!(replies, ["+OK", "+QUEUED", "*-1"]);
}

fn start(arguments: &[&str]) -> (Cluster, SocketAddr) {
    let (cluster, addresses) = testbed().start_resp(Shape { nodes: 1, smp: 1 }, arguments);
    (cluster, addresses[0])
}

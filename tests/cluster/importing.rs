//! Tests `sunstar import` and `export` with files and a mock of Redis. `tests/system/migration` uses real servers.

mod live;
mod logs;
mod refusals;
mod scanning;
mod silent_changes;

use std::fs;
use std::net::SocketAddr;

use serde_json::Value;
use sunstar::client::Reply;
use sunstar::rdb::{Collection, Type, Writer};
use sunstar_testbed::{Cluster, Process, wait_until};

use crate::support::importing::{FIXTURE, export, import, import_from, start_for_redis};
use crate::support::{ONE, connect, testbed};

const LIBRARY: &str = "#!lua name=library\nredis.register_function('one', function() return 1 end)";

/// Encodes commands, whose words are separated by `|`, as in an append-only file.
fn commands(lines: &[&str]) -> Vec<u8> {
    let encode = |line: &&str| array(&line.split('|').collect::<Vec<_>>()).into_bytes();
    lines.iter().flat_map(encode).collect()
}

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

fn array(words: &[impl AsRef<str>]) -> String {
    words.iter().fold(format!("*{}\r\n", words.len()), |all, word| all + &bulk(word.as_ref()))
}

/// Starts a live import, and waits until it has caught up. Returns its process, and a function that reads its log.
fn follow(cluster: &Cluster, source: SocketAddr, flag: &str) -> (Process, impl Fn() -> String) {
    let (mut command, log) = (testbed().command(), cluster.directory().join("import.log"));
    command.args(["import", &format!("redis://{source}"), flag, "--target", &cluster.targets()[0]]);
    let mut import = Process::spawn_logged(&mut command, &log).expect("it runs");
    let said = move || fs::read_to_string(&log).expect("it was created");
    wait_until("it catches up", || {
        assert_eq!(import.exit_status(), None, "{}", said());
        said().contains("caught up")
    });
    (import, said)
}

#[test]
fn an_import_fails_if_the_target_evicts_its_keys() {
    let (cluster, mut redis) = start_for_redis();
    // Far more than is ever in flight, so that eviction cannot lag behind all of it.
    let value = "v".repeat(100_000);
    let lines: Vec<_> = (0..300).map(|key| format!("SET|{key}|{value}")).collect();
    let log = commands(&lines.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(redis.ask("CONFIG SET maxmemory 5mb maxmemory-policy allkeys-lru"), "+OK");
    let report = import(&cluster, &log, &[]);
    assert!(report["error"].to_string().contains("has evicted"), "{report}");
    assert_eq!(redis.ask("CONFIG SET maxmemory 0"), "+OK");
    assert_eq!(import(&cluster, &log, &["--merge"])["error"], Value::Null);
}

#[test]
fn a_stream_is_exported_as_either_kind_of_redis_reads_it() {
    let (cluster, mut redis) = start_for_redis();
    redis.call(&["XADD", "s", "1-1", "f", &"x".repeat(16_378)]).unwrap();
    for (flags, end) in [(&[][..], &b"x\0\xff\xff"[..]), (&["--for-redis-8.8"], b"x\x7f\xff")] {
        let exported = export(&cluster, flags);
        assert!(exported.windows(end.len()).any(|it| it == end), "{flags:?}");
        assert_eq!(import(&cluster, &exported, &["--flush"])["keys"], 1);
    }
}

/// A snapshot of one string, without a checksum. `properties` go before it.
fn snapshot(properties: &[u8], key: &str) -> Vec<u8> {
    let length = u8::try_from(key.len()).expect("short");
    [b"REDIS0011\xfe\0", properties, &[0, length], key.as_bytes(), b"\x011\xff", &[0; 8]].concat()
}

#[test]
fn function_libraries_are_imported_and_exported() {
    let (cluster, mut redis) = start_for_redis();
    let with = |code: &str| {
        let length = u8::try_from(code.len()).expect("short");
        snapshot(&[&[0xF5, 0x40, length], code.as_bytes()].concat(), "k")
    };
    assert_eq!(import(&cluster, &with(LIBRARY), &[])["libraries"], 1);
    assert_eq!(redis.ask("FCALL one 0"), ":1");
    let (exported, bare) = (export(&cluster, &[]), export(&cluster, &["--without-functions"]));
    assert!(exported.starts_with(b"REDIS0010") && bare.starts_with(b"REDIS0009"));

    redis.ask("FLUSHALL");
    let changed = with(&LIBRARY.replace("return 1", "return 2"));
    assert!(import(&cluster, &changed, &[])["skipped"].to_string().contains("already exists"));
    let report = import(&cluster, &with("#!js name=other\n"), &["--flush"]);
    assert_eq!(report["skipped"][0]["examples"][0], "\"other\"", "{report}");
    fs::write(cluster.directory().join("other.rdb"), &exported).unwrap();
    assert!(import(&cluster, &changed, &["other.rdb"])["skipped"].to_string().contains("differ"));
    assert_eq!(redis.ask_all(&["DBSIZE", "FCALL one 0"]).unwrap(), [":0", ":1"]);

    for (file, result) in [(&changed, ":2"), (&bare, ":2"), (&exported, ":1")] {
        assert_eq!(import(&cluster, file, &["--flush"])["keys"], 1);
        assert_eq!(redis.ask("FCALL one 0"), result);
    }
}

#[test]
fn long_keys_and_values_are_imported_and_exported_if_the_cluster_version_has_them() {
    let (key, value) = (vec![b'k'; 60 << 10], b"0123456".repeat(600_000));
    let (mut file, mut list) = (Writer::new(Vec::new()), Collection::new(Type::List));
    list.push(b"", &value);
    file.write_collection(b"list", &list, None).unwrap();
    file.write_string(b"string", &value, Some(4_102_444_800_000)).unwrap();
    for name in [&b""[..], &key, &[&key[..], b"k"].concat()] {
        file.write_string(name, b"1", None).unwrap();
    }
    let file = file.finish().unwrap();
    let skipped = |report: Value| -> Vec<_> {
        let rows = report["skipped"].as_array().unwrap().iter();
        rows.map(|row| format!("{} {}", row["count"], row["reason"].as_str().unwrap())).collect()
    };

    let old = testbed().start_with(ONE, &["--cluster-version-max=3"]);
    let reasons = ["1 empty key", "2 key above 16 KiB", "2 value above 1 MiB"];
    assert_eq!(skipped(import(&old, &file, &[])), reasons);

    let cluster = testbed().start(ONE);
    assert_eq!(skipped(import(&cluster, &file, &["--skip-unsupported"])), ["1 key above 60 KiB"]);
    assert_eq!(import(&cluster, &export(&cluster, &[]), &["--flush"])["keys"], 4);
    let mut client = connect(&cluster);
    for (key, value) in [(&b"string"[..], &value[..]), (b"", b"1"), (&key, b"1")] {
        assert!(client.get(key).unwrap().value.unwrap() == value, "key of {} bytes", key.len());
    }
    let element = client.query(b"list", &[b"LINDEX", b"list", b"0"]).unwrap().value;
    assert!(element == Reply::Bulk(value));
}

//! Tests `sunstar import` and `export` with files and a mock of Redis. `tests/system/migration` uses real servers.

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

use crate::support::importing::{
    LIBRARY, array, bulk, commands, export, import, import_from, snapshot, start_for_redis,
};
use crate::support::{ONE, connect, start_redis, testbed};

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
fn an_import_fails_if_its_last_write_makes_the_target_evict() {
    let (cluster, mut redis) = start_redis(ONE, &["--resp-forward", "--memory=64MiB"]);
    assert_eq!(redis.ask("CONFIG SET maxmemory-policy allkeys-lru"), "+OK");
    let (mut file, mut list) = (Writer::new(Vec::new()), Collection::new(Type::List));
    for key in 0..26_000 {
        file.write_string(key.to_string().as_bytes(), &[7; 1_000], None).unwrap();
    }
    (0..30_000).for_each(|_| list.push(&[], &[7; 1_000]));
    file.write_collection(b"list", &list, None).unwrap();
    let report = import(&cluster, &file.finish().unwrap(), &[]);
    assert!(report["error"].to_string().contains("has evicted"), "{report}");
}

#[test]
fn collections_and_keys_that_fill_several_batches_arrive_whole_and_in_order() {
    let (cluster, mut redis) = start_for_redis();
    let (mut file, mut list) = (Writer::new(Vec::new()), Collection::new(Type::List));
    let element = |rank: usize| format!("{rank:010000}");
    (0..1_000).for_each(|rank| list.push(&[], element(rank).as_bytes()));
    for key in 0..20_000 {
        file.write_string(key.to_string().as_bytes(), b"v", None).unwrap();
    }
    file.write_collection(b"list", &list, Some(1 << 42)).unwrap();
    assert_eq!(import(&cluster, &file.finish().unwrap(), &[])["error"], Value::Null);
    assert_eq!([redis.ask("DBSIZE"), redis.ask("LLEN list")], [":20001", ":1000"]);
    assert_eq!(redis.ask("PEXPIRETIME list"), format!(":{}", 1_u64 << 42));
    for rank in (0..1_000).step_by(13) {
        assert_eq!(redis.ask(&format!("LPOS list {}", element(rank))), format!(":{rank}"));
    }
}

#[test]
fn an_import_fails_if_the_target_refuses_a_key_of_an_early_batch() {
    let (cluster, mut redis) = start_for_redis();
    let mut file = Writer::new(Vec::new());
    // These fill exactly one batch, so the last one is empty.
    for key in b"abcde" {
        file.write_string(&[*key], &vec![b'v'; 1_000_000], None).unwrap();
    }
    assert_eq!(redis.ask("CONFIG SET maxmemory 2mb"), "+OK");
    let error = import(&cluster, &file.finish().unwrap(), &[])["error"].to_string();
    assert!(error.contains("the import is incomplete; cannot write"), "{error}");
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

    let cluster = testbed().start(ONE);
    assert_eq!(skipped(import(&cluster, &file, &["--skip-unsupported"])), ["1 key above 60 KiB"]);
    assert_eq!(import(&cluster, &export(&cluster, &[]), &["--flush"])["keys"], 4);
    let mut client = connect(&cluster);
    for (key, value) in [(&b"string"[..], &value[..]), (b"", b"1"), (&key, b"1")] {
        assert!(client.get(key).unwrap().value.unwrap() == value, "key of {} bytes", key.len());
    }
    let element = client.query(b"list", &[b"LINDEX", b"list", b"0"]).unwrap().value;
    assert!(element == Reply::Bulk(value), "they differ, and are too long to show");
}

//! `sunstar import` and `sunstar export` with files and a mock of Redis. `tools/migration` tests them against real ones.

mod live;

use std::fs;

use serde_json::{Value, json};
use sunstar::client::Reply;
use sunstar_testbed::{Cluster, Shape};

use crate::support::{connect, testbed};

const FIXTURE: &[u8] = include_bytes!("../../src/rdb/fixtures/valkey-9.rdb");

/// The report of an import of these bytes.
fn import(cluster: &Cluster, bytes: &[u8], flags: &[&str]) -> Value {
    fs::write(cluster.directory().join("in.rdb"), bytes).expect("room");
    import_from(cluster, "in.rdb", flags)
}

fn import_from(cluster: &Cluster, source: &str, flags: &[&str]) -> Value {
    let output = testbed()
        .command()
        .current_dir(cluster.directory())
        .args(["import", source, "--output", "json", "--target", &cluster.targets()[0]])
        .args(flags)
        .output()
        .expect("it runs");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(output.status.success(), report["error"].is_null(), "{report}");
    report
}

fn export(cluster: &Cluster) -> Vec<u8> {
    let (path, admin) = (cluster.directory().join("out.rdb"), cluster.all()[0].config().admin);
    let mut command = testbed().command();
    command.args(["export", "--admin-addr", &admin.to_string()]).arg(&path);
    let output = command.output().expect("it runs");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(command.output().expect("it runs").status.code(), Some(1), "the file exists");
    fs::read(path).expect("it was written")
}

#[test]
fn only_sound_files_are_imported_and_an_export_comes_back() {
    let cluster = testbed().start(Shape { nodes: 1, smp: 1 });
    let mut client = connect(&cluster);
    client.put(b"earlier", b"1").unwrap();
    let refused: [(&[u8], &str, &str); 5] = [
        (FIXTURE, "--skip-unsupported", "already has keys"),
        (FIXTURE, "--flush", "add --skip-unsupported"),
        (&FIXTURE[..FIXTURE.len() - 1], "--flush", "truncated"),
        (&[FIXTURE, b"*1\r\n"].concat(), "--flush", "append-only"),
        (b"\x1f\x8b", "--flush", "gzip -dc"),
    ];
    for (bytes, flag, error) in refused {
        let report = import(&cluster, bytes, &[flag]);
        assert!(report["error"].to_string().contains(error), "{report}");
    }
    assert_eq!(client.get(b"string:plain").unwrap().value, None);

    let report =
        import(&cluster, FIXTURE, &["--merge", "--skip-unsupported", "--skipped-file=list"]);
    let reason = "type stream with consumer groups";
    let streams = json!({"reason": reason, "count": 1, "changes": 0, "examples": ["\"stream:a\""]});
    assert_eq!((&report["keys"], &report["skipped"][1]), (&json!(15), &streams));
    assert_eq!(fs::read_to_string(cluster.directory().join("list")).unwrap().lines().count(), 4);
    assert_eq!(client.get(b"earlier").unwrap().value.unwrap(), b"1");

    let exported = export(&cluster);
    client.put(b"later", b"1").unwrap();
    assert_eq!(import(&cluster, &exported, &["--flush"])["keys"], 16);
    assert_eq!(client.get(b"later").unwrap().value, None);
    assert_eq!(client.get(b"string:lzf").unwrap().value.unwrap(), b"abc".repeat(100));
    let elsewhere = client.query(b"string:elsewhere", &[b"IN", b"3", b"GET", b"string:elsewhere"]);
    assert_eq!(elsewhere.unwrap().value, Reply::Bulk(b"1".into()), "databases are kept apart");
    assert_eq!(client.get(b"string:elsewhere").unwrap().value, None);
    let score = client.query(b"zset:large", &[b"ZSCORE", b"zset:large", b"a"]).unwrap();
    assert_eq!(score.value, Reply::Bulk(b"1.5".into()));
    let expiry = client.query(b"string:expires", &[b"EXPIRETIME", b"string:expires"]).unwrap();
    assert!(matches!(expiry.value, Reply::Integer(date) if date.abs_diff(4_102_444_800) < 60));
}

/// A snapshot of one string, without a checksum. `properties` go before it.
fn snapshot(properties: &[u8], key: &str) -> Vec<u8> {
    let length = u8::try_from(key.len()).expect("short");
    [b"REDIS0011", properties, &[0xFE, 0, 0, length], key.as_bytes(), b"\x011\xff", &[0; 8]]
        .concat()
}

#[test]
fn the_base_of_an_append_only_log_is_imported_only_if_it_is_all() {
    let cluster = testbed().start(Shape { nodes: 1, smp: 1 });
    let mut client = connect(&cluster);
    client.put(b"earlier", b"1").unwrap();
    let [unmarked, marked] =
        [0, 1].map(|it| snapshot(&[b"\xfa\x08aof-base\xc0", &[it][..]].concat(), "k"));
    fs::create_dir(cluster.directory().join("log")).unwrap();
    let write = |name, bytes: &[u8]| fs::write(cluster.directory().join(name), bytes).unwrap();
    let is_refused = |source| {
        import_from(&cluster, source, &["--flush"])["error"].to_string().contains("append-only")
    };
    write("renamed.rdb", &marked);
    write("a.2.base.rdb", &unmarked);
    write("log/adopted", &unmarked);
    write(
        "log/a.manifest",
        b"file adopted seq 2 type b\nfile a.1 seq 1 type i\nfile a.2 seq 2 type i\n",
    );
    write("log/a.1", b"");
    assert!(is_refused("log/adopted"), "an increment is missing");
    write("log/a.2", b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n");
    for source in ["renamed.rdb", "a.2.base.rdb", "log/adopted", "log", "log/a.manifest", "log/a.2"]
    {
        assert!(is_refused(source), "{source}");
    }
    assert!(client.get(b"earlier").unwrap().value.is_some());

    write("log/adopted", &marked);
    write("log/a.2", b"");
    assert_eq!(import_from(&cluster, "log/adopted", &["--flush"])["keys"], 1);
    assert_eq!(import(&cluster, &unmarked, &["--flush"])["keys"], 1);
}

//! Tests `sunstar import` and `export` with files, and with a server that has no `PSYNC`.

use std::fs;

use serde_json::json;
use sunstar::client::Reply;

use crate::support::importing::{
    FIXTURE, LIBRARY, commands, export, import, import_from, snapshot, start_for_redis,
};
use crate::support::{ONE, start_native, testbed};

#[test]
fn only_sound_files_are_imported_and_an_export_comes_back() {
    let (cluster, mut client) = start_native(ONE, &[]);
    client.put(b"earlier", b"1").unwrap();
    // Two more keys, in a database that Sunstar lacks, and no checksum.
    let beyond = b"\xfe\x10\0\x01a\x01v\0\x01b\x01v\xff\0\0\0\0\0\0\0\0";
    let partly = [&FIXTURE[..FIXTURE.len() - 9], beyond].concat();
    let refused: [(&[u8], &str, &str); 5] = [
        (FIXTURE, "--skip-unsupported", "already has keys"),
        (&partly, "--flush", "add --skip-unsupported"),
        (&FIXTURE[..FIXTURE.len() - 1], "--flush", "truncated"),
        (&[FIXTURE, b"*1\r\nx"].concat(), "--flush", "append-only"),
        (b"\x1f\x8b", "--flush", "gzip -dc"),
    ];
    for (bytes, flag, error) in refused {
        let report = import(&cluster, bytes, &[flag]);
        assert!(report["error"].to_string().contains(error), "{report}");
    }
    assert_eq!(client.get(b"string:plain").unwrap().value, None);

    let report =
        import(&cluster, &partly, &["--merge", "--skip-unsupported", "--skipped-file=list"]);
    let skipped = &report["skipped"][0];
    assert_eq!((&report["keys"], &skipped["count"]), (&json!(18), &json!(2)));
    assert_eq!(skipped["reason"], "database 16");
    assert_eq!(fs::read_to_string(cluster.directory().join("list")).unwrap().lines().count(), 2);
    assert_eq!(client.get(b"earlier").unwrap().value.unwrap(), b"1");

    let exported = export(&cluster, &[]);
    client.put(b"later", b"1").unwrap();
    assert_eq!(import(&cluster, &exported, &["--flush"])["keys"], 19);
    assert_eq!(client.get(b"later").unwrap().value, None);
    assert_eq!(client.get(b"string:lzf").unwrap().value.unwrap(), b"abc".repeat(100));
    let elsewhere = client.query(b"string:elsewhere", &[b"IN", b"3", b"GET", b"string:elsewhere"]);
    assert_eq!(elsewhere.unwrap().value, Reply::Bulk(b"1".into()), "databases are kept apart");
    assert_eq!(client.get(b"string:elsewhere").unwrap().value, None);
    let score = client.query(b"zset:large", &[b"ZSCORE", b"zset:large", b"a"]).unwrap();
    assert_eq!(score.value, Reply::Bulk(b"1.5".into()));
    let expiry = client.query(b"string:expires", &[b"EXPIRETIME", b"string:expires"]).unwrap();
    assert!(matches!(expiry.value, Reply::Integer(date) if date.abs_diff(4_102_444_800) < 60));
    let hash = b"hash:large-expiring";
    let dates = client.query(hash, &[b"HEXPIRETIME", hash, b"FIELDS", b"2", b"a", b"b"]).unwrap();
    let Reply::Array(dates) = dates.value else { panic!("not an array") };
    let [Reply::Integer(date), Reply::Integer(-1)] = dates[..] else { panic!("{dates:?}") };
    assert!(date.abs_diff(4_102_444_800) < 60);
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
fn a_log_may_have_any_name_that_redis_allows() {
    let cluster = testbed().start(ONE);
    let names =
        [("d\u{e9} \"a\"", r#""d\xc3\xa9 \"a\".1.incr.aof""#), ("temp-a", "temp-a.1.incr.aof")];
    for (number, (name, listed)) in names.into_iter().enumerate() {
        let directory = cluster.directory().join(format!("log{number}"));
        fs::create_dir(&directory).unwrap();
        // With the manifest that Redis is about to rename, and what macOS adds to archives.
        for prefix in ["", "temp-", "._"] {
            let manifest = format!("file {listed} seq 1 type i\n");
            fs::write(directory.join(format!("{prefix}{name}.manifest")), manifest).unwrap();
        }
        fs::write(directory.join(format!("{name}.1.incr.aof")), commands(&["SET|k|1"])).unwrap();
        let report = import_from(&cluster, &format!("log{number}"), &["--flush"]);
        assert!(report["keys"] == 1 && report["error"].is_null(), "{report}");
    }
}

#[test]
fn a_user_that_may_only_read_is_enough() {
    let (source_cluster, mut source) = start_for_redis();
    let (cluster, mut target) = start_for_redis();
    let lines = ["SET a 1", "ACL SETUSER reader on >pw ~* +@read +@connection +function|list"];
    assert_eq!(source.ask_all(&lines).unwrap(), ["+OK"; 2]);
    let url = format!("redis://reader:pw@{}", source_cluster.all()[0].config().resp.unwrap());
    let report = import_from(&cluster, &url, &["--once"]);
    assert_eq!(target.ask("GET a"), "1", "{report}");
}

//! Tests `sunstar import` and `export` with files.

use std::fs;

use serde_json::json;
use sunstar::client::Reply;

use crate::support::importing::{FIXTURE, export, import};
use crate::support::{ONE, start_native};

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

//! Tests backups of real nodes, and restores into other cluster shapes.

use std::fs::{self};

use sunstar::client::Reply;

use crate::support::backup::{assert_refused, call};
use crate::support::{ONE_SMP2, THREE, connect, start_native, testbed};

#[test]
fn each_cut_is_restored_into_another_shape_and_damage_is_named() {
    let source = testbed().start(THREE);
    let directory = source.directory().join("backup");
    let location = directory.to_str().expect("UTF-8");
    let (mut client, large) = (connect(&source), vec![7; 1 << 20]);
    for key in [b"{large}1", b"{large}2"] {
        client.put(key, &large).expect("written");
    }
    let Reply::Bulk(token) = call(&mut client, "SESSION OPEN") else { panic!("no token") };
    let once = format!("ONCE count {} 1 INCR count", token.escape_ascii());
    assert_eq!(call(&mut client, &once), Reply::Integer(1));
    call(&mut client, "SET lock x EXAT 9000000000");
    let first = source.ctl().done(&["backup", location]);
    call(&mut client, "DEL lock");
    call(&mut client, "SET later x");
    let second = source.ctl().done(&["backup", location]);
    assert!(second["written_bytes"].as_u64().expect("a number") < 1_000, "{second}");

    let (target, mut client) = start_native(ONE_SMP2, &[]);
    assert_eq!(target.ctl().done(&["restore", location])["cut"], 2);
    assert_eq!(call(&mut client, "EXISTS lock"), Reply::Integer(0));
    assert_refused(&target, &["restore", location], "holds 4 keys");
    assert_refused(&target, &["backup", location], "holds a backup of cluster");
    let restore_at = |at: &str| target.ctl().done(&["restore", location, "--replace", "--at", at]);
    let late = restore_at("2999-01-01T00:00:00Z");
    assert!(late["warning"].as_str().expect("text").contains("after the last cut"), "{late}");
    let exact = restore_at(first["time"].as_str().expect("text"));
    assert!(exact["warning"].is_null(), "{exact}");
    assert_eq!(call(&mut client, "EXISTS later"), Reply::Integer(0));
    assert_eq!(call(&mut client, "EXPIRETIME lock"), Reply::Integer(9_000_000_000));
    assert_eq!(call(&mut client, &once), Reply::Integer(1));
    assert_eq!(client.get(b"{large}2").expect("read").value, Some(large));

    let part = directory.join("0000000002.backup");
    let mut bytes = fs::read(&part).expect("the second cut");
    bytes[60] ^= 1;
    fs::write(part, bytes).expect("written");
    assert_refused(&target, &["restore", location, "--replace"], "0000000002.backup is damaged");
}

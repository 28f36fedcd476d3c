//! Tests encrypted backups on real nodes. `src/backup/encryption.rs` tests the format.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;
use sunstar::base::checksum::crc32c;
use sunstar_testbed::{Cluster, Process, wait_until};

use super::assert_refused;
use super::schedules::{await_complete, await_trouble, complete, inspect};
use crate::support::bucket::Bucket;
use crate::support::{ONE, connect, path_in, start_native, start_redis, sunstar, testbed};

const OLD: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";
const OLD_ID: &str = "0d7b29c4c8181155";
const NEW: &str = "+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/v7+/s=";

/// Replaces a key file at once, and returns the flag that names it.
fn key_file(cluster: &Cluster, name: &str, keys: &[&str]) -> String {
    let [draft, path] = ["draft", name].map(|it| path_in(cluster, it));
    fs::write(&draft, keys.join("\r\n")).expect("written");
    fs::rename(draft, &path).expect("renamed");
    format!("--key-file={path}")
}

/// Returns everything below a directory, with the contents of the files.
fn contents(directory: impl AsRef<Path>) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in fs::read_dir(directory).expect("listed").map(|it| it.expect("listed").path()) {
        if path.is_dir() {
            found.extend(contents(&path));
        }
        found.insert(path.clone(), fs::read(path).unwrap_or_default());
    }
    found
}

fn holds(directory: &str, bytes: &[u8]) -> bool {
    contents(directory).values().any(|file| file.windows(bytes.len()).any(|it| it == bytes))
}

/// Waits for a trouble whose remedy is a new schedule, which would be plain without the flag.
fn assert_remedy_keeps_encryption(cluster: &Cluster, trouble: &str) {
    let mut shown = String::new();
    wait_until("the schedule fails", || {
        shown = cluster.ctl().json(&["backups"]).1["troubles"].to_string();
        shown.contains(trouble)
    });
    assert!(shown.contains("anew with --encrypt"), "{shown}");
}

#[test]
fn an_encrypted_backup_is_continued_with_a_new_key_restored_and_exported() {
    let (cluster, mut redis) = start_redis(ONE, &[]);
    let [to, plain, rdb] = &["backup", "plain", "dump.rdb"].map(|it| path_in(&cluster, it));
    let (old, both) =
        (&key_file(&cluster, "old", &[OLD]), &key_file(&cluster, "both", &[NEW, OLD]));
    // Compression leaves random bytes as they are.
    let (mut client, mut value) = (connect(&cluster), vec![0; 600_000]);
    fastrand::Rng::with_seed(1).fill(&mut value);
    client.put(b"first", &value).unwrap();
    assert_eq!(redis.ask("ACL SETUSER app on >secret"), "+OK");
    assert_eq!(cluster.ctl().done(&["backup", to, old])["key_id"], OLD_ID);
    cluster.ctl().done(&["backup", plain]);
    assert!(holds(plain, &value[1_000..1_016]) && !holds(to, &value[1_000..1_016]));

    client.put(b"second", &value).unwrap();
    let continued = cluster.ctl().done(&["backup", to, both]);
    assert!(continued["written_bytes"].as_u64() < Some(610_000), "{continued}");
    assert_eq!(inspect(&[to, both])["key_ids"], json!([OLD_ID, continued["key_id"]]));
    assert_eq!(inspect(&[to, old, "--cut=1"])["keys"], 1);
    assert_refused(&cluster, &["restore", to, old, "--replace"], "not in the key file");

    assert_eq!([redis.ask("FLUSHALL"), redis.ask("ACL DELUSER app")], ["+OK", ":1"]);
    cluster.ctl().done(&["restore", to, both, "--max-scratch=1MiB"]);
    assert!(
        client.get(b"second").unwrap().value == Some(value),
        "they differ, and are too long to show"
    );
    assert_eq!(redis.ask("AUTH app secret"), "+OK");
    let exported = sunstar(["export", rdb, "--backup", to, both]);
    assert!(String::from_utf8_lossy(&exported.stdout).contains(": 2 keys"), "{exported:?}");
    assert_eq!(inspect(&[plain, old, "--allow-plain"])["sound"], true);
}

#[test]
fn each_fault_of_a_key_or_a_part_has_its_error_and_changes_nothing() {
    let (cluster, mut client) = start_native(ONE, &[]);
    let [to, plain, unused] = &["backup", "plain", "unused"].map(|it| path_in(&cluster, it));
    let (right, wrong) = (&key_file(&cluster, "a", &[OLD]), &key_file(&cluster, "b", &[NEW]));
    for words in [&["backup", plain][..], &["backup", to, right], &["backup", to, right]] {
        cluster.ctl().done(words);
    }
    client.put(b"later", b"kept").unwrap();
    let refuses = |flags: &[&str], cause| {
        let before = contents(to);
        assert_refused(&cluster, &[&["backup", to], flags].concat(), cause);
        assert_refused(&cluster, &[&["restore", to, "--replace"], flags].concat(), cause);
        assert_eq!(contents(to), before);
    };
    refuses(&[], "no key was given");
    refuses(&[wrong], "not in the key file");

    let part = |location: &str, number: u8| format!("{location}/{number:010}.backup");
    let mut flipped = fs::read(part(to, 1)).unwrap();
    flipped[80] ^= 1;
    let body = &flipped[..flipped.len() - 4];
    for (bytes, cause) in [
        ([body, &crc32c(body).to_le_bytes()].concat(), "changed after it was encrypted"),
        (flipped.clone(), "checksum does not match"),
        (fs::read(part(to, 2)).unwrap(), "it was renamed"),
        (fs::read(part(plain, 1)).unwrap(), "is not encrypted"),
    ] {
        fs::write(part(to, 1), bytes).unwrap();
        refuses(&[right], cause);
    }
    fs::remove_file(part(to, 1)).unwrap();
    refuses(&[right], "is missing");
    assert!(client.get(b"later").unwrap().value.is_some());

    for flag in [key_file(&cluster, "short", &[&OLD[..63]]), format!("--key-file={OLD}")] {
        let output = cluster.ctl().command(&["backup", unused, &flag]).output().unwrap();
        assert_eq!(output.status.code(), Some(2));
        assert!(!format!("{output:?}").contains(&OLD[..16]) && !Path::new(unused).exists());
    }
}

#[test]
fn an_encrypted_follower_outlasts_an_outage_of_its_bucket_and_a_kill() {
    let (cluster, bucket) = (testbed().start(ONE), Bucket::start());
    let (to, mut flag) = ("s3://backups/live", String::new());
    for (name, keys) in [("first", &[OLD][..]), ("second", &[NEW, OLD])] {
        connect(&cluster).put(name.as_bytes(), b"value").unwrap();
        flag = key_file(&cluster, "keys", keys);
        let (mut command, log) = (bucket.command(), cluster.directory().join(name));
        command.args(cluster.ctl().command(&["backup", to, "--follow", &flag]).get_args());
        let mut follower = Process::spawn_logged(&mut command, &log).unwrap();
        let read_log = || fs::read_to_string(&log).unwrap();
        wait_until("a cut is stored", || read_log().contains("cut "));
        if name == "first" {
            // The bucket stores the part despite the status, so the retry must bring the same bytes.
            bucket.answer_with(Some(503));
            wait_until("it retries", || read_log().contains("retrying: cannot"));
            let cuts = read_log().matches("cut ").count();
            bucket.answer_with(None);
            wait_until("it goes on", || read_log().matches("cut ").count() > cuts);
        }
        follower.kill();
    }
    let read = bucket.command().args(["inspect", "backup", to, &flag]).output().unwrap();
    let text = String::from_utf8_lossy(&read.stdout);
    assert!(text.contains(": 2 keys") && text.contains(&format!("{OLD_ID}, ")), "{read:?}");
}

#[test]
fn a_schedule_writes_and_deletes_nothing_without_the_right_key() {
    let mut cluster = testbed().start(ONE);
    let (root, ctl) = (&path_in(&cluster, "backups"), cluster.ctl());
    let schedule = |flags: &[&str]| {
        let words = [&["backups", "schedule", root], flags].concat();
        wait_until("the schedule is set", || ctl.json(&words).0 == 0);
    };
    connect(&cluster).put(b"key", b"value").unwrap();
    schedule(&["--every=1000d", "--keep=2"]);
    await_complete(&cluster, 1);
    let before = contents(root);
    schedule(&["--encrypt"]);
    await_trouble(&cluster, "this node has no key");
    assert_eq!(contents(root), before);

    cluster.kill_all();
    cluster.set("backup-key-file", path_in(&cluster, "keys"));
    let (status, text) = cluster.node(0).config().run("start", &[]);
    assert!(status.code() == Some(2) && text.contains("cannot read the key file"), "{text}");
    let flag = &key_file(&cluster, "keys", &[OLD]);
    cluster.start_all();
    wait_until("the cluster has a list", || ctl.json(&["backups"]).0 == 0);
    let runs = await_complete(&cluster, 2);
    assert_eq!(inspect(&[root, flag])["key_ids"], json!([OLD_ID]));
    assert!(
        String::from_utf8_lossy(&sunstar(["inspect", "backups", root]).stdout).contains(OLD_ID)
    );

    // No restore falls back to the plain backup, although it could read that one.
    key_file(&cluster, "keys", &[NEW]);
    assert_refused(&cluster, &["restore", root, "--replace"], "no key was given");
    let lenient = ["restore", root, "--replace", flag, "--allow-plain"];
    assert_refused(&cluster, &lenient, "not in the key file");
    let before = contents(root);
    schedule(&["--every=1s", "--keep=1"]);
    assert_remedy_keeps_encryption(&cluster, "not in the key file");
    assert_eq!((contents(root), complete(&cluster)), (before, runs.clone()));
    let unmounted = &path_in(&cluster, "unmounted");
    fs::rename(root, unmounted).unwrap();
    assert_remedy_keeps_encryption(&cluster, "is gone: mount");
    fs::rename(unmounted, root).unwrap();

    key_file(&cluster, "keys", &[NEW, OLD]);
    wait_until("a new backup replaces both", || runs.iter().all(|it| !Path::new(it).exists()));
    let unencrypted =
        ctl.done(&["backups", "schedule", &path_in(&cluster, "plain"), "--no-encrypt"]);
    assert!(unencrypted["schedule"]["encrypts"].is_null(), "{unencrypted}");
    let node = cluster.node(0);
    node.await_log("the schedule lacks --encrypt");
    let shown =
        ["/status", "/placement", "/metrics"].map(|it| node.get(it).1).concat() + &node.log();
    assert!(!shown.contains(OLD) && !shown.contains(NEW));
    cluster.kill_all();
    assert_eq!(inspect(&[root, &key_file(&cluster, "keys", &[NEW])])["keys"], 1);
}

//! Tests backup schedules on real nodes. `src/placement/catalogue` tests their rules under faults.

use std::fmt::Display;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use sunstar_testbed::{Cluster, wait_for, wait_until};

use super::assert_refused;
use crate::support::resp::start_connected;
use crate::support::{ONE, connect, path_in, sunstar, testbed};

/// The backups that are listed as complete, oldest first.
pub(super) fn complete(cluster: &Cluster) -> Vec<String> {
    let list = cluster.ctl().done(&["backups"]);
    let complete =
        list["backups"].as_array().expect("a list").iter().filter(|it| it["cut_ms"].is_u64());
    complete.map(|it| it["location"].as_str().expect("a text").to_owned()).collect()
}

pub(super) fn await_complete(cluster: &Cluster, count: usize) -> Vec<String> {
    wait_for("backups are complete", || Some(complete(cluster)).filter(|it| it.len() >= count))
}

pub(super) fn await_trouble(cluster: &Cluster, text: &str) {
    wait_until(text, || cluster.ctl().done(&["backups"])["troubles"].to_string().contains(text));
}

pub(super) fn inspect(words: &[&str]) -> Value {
    let output = sunstar([&["inspect", "backup", "--output=json"], words].concat());
    serde_json::from_slice(&output.stdout).expect("JSON")
}

#[test]
fn a_schedule_waits_for_its_share_and_the_next_one_leaves_its_backups() {
    let mut cluster = testbed().start(ONE);
    let [point, share] = ["a b?#%20", "share"].map(|name| cluster.directory().join(name));
    let to = point.to_str().unwrap();
    let ctl = cluster.ctl();
    let schedule = |flags: &[&str]| ctl.done(&[&["backups", "schedule", to], flags].concat());
    wait_until("the cluster has a list", || cluster.ctl().json(&["backups"]).0 == 0);
    schedule(&["--every=1000d", "--keep=2"]);
    let first = await_complete(&cluster, 1).remove(0);
    assert_refused(&cluster, &["backup", to], "belongs to a schedule");
    assert_refused(&cluster, &["backup", &first], "belongs to a schedule");
    assert_refused(&cluster, &["backups", "schedule", "s3://b/a?x=1"], "share one location");
    assert_refused(&cluster, &["backups", "schedule", "s3://id:key@b/a"], "ignore a password");

    cluster.ctl().done(&["backups", "unschedule"]);
    schedule(&["--every=1s", "--keep=1"]);
    let second = await_complete(&cluster, 2).remove(1);
    wait_until("the second is deleted", || !Path::new(&second).exists());
    assert_eq!(inspect(&[&first])["sound"], true);

    // The node is stopped first, because it could have checked the share and be about to create a file there.
    cluster.kill_all();
    fs::rename(&point, &share).unwrap();
    cluster.start_all();
    wait_until("the cluster has a list", || ctl.json(&["backups"]).0 == 0);
    await_trouble(&cluster, "is gone: mount");
    let listed = complete(&cluster);
    assert!(listed.iter().all(|it| share.join(Path::new(it).file_name().unwrap()).exists()));
    assert_eq!(fs::read_dir(&point).into_iter().flatten().count(), 0);
    fs::rename(&share, &point).unwrap();
    wait_until("it goes on", || !Path::new(&listed[1]).exists());
    assert_eq!(schedule(&["--every=2h"])["schedule"]["keep"], 1);
}

#[test]
fn the_newest_sound_backup_of_a_schedule_is_found_without_its_cluster() {
    let mut source = testbed().start_with(ONE, &["--backup-rate=1GiB"]);
    let root = &path_in(&source, "backups");
    connect(&source).put(b"key", b"value").unwrap();
    wait_until("the cluster has a list", || source.ctl().json(&["backups"]).0 == 0);
    for count in 1..=3 {
        source.ctl().done(&["backups", "schedule", root, "--every=1000d", "--keep=all"]);
        await_complete(&source, count);
    }
    let runs = complete(&source);
    source.kill_all();
    let output = sunstar(["inspect", "backups", root, "--output=json"]);
    let listed: Value = serde_json::from_slice(&output.stdout).unwrap();
    let listed = listed["backups"].as_array().unwrap();
    assert!(listed.iter().map(|it| &it["location"]).eq(runs.iter().rev()), "{listed:?}");
    assert!(listed.iter().all(|it| it["bytes"].as_u64() > Some(0)), "{listed:?}");
    let second = inspect(&[&runs[1]]);
    assert_eq!(inspect(&[root])["location"], runs[2]);
    assert_eq!(inspect(&[root, "--at", second["time"].as_str().unwrap()])["location"], runs[1]);

    fs::remove_file(Path::new(&runs[2]).join("0000000001.backup")).unwrap();
    fs::write(Path::new(&runs[1]).join("0000000000.backup"), "damaged").unwrap();
    let target = testbed().start(ONE);
    let restored = target.ctl().done(&["restore", root]);
    assert_eq!(restored["location"], runs[0]);
    let passed_over = restored["passed_over"].as_array().unwrap().iter();
    assert!(passed_over.map(|it| &it["location"]).eq([&runs[2], &runs[1]]), "{restored}");
    assert_eq!(connect(&target).get(b"key").unwrap().value.unwrap(), b"value");

    fs::remove_dir_all(&runs[0]).unwrap();
    assert_refused(&target, &["restore", root, "--replace"], "has no sound backup");
    assert!(connect(&target).get(b"key").unwrap().value.is_some());
}

/// Starts a node whose S3 is at `endpoint`, and sets a schedule to it.
fn start_with_bucket(cluster: &mut Cluster, endpoint: &str) {
    cluster.set_env("AWS_ENDPOINT", endpoint);
    for (name, value) in crate::support::bucket::VARIABLES {
        cluster.set_env(name, value);
    }
    cluster.start_all();
    schedule(cluster, "s3://backups/night", "--every=1s");
}

fn schedule(cluster: &Cluster, root: &str, every: &str) {
    wait_until("the cluster has a list", || cluster.ctl().json(&["backups"]).0 == 0);
    cluster.ctl().done(&["backups", "schedule", root, every, "--keep=1"]);
}

/// Returns the directory in `/proc` of the node's process for backups, if it has one.
fn backup_process(pid: impl Display) -> Option<PathBuf> {
    let line = format!("sunstar\0backup-worker\0{pid}\0");
    let mut processes = fs::read_dir("/proc").ok()?.flatten().map(|it| it.path());
    processes.find(|path| fs::read_to_string(path.join("cmdline")).is_ok_and(|it| it == line))
}

#[test]
fn a_crash_in_the_library_of_a_store_ends_no_node() {
    let (silent, mut cluster) = (TcpListener::bind("127.0.0.1:0").unwrap(), testbed().prepare(ONE));
    start_with_bucket(&mut cluster, &format!("http://{}", silent.local_addr().unwrap()));
    silent.set_nonblocking(true).unwrap();
    let _request = wait_for("the store is asked", || silent.accept().ok());
    let child = backup_process(cluster.node(0).process().pid()).unwrap();
    let pid = child.file_name().unwrap().to_str().unwrap().parse().unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
    await_trouble(&cluster, "the process for backups has failed");
    assert!(cluster.node(0).is_running());
}

#[test]
fn the_process_for_backups_has_no_settings_and_ends_with_its_node() {
    let (silent, mut cluster) = (TcpListener::bind("127.0.0.1:0").unwrap(), testbed().prepare(ONE));
    start_with_bucket(&mut cluster, &format!("http://{}", silent.local_addr().unwrap()));
    silent.set_nonblocking(true).unwrap();
    let _request = wait_for("the store is asked", || silent.accept().ok());
    let pid = cluster.node(0).process().pid();
    let child = backup_process(pid).unwrap();
    let variables = fs::read(child.join("environ")).unwrap();
    assert!(!variables.split(|&it| it == 0).any(|it| it.starts_with(b"SUNSTAR_")));
    cluster.kill_all();
    wait_until("the child has ended", || backup_process(pid).is_none());
}

#[test]
fn no_backup_is_taken_of_an_unfinished_restore() {
    let (cluster, mut redis) = start_connected(ONE, true);
    let [root, by_hand, dump] = ["root", "by-hand", "dump"].map(|it| path_in(&cluster, it));
    let cause = "only a part of a restore";
    assert_eq!(redis.ask("SET sunstar:restoring 00000000000000b1"), "+OK");
    assert_eq!(redis.ask("SWAPDB 0 5"), "+OK");
    let (code, report) = cluster.ctl().json(&["health"]);
    assert!(code == 1 && report.to_string().contains("as marked in database 5"), "{report}");
    schedule(&cluster, &root, "--every=1s");
    assert_refused(&cluster, &["backup", &by_hand], cause);
    await_trouble(&cluster, cause);
    let admin = cluster.all()[0].config().admin.to_string();
    let export = sunstar(["export", &dump, "--admin-addr", &admin]);
    assert!(String::from_utf8_lossy(&export.stderr).contains(cause), "{export:?}");
    assert!(!Path::new(&root).exists() && !Path::new(&dump).exists());
    assert_eq!(redis.ask_all(&["SELECT 5", "DEL sunstar:restoring"]).unwrap(), ["+OK", ":1"]);
    cluster.ctl().done(&["health"]);
    assert_eq!(cluster.ctl().done(&["backup", &by_hand])["cut"], 1);
    await_complete(&cluster, 1);
}

#[test]
fn a_restore_does_not_guess_between_two_clusters_in_one_location() {
    let [production, staging] = [(); 2].map(|()| testbed().start(ONE));
    let root = path_in(&production, "backups");
    let runs = [&production, &staging].map(|cluster| {
        schedule(cluster, &root, "--every=1000d");
        await_complete(cluster, 1).remove(0)
    });
    assert_refused(&production, &["restore", &root], "backups of 2 clusters");
    assert_refused(&staging, &["restore", &root], "has no keys");
    assert!(inspect(&[&root])["warning"].to_string().contains("2 clusters"));
    let id = format!("{:016x}", connect(&production).cluster().0);
    assert_eq!(staging.ctl().done(&["restore", &root, "--from-cluster", &id])["location"], runs[0]);
}

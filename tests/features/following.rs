//! Tests `ctl backup --follow`, to a directory and to a mock of S3.

use std::fs;
use std::fs::File;
use std::process::{Command, Stdio};

use sunstar_testbed::{Cluster, Process, wait_until};

use crate::support::bucket::Bucket;
use crate::support::{ONE, connect, path_in, sunstar, testbed};

/// `backup --follow`, which is killed if a test fails.
struct Follower {
    process: Process,
    log: std::path::PathBuf,
}

impl Follower {
    fn start(mut command: Command, cluster: &Cluster, location: &str) -> Self {
        let log = cluster.directory().join("follow.log");
        let admin = cluster.all()[0].config().admin;
        command.args(["ctl", "backup", location, "--follow", "--admin-addr", &admin.to_string()]);
        command.stdout(Stdio::null()).stderr(File::create(&log).expect("created"));
        Self { process: Process::spawn(&mut command).expect("started"), log }
    }

    /// Waits until the process prints `text` once more.
    fn await_more(&mut self, text: &str) {
        let log = || fs::read_to_string(&self.log).expect("read");
        let before = log().matches(text).count();
        wait_until(text, || {
            assert!(self.process.exit_status().is_none(), "{}", log());
            log().matches(text).count() > before
        });
    }
}

#[test]
fn following_outlasts_an_outage_of_the_bucket_and_ends_when_it_is_denied() {
    let (cluster, bucket) = (testbed().start(ONE), Bucket::start());
    let mut follower = Follower::start(bucket.command(), &cluster, "s3://backups/live");
    follower.await_more("KiB");
    // The bucket stores the part despite the error status, so the retry finds it.
    bucket.answer_with(Some(503));
    follower.await_more("retrying: cannot");
    connect(&cluster).put(b"during", b"the outage").expect("written");
    bucket.answer_with(None);
    follower.await_more("KiB");
    follower.await_more("KiB");
    bucket.answer_with(Some(403));
    wait_until("it gives up", || follower.process.exit_status().is_some());
    bucket.answer_with(None);
    let read = bucket.command().args(["inspect", "backup", "s3://backups/live//"]).output();
    let read = read.expect("started");
    assert!(String::from_utf8_lossy(&read.stdout).contains(": 1 keys"), "{read:?}");
}

#[test]
fn following_waits_for_a_directory_that_is_gone() {
    let cluster = testbed().start(ONE);
    let [there, away] = ["there", "away"].map(|name| cluster.directory().join(name));
    let location = there.to_str().expect("UTF-8");
    let mut follower = Follower::start(testbed().command(), &cluster, location);
    follower.await_more("KiB");
    fs::rename(&there, &away).expect("renamed");
    follower.await_more("retrying: ");
    fs::rename(&away, &there).expect("renamed");
    follower.await_more("KiB");
    drop(follower);
    assert!(sunstar(["inspect", "backup", location]).status.success());
}

#[test]
fn following_ends_when_the_cluster_was_rebuilt() {
    let mut cluster = testbed().start(ONE);
    let (location, mut client) = (&path_in(&cluster, "live"), connect(&cluster));
    for key in 0..100 {
        client.put(&[key], b"value").expect("written");
    }
    let mut follower = Follower::start(testbed().command(), &cluster, location);
    // A report of progress has sizes too, and comes before the first cut if that is slow.
    follower.await_more("cut ");
    cluster.kill_all();
    fs::remove_dir_all(&cluster.all()[0].config().data_dir).expect("removed");
    cluster.start_all();
    wait_until("it gives up", || follower.process.exit_status().is_some());
    let read = sunstar(["inspect", "backup", location]);
    assert!(String::from_utf8_lossy(&read.stdout).contains(": 100 keys"), "{read:?}");
}

//! Tests large backups, and `--follow` under outages. `tests/system/backup/run.py` has more.

use std::fs::{self, File};
use std::process::{Command, Stdio};

use sunstar_testbed::{Cluster, Process, Shape, wait_until};

use self::bucket::Bucket;
use crate::support::backup::{assert_refused, call};
use crate::support::{ONE, ONE_SMP2, connect, path_in, start_redis, sunstar, testbed};

mod bucket;
mod refusals;
mod schedules;

#[test]
fn a_backup_larger_than_the_scratch_space_is_checked_whole_and_restored() {
    let cluster = testbed().start(ONE_SMP2);
    let (directory, mut client) = (cluster.directory().join("backup"), connect(&cluster));
    let location = directory.to_str().expect("UTF-8");
    for (round, keys) in [(1, 0..100), (2, 50..100), (3, 0..10)] {
        for key in keys {
            client.put(&[key], &vec![round; 50_000]).expect("written");
        }
        cluster.ctl().done(&["backup", location]);
    }
    let restore = ["restore", location, "--replace", "--max-scratch=1MiB"];
    // The kernel ends the command if a file grows beyond 2,048 blocks of 512 bytes.
    let (mut limited, command) = (Command::new("sh"), cluster.ctl().command(&restore));
    limited.args(["-c", r#"ulimit -f 2048 && exec "$0" "$@" --cut=2"#]);
    let output = limited.arg(command.get_program()).args(command.get_args()).output().expect("run");
    assert!(output.status.success(), "{output:?}");
    for key in 0..100 {
        let value = client.get(&[key]).expect("read").value;
        assert!(value == Some(vec![1 + key / 50; 50_000]), "{key}");
    }

    client.put(b"large", &vec![7; 1 << 20]).expect("written");
    cluster.ctl().done(&["backup", location]);
    client.put(b"later", b"kept").expect("written");
    assert_refused(&cluster, &restore, "raise --max-scratch");
    fs::write(directory.join("0000000004.backup"), "damaged").expect("written");
    assert_refused(&cluster, &restore, "0000000004.backup is damaged");
    assert!(client.get(b"later").expect("read").value.is_some());
}

#[test]
fn gathered_slots_spread_for_a_backup_that_needs_all_nodes() {
    let source = testbed().start(ONE);
    let (location, mut client) = (path_in(&source, "backup"), connect(&source));
    // An even share of the slots would leave all these keys in one group.
    let keys = (0..10_000).map(|it: u32| it.to_string());
    let keys = keys.filter(|it| sunstar::base::Slot::of_key(it.as_bytes()).number() < 200);
    for key in keys.take(44) {
        client.put(key.as_bytes(), &vec![7; 100_000]).expect("written");
    }
    source.ctl().done(&["backup", &location]);
    let flags = ["--resp-forward", "--auto-placement=true"];
    let (target, mut redis) = start_redis(Shape { nodes: 4, smp: 1 }, &flags);
    assert_eq!(redis.ask("CONFIG SET maxmemory 4mb"), "+OK");
    target.ctl().done(&["restore", &location]);
    assert_eq!(redis.ask("DBSIZE"), ":44");
}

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

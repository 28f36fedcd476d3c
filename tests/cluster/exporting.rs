//! Tests the resource usage of `SYNC` and `export`, and their behaviour beside other clients.

use std::fs;

use sunstar_testbed::resp::Connection;

use crate::support::resp::start_with;
use crate::support::sync::{begin_sync, read_file};
use crate::support::{ONE, ONE_SMP2, path_in, sunstar, testbed};

#[test]
fn sync_needs_few_descriptors_and_no_named_file_and_waits_for_no_other_reader() {
    let mut cluster = testbed().prepare(ONE);
    let (gateway, temporary) = (cluster.serve_resp()[0], cluster.directory().join("tmp"));
    fs::create_dir(&temporary).unwrap();
    cluster.set_env("TMPDIR", temporary.display());
    cluster.start_all();
    cluster.node(0).process().limit_descriptors(128);
    let changed_at = || fs::metadata(&temporary).unwrap().modified().unwrap();
    let before = changed_at();
    assert_eq!(Connection::connect(gateway).ask("SETRANGE large 29999999 x"), ":30000000");

    let stalled = begin_sync(gateway);
    let file = read_file(begin_sync(gateway));
    assert!(file.len() > 30_000_000 && file == read_file(stalled));
    assert_eq!(changed_at(), before, "a kill would have left a file");
}

#[test]
fn sync_makes_its_file_in_the_data_directory_if_tmpdir_is_in_memory() {
    let mut cluster = testbed().prepare(ONE);
    let gateway = cluster.serve_resp()[0];
    cluster.set_env("TMPDIR", "/dev/shm");
    cluster.start_all();
    assert_eq!(Connection::connect(gateway).ask("SETRANGE large 29999999 x"), ":30000000");

    let stalled = begin_sync(gateway);
    let node = cluster.node(0);
    let descriptors = fs::read_dir(format!("/proc/{}/fd", node.process().pid())).unwrap();
    let files = descriptors.filter_map(|it| fs::read_link(it.ok()?.path()).ok());
    let unnamed: Vec<_> = files.filter(|it| it.to_string_lossy().ends_with("(deleted)")).collect();
    let data_dir = node.config().data_dir.canonicalize().unwrap();
    assert!(unnamed.iter().any(|it| it.parent() == Some(&data_dir)), "{unnamed:?}");
    assert!(!unnamed.iter().any(|it| it.starts_with("/dev/shm")), "{unnamed:?}");
    assert!(read_file(stalled).len() > 30_000_000);
}

#[test]
fn a_backup_and_an_export_outlast_a_slow_script() {
    let (cluster, gateways) = start_with(ONE_SMP2, &["--resp-forward", "--groups=2"]);
    let mut redis = Connection::connect(gateways[0]);
    let script = "for i = 1, ARGV[1] + 0 do local x = i % 7 end return redis.call('INCR', KEYS[1])";
    redis.call(&["EVAL", script, "1", "a", "1"]).unwrap();
    let [backup, file] = ["backup", "dump.rdb"].map(|name| path_in(&cluster, name));
    let admin = cluster.all()[0].config().admin.to_string();
    std::thread::scope(|scope| {
        let slow = scope.spawn(|| redis.call(&["EVAL", script, "1", "a", "120000000"]).unwrap());
        let exported = scope.spawn(|| sunstar(["export", &file, "--admin-addr", &admin]));
        cluster.ctl().done(&["backup", &backup]);
        let output = exported.join().unwrap();
        assert!(output.status.success(), "{output:?}");
        slow.join().unwrap();
    });
    assert!(fs::read(file).unwrap().starts_with(b"REDIS0009"));
}

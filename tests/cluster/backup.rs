//! Tests large backups. `tests/system/backup/run.py` has more.

use std::fs::{self};
use std::process::Command;

use sunstar_testbed::Shape;

use crate::support::backup::{assert_refused, call};
use crate::support::bucket::Bucket;
use crate::support::{ONE, ONE_SMP2, connect, path_in, start_redis, testbed};

mod closing;
mod encryption;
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

//! Tests that backups and restores which cannot succeed fail promptly and destroy nothing.

use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;

use sunstar::client::blocking::Client;
use sunstar::client::{ClientError, Rejection, Reply};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Ctl, Process, Proxy, free_address, proxy, wait_for, wait_until};

use super::{Bucket, assert_refused, call};
use crate::support::resp::{fill, info_field, start_connected};
use crate::support::{ONE, connect, path_in, testbed, version_max};

fn back_up(cluster: &Cluster, name: &str) -> String {
    let location = path_in(cluster, name);
    cluster.ctl().done(&["backup", &location]);
    location
}

#[test]
fn no_command_reaches_a_cluster_that_it_does_not_name() {
    let (other, mut named) = (testbed().start(ONE), testbed().prepare(ONE));
    let stranger = other.all()[0].config();
    named.introduce_as(|config| (config.peer, stranger.client));
    named.start_all();
    let empty = back_up(&other, "empty");
    connect(&other).put(b"key", b"value").unwrap();
    let (copy, own) = (format!("{empty}-copy"), named.all()[0].config());
    for words in [&["restore", &empty, "--replace"][..], &["backup", &copy]] {
        let (code, refusal) = named.ctl().json(words);
        assert!(code != 0 && refusal.to_string().contains("another cluster answers"), "{refusal}");
    }
    let admins = format!("--admin-addr={},{}", stranger.admin, own.admin);
    let targets = format!("--target={},{}", stranger.client, own.client);
    for (line, cause) in [
        (format!("export out.rdb --admin-addr={}", own.admin), "another cluster answers"),
        (format!("ctl restore empty --replace {admins}"), "different clusters"),
        (format!("ctl join {admins}"), "different clusters"),
        (format!("import in.rdb --flush {targets}"), "different clusters"),
    ] {
        let mut command = testbed().command();
        let said = command.current_dir(other.directory()).args(line.split(' ')).output().unwrap();
        assert!(!said.status.success() && format!("{said:?}").contains(cause), "{line}: {said:?}");
    }
    assert!(connect(&other).get(b"key").unwrap().value.is_some());
}

/// Writes parts of `value` to the keys `{a}0`, `{a}1`, … until the only node is full. One rejection is no
/// proof, because rejections persist briefly, and another group may release its reservation late.
fn fill_memory(cluster: &Cluster, client: &mut Client, value: &[u8]) {
    /// The free memory below which only single bytes are written.
    const CRUMBS: u64 = 4 << 10;
    let mut number = 0;
    wait_until("the node is full", || {
        let Some(status) = cluster.all()[0].status() else { return false };
        let free = status.cores[0].memory_max.saturating_sub(status.cores[0].state_bytes);
        let size = if free < CRUMBS { 1 } else { usize::try_from(free / 2).expect("it is small") };
        let written =
            client.put(format!("{{a}}{number}").as_bytes(), &value[..size.min(value.len())]);
        number += u32::from(written.is_ok());
        free < CRUMBS && matches!(written, Err(ClientError::Rejected(Rejection::MemoryFull)))
    });
}

#[test]
fn a_full_cluster_is_replaced_only_by_a_backup_that_fits() {
    let (source, target) = (testbed().start(ONE), testbed().start_with(ONE, &["--memory=32MiB"]));
    let (mut client, mut old, value) = (connect(&source), connect(&target), vec![7; 1_000_000]);
    let [fitting, too_large] = [("fitting", 0..8), ("too-large", 8..34)].map(|(name, numbers)| {
        for number in numbers {
            client.put(format!("{{b}}{number}").as_bytes(), &value).unwrap();
        }
        back_up(&source, name)
    });
    // The old keys are in a later slot than the new ones, and leave no room for the marker.
    fill_memory(&target, &mut old, &value);
    assert_refused(&target, &["restore", &too_large, "--replace"], "raise --memory");
    assert_eq!(call(&mut old, "EXISTS {a}0"), Reply::Integer(1));
    assert_eq!(call(&mut old, "EXISTS {b}0"), Reply::Integer(0));
    target.ctl().done(&["restore", &fitting, "--replace"]);
    assert_eq!(call(&mut old, "EXISTS {a}0"), Reply::Integer(0));
    assert_eq!(call(&mut old, "EXISTS {b}0 {b}7"), Reply::Integer(2));
}

#[test]
fn a_restore_that_maxmemory_would_thin_out_changes_nothing() {
    let [(source, mut old), (target, mut new)] = [(); 2].map(|()| start_connected(ONE, true));
    fill(&mut old, "", 0..40);
    // No key has a lifetime, so the backup keeps its keys and has a limit that they exceed.
    assert_eq!(old.ask("CONFIG SET maxmemory 2mb maxmemory-policy volatile-lru"), "+OK");
    let restore = ["restore", &back_up(&source, "backup"), "--replace"];
    assert_eq!(new.ask("SET earlier 1"), "+OK");
    assert_refused(&target, &restore, "its own `maxmemory`");
    for policy in ["noeviction", "allkeys-lru"] {
        assert_eq!(new.ask(&format!("CONFIG SET maxmemory 3mb maxmemory-policy {policy}")), "+OK");
        assert_refused(&target, &restore, "raise `maxmemory`");
    }
    assert_eq!(new.ask("KEYS *"), "earlier");
    assert_eq!(new.ask("CONFIG SET maxmemory 8mb"), "+OK");
    target.ctl().done(&restore);
    assert_eq!(new.ask("DBSIZE"), ":40");
}

/// Returns a memory limit about 5 % below the size of the data.
fn just_below_data(redis: &mut Connection) -> u64 {
    let mut used = || info_field(redis, "used_memory_dataset");
    let bytes = wait_for("the keys are counted", || Some(used()).filter(|&it| it >= 40 * 100_000));
    bytes - bytes / 20
}

#[test]
fn a_full_cache_is_restored_with_its_settings() {
    let [(source, mut old), (target, mut new)] = [(); 2].map(|()| start_connected(ONE, true));
    fill(&mut old, "", 0..40);
    // No key has a lifetime, so none is evicted.
    let limit = just_below_data(&mut old);
    let configure = format!("CONFIG SET maxmemory {limit} maxmemory-policy volatile-lru");
    assert_eq!(old.ask(&configure), "+OK");
    target.ctl().done(&["restore", &back_up(&source, "backup")]);
    assert_eq!(new.ask("DBSIZE"), ":40");
    assert_eq!(new.ask("CONFIG GET maxmemory"), format!("maxmemory {limit}"));
}

#[test]
fn a_full_cache_is_restored_under_its_limit_if_the_policy_can_evict_the_excess() {
    let (cluster, mut redis) = start_connected(ONE, true);
    // The common hash tag puts the keys into one slot, which takes many pieces.
    fill(&mut redis, "{a}", 0..40);
    let (limit, lasting) = (just_below_data(&mut redis), back_up(&cluster, "lasting"));
    for key in 0..40 {
        assert_eq!(redis.ask(&format!("EXPIRE {{a}}{key} 100000")), ":1");
    }
    let expiring = back_up(&cluster, "expiring");
    for (policy, backup, fits) in [
        ("noeviction", &expiring, false),
        ("volatile-lru", &lasting, false),
        ("volatile-lru", &expiring, true),
        ("allkeys-lru", &lasting, true),
    ] {
        assert_eq!(redis.ask("FLUSHALL"), "+OK");
        let configure = format!("CONFIG SET maxmemory {limit} maxmemory-policy {policy}");
        assert_eq!(redis.ask(&configure), "+OK");
        let restore = ["restore", backup, "--replace"];
        if !fits {
            assert_refused(&cluster, &restore, "raise `maxmemory`");
            continue;
        }
        let report = cluster.ctl().done(&restore);
        // Eviction may go on after the report.
        let left: u64 = redis.ask("DBSIZE")[1..].parse().unwrap();
        let evicted = report["evicted_keys"].as_u64().unwrap();
        assert!(left >= 30 && left + evicted <= 40, "{policy}: {left} keys after {report}");
        assert_eq!(redis.ask("EXISTS sunstar:restoring"), ":0");
    }
}

/// Passes a node's answers on without its `maxmemory`, as if that were set a moment later.
fn hide_maxmemory(mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
    let mut buffer = vec![0; 1 << 16];
    while let length @ 1.. = from.read(&mut buffer)? {
        let text = String::from_utf8_lossy(&buffer[..length]);
        to.write_all(text.replace("\"maxmemory\"", "\"hiddenone\"").as_bytes())?;
    }
    Ok(())
}

#[test]
fn a_restore_fails_for_keys_that_were_evicted_but_not_for_those_that_have_expired() {
    let (cluster, mut redis) = start_connected(ONE, true);
    // Far more than is ever in flight, so that eviction cannot lag behind all of it. Zeros would not be sent.
    let value = "v".repeat(100_000);
    for key in 0..300 {
        assert_eq!(redis.call(&["SET", &key.to_string(), &value]).unwrap().to_string(), "+OK");
    }
    assert_eq!(redis.ask("SET brief x EX 3"), "+OK");
    let restore = ["restore", &back_up(&cluster, "backup"), "--replace"];
    wait_until("a key has expired", || redis.ask("EXISTS brief") == ":0");
    assert_eq!(redis.ask("CONFIG SET maxmemory 5mb maxmemory-policy allkeys-lru"), "+OK");
    let config = cluster.all()[0].config();
    let hiding = Proxy::new(config.admin, || (proxy::copy, hide_maxmemory));
    let (code, refusal) = Ctl::new(&config.program, [hiding.address()]).json(&restore);
    assert!(code == 1 && refusal.to_string().contains("has evicted"), "{refusal}");
    assert_eq!(redis.ask("CONFIG SET maxmemory 100mb"), "+OK");
    cluster.ctl().done(&restore);
    assert_eq!(redis.ask("DBSIZE"), ":300");
}

/// Loading the marker's own slot puts the marker back, which must not hide an earlier flush. From version 10 on, no client
/// can flush meanwhile.
#[test]
fn a_restore_fails_and_stays_marked_if_a_client_flushes_early_or_late() {
    let (source, mut target) = (testbed().start(ONE), testbed().prepare(ONE));
    let mut client = connect(&source);
    for key in 0..300 {
        client.put(key.to_string().as_bytes(), &vec![b'v'; 100_000]).unwrap();
    }
    let restore = ["restore", &back_up(&source, "backup"), "--replace"];
    let (gateway, node, front) =
        (target.serve_resp()[0], target.all()[0].config().client, free_address());
    target.pass(&[&version_max(9)]);
    target.introduce_as(|config| (config.peer, front));
    target.start_all();
    let mut redis = Connection::connect(gateway);
    // A flush must not pass for eviction either, in a cache that is too small for the backup.
    for (bytes, maxmemory, policy) in [
        (2_000_000, "0", "noeviction"),
        (28_000_000, "0", "noeviction"),
        (2_000_000, "0", "allkeys-lru"),
        (28_000_000, "0", "allkeys-lru"),
        (28_000_000, "31mb", "allkeys-lru"),
    ] {
        let configure = format!("CONFIG SET maxmemory {maxmemory} maxmemory-policy {policy}");
        assert_eq!(redis.ask(&configure), "+OK");
        let flush = move |from: &TcpStream, mut to: &TcpStream| {
            if io::copy(&mut from.take(bytes), &mut to)? == bytes {
                assert_eq!(Connection::connect(gateway).ask("FLUSHALL"), "+OK");
            }
            proxy::copy(from, to)
        };
        let _proxy = Proxy::at(front, node, move || (flush, proxy::copy)).unwrap();
        assert_refused(&target, &restore, "keys were deleted meanwhile");
        assert_eq!(redis.ask("EXISTS sunstar:restoring"), ":1");
        assert_eq!(redis.ask("FLUSHALL"), "+OK");
    }
}

#[test]
fn only_an_administrator_writes_the_marker_of_a_restore() {
    let (_cluster, mut redis) = start_connected(ONE, true);
    assert_eq!(redis.ask("ACL SETUSER app on nopass ~* +@all -@admin"), "+OK");
    assert_eq!(redis.ask("ACL SETUSER operator on nopass ~* +@admin +@write +eval"), "+OK");
    let script = "EVAL redis.call('set','MARKER','x') 0";
    let commands = [
        "SET MARKER x",
        "MSET a 1 MARKER x",
        "COPY a MARKER DB 5",
        "RENAME a MARKER",
        "RENAME MARKER a",
        "SORT list STORE MARKER",
        "MOVE MARKER 3",
        "EXPIRE MARKER 1",
        "DEL MARKER",
        script,
    ];
    for (user, is_denied) in [("app", true), ("operator", false)] {
        assert_eq!(redis.ask(&format!("AUTH {user} any")), "+OK");
        for command in commands {
            let reply = redis.ask(&command.replace("MARKER", "sunstar:restoring"));
            assert_eq!(reply.contains("No permissions"), is_denied, "{user}: {command}: {reply}");
        }
    }
    assert_eq!(redis.ask_all(&["AUTH app any", "GET sunstar:restoring"]).unwrap(), ["+OK", "x"]);
}

#[test]
fn the_marker_of_a_restore_is_not_evicted() {
    let (_cluster, mut redis) = start_connected(ONE, true);
    assert_eq!(redis.ask("SET sunstar:restoring x"), "+OK");
    assert_eq!(redis.ask("CONFIG SET maxmemory 1mb maxmemory-policy allkeys-random"), "+OK");
    fill(&mut redis, "", 0..200);
    wait_until("keys are evicted", || info_field(&mut redis, "evicted_keys") > 150);
    assert_eq!(redis.ask("EXISTS sunstar:restoring"), ":1");
}

#[test]
fn every_command_gives_up_on_a_silent_store() {
    let cluster = testbed().start(ONE);
    let admin = format!("--admin-addr {}", cluster.all()[0].config().admin);
    let all_give_up = |round: &str, runs: &[(&Bucket, &str)]| {
        let started = runs.iter().enumerate().map(|(number, (bucket, line))| {
            let (mut command, log) =
                (bucket.command(), cluster.directory().join(format!("{round}-{number}.log")));
            command.current_dir(cluster.directory()).args(line.split(' '));
            command.args(["s3://backups/night", "--timeout", "1"]);
            (Process::spawn_logged(&mut command, &log).unwrap(), log)
        });
        for (mut process, log) in started.collect::<Vec<_>>() {
            let (code, said) = (process.await_exit().code(), fs::read_to_string(log).unwrap());
            assert!(code == Some(1) && said.contains("has not done it within"), "{said}");
        }
    };
    let lists = Bucket::silent_at(|line| line.contains("list-type"));
    let writes = Bucket::silent_at(|line| line.starts_with("PUT"));
    let reads = Bucket::silent_at(|line| line.starts_with("GET") && !line.contains("list-type"));
    let backup = &format!("ctl backup {admin}");
    all_give_up("writing", &[(&lists, backup), (&writes, backup), (&reads, backup)]);
    let restore = &format!("ctl restore {admin}");
    let export = &format!("export out.rdb {admin} --backup");
    all_give_up("reading", &[(&reads, "inspect backup"), (&lists, restore), (&lists, export)]);
}

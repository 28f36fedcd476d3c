//! Tests feeds on real nodes: through Redis clients, the Rust client and `sunstar watch`.

use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::process::Stdio;
use std::time::Duration;

use futures_lite::future::zip;
use serde_json::{Value, json};
use sunstar::client::blocking::Clock;
use sunstar::client::collections::{Feed, WatchError};
use sunstar::client::{Answer, Command, Options, asynchronous};
use sunstar_testbed::Process;
use sunstar_testbed::resp::Connection;
use tokio::time::{sleep, timeout};

use crate::support::site::{LOCKED, PASSWORD, Site};
use crate::support::{
    ONE, ONE_SMP2, THREE, connect, resp, start_native, start_redis, sunstar, testbed,
};
use crate::transactions::runtime::Tokio;

const FEED: Feed<'_> = Feed(b"{app}/");

#[test]
fn every_kind_of_reader_gets_each_change_once_although_the_leader_dies() {
    let (mut cluster, gateways) = resp::start(THREE, true);
    let (mut writer, mut reader) = (connect(&cluster), connect(&cluster));
    let group = writer.run(FEED.create()).unwrap().place.group;
    let leader = usize::try_from(cluster.await_leader_of_each()[&group.0]).unwrap() - 1;
    let start = reader.run(FEED.list()).unwrap().value.cursor;
    let (mut watch, mut cursor) = (FEED.watch(start), start.to_string());
    let mut redis = Connection::connect(gateways[(leader + 1) % 3]);
    let mut command = testbed().command();
    command.args(["watch", "{app}/", "--timeout", "2m", "--after", &cursor]);
    command.args(["--target", &cluster.targets()[leader]]).stdout(Stdio::piped());
    let mut program = Process::spawn(&mut command).unwrap();
    let mut lines = BufReader::new(program.take_stdout().unwrap()).lines();

    for count in 1..=10 {
        redis.send_all([["FEED", "READ", "{app}/", &cursor, "BLOCK", "0"]]).unwrap();
        if count == 5 {
            cluster.node(leader).kill();
        }
        writer.increment(b"{app}/n", 1).unwrap();
        let revision = reader.next_revision(&mut watch).unwrap();
        assert_eq!(revision.changes[0].value, Some(count.to_string().into()));
        cursor = revision.cursor.to_string();
        let reply = redis.receive().unwrap().to_string();
        assert_eq!(reply, format!("{cursor} {cursor} set {{app}}/n string {count}"));
        let line = lines.next().unwrap().unwrap();
        assert_eq!(line, format!("{cursor} set \"{{app}}/n\" string \"{count}\""));
    }

    writer.run(FEED.remove()).unwrap();
    assert_eq!(reader.next_revision(&mut watch), Err(WatchError::NoFeed));
    assert_eq!(program.await_exit().code(), Some(4));
    writer.run(FEED.create()).unwrap();
    assert_eq!(reader.next_revision(&mut watch), Err(WatchError::Gap));
}

#[test]
fn the_asynchronous_clients_lose_nothing_with_a_dropped_wait() {
    let (cluster, mut writer) = start_native(ONE, &[]);
    writer.run(FEED.create()).unwrap();
    let start = writer.run(FEED.list()).unwrap().value.cursor;
    let (targets, moment) = (cluster.targets(), Duration::from_millis(30));
    let (neutral, driver) =
        asynchronous::connect(&targets, Options::default(), Tokio(Clock::new()));
    let follow = async move {
        let connecting = sunstar::client::tokio::Client::connect(&targets, Options::default());
        let shared = connecting.await.unwrap();
        let (mut one, mut other) = (FEED.watch(start), FEED.watch(start));
        let mut next_of_both =
            async || zip(shared.next_revision(&mut one), neutral.next_revision(&mut other)).await;
        for count in 1..=3 {
            assert!(timeout(moment, next_of_both()).await.is_err());
            let write = async {
                sleep(moment).await;
                shared.increment(b"{app}/n", 1).await.unwrap();
            };
            let ((first, second), ()) = zip(next_of_both(), write).await;
            assert_eq!(first, second);
            assert_eq!(first.unwrap().changes[0].value, Some(count.to_string().into()));
        }
        shared.run(FEED.remove()).await.unwrap();
        assert_eq!(next_of_both().await, (Err(WatchError::NoFeed), Err(WatchError::NoFeed)));
    };
    tokio::runtime::Runtime::new().unwrap().block_on(zip(follow, driver));
}

#[test]
fn watch_creates_no_feed_within_another() {
    let (cluster, mut client) = start_native(ONE, &[]);
    client.run(FEED.create()).unwrap();
    let flags = ["--create", "--target", &cluster.targets()[0], "--after", "1-0000000000000000"];
    for (prefix, error) in [("{app}/web/", "lacks the changes"), ("{app}", "overlaps")] {
        let output = sunstar(["watch", prefix].into_iter().chain(flags));
        assert!(String::from_utf8_lossy(&output.stderr).contains(error), "{output:?}");
    }
}

#[test]
fn an_operator_sees_the_histories_of_all_cores_and_they_give_way_to_a_key() {
    let (mut cluster, mut redis) =
        start_redis(ONE_SMP2, &["--memory=64MiB", "--groups=4", "--resp-forward"]);
    for feed in 0..24 {
        assert_eq!(redis.ask(&format!("FEED CREATE {{{feed}}}/")), "+OK");
        redis.ask_all(&vec![format!("SETRANGE {{{feed}}}/key 59999 x"); 70]).unwrap();
    }
    let (node, name) = (cluster.node(0), "sunstar_core_feed_history_bytes{");
    let assert_history_mib = |redis: &mut Connection, expected: Range<u64>| {
        let cores = node.json("/status")["cores"].as_array().unwrap().clone();
        let bytes: u64 = cores.iter().map(|core| core["history_bytes"].as_u64().unwrap()).sum();
        assert!(expected.contains(&(bytes >> 20)), "{bytes}");
        sunstar_testbed::wait_until("all three agree", || {
            let (status, metrics) = (node.json("/status"), node.get("/metrics").1);
            let cores = status["cores"].as_array().unwrap().iter();
            let bytes: u64 = cores.map(|core| core["history_bytes"].as_u64().unwrap()).sum();
            let samples = metrics.lines().filter(|line| line.starts_with(name));
            let values = samples.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>());
            values.map(Result::unwrap).sum::<u64>() == bytes
                && redis.ask("INFO memory").contains(&format!("mem_feed_histories:{bytes}"))
        });
    };
    assert_history_mib(&mut redis, 32..68);
    assert_eq!(redis.ask("SETRANGE large 39999999 x"), ":40000000");
    assert_history_mib(&mut redis, 0..26);
}

#[test]
fn a_reader_gets_a_gap_from_a_restore_and_finds_its_feed() {
    let (cluster, mut client) = start_native(ONE, &[]);
    client.run(FEED.create()).unwrap();
    client.put(b"{app}/host", b"right").unwrap();
    let directory = cluster.directory().join("backup");
    let location = directory.to_str().unwrap();
    cluster.ctl().done(&["backup", location]);
    client.put(b"{app}/host", b"wrong").unwrap();
    let mut watch = FEED.watch(client.run(FEED.list()).unwrap().value.cursor);
    std::thread::scope(|scope| {
        scope.spawn(|| cluster.ctl().done(&["restore", location, "--replace"]));
        assert_eq!(client.next_revision(&mut watch), Err(WatchError::Gap));
        let keys = client.run(FEED.list()).unwrap().value.keys;
        assert_eq!(keys[0].value.as_deref(), Some(&b"right"[..]));
    });
}

#[test]
fn watch_ends_when_its_user_is_deleted() {
    let (cluster, mut redis) = start_redis(ONE, &["--resp-forward"]);
    assert_eq!(redis.ask("FEED CREATE {app}/"), "+OK");
    assert_eq!(redis.ask("SET {app}/color red"), "+OK");
    assert_eq!(redis.ask("ACL SETUSER app on >secret ~* +@all"), "+OK");
    let mut command = testbed().command();
    command.args(["watch", "{app}/", "--user", "app", "--target", &cluster.targets()[0]]);
    command.env("SUNSTAR_PASSWORD", "secret").stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut program = Process::spawn(&mut command).unwrap();
    let mut lines = BufReader::new(program.take_stdout().unwrap()).lines();
    lines.next().unwrap().unwrap();
    assert_eq!(redis.ask("ACL DELUSER app"), ":1");
    sunstar_testbed::wait_until("the watch ends", || program.exit_status().is_some());
    let output = program.wait_with_output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("refuses this client"), "{output:?}");
}

#[test]
fn watch_prints_any_bytes_as_text_and_ends_with_its_pipe() {
    let (cluster, mut client) = start_native(ONE, &[]);
    let target = &cluster.targets()[0];
    let watch = ["watch", "{app}/", "--create", "--target", target, "--timeout", "2m"];
    client.put(b"{app}/\n", b"\x1b\"\xff").unwrap();
    let [text, json] = ["text", "json"].map(|format| {
        let mut command = testbed().command();
        command
            .args(watch)
            .args(["--output", format])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut program = Process::spawn(&mut command).unwrap();
        let line = BufReader::new(program.take_stdout().unwrap()).lines().next().unwrap().unwrap();
        sunstar_testbed::wait_until("a change finds the pipe closed", || {
            client.put(b"{app}/other", b"").unwrap();
            program.exit_status().is_some()
        });
        let output = program.wait_with_output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
        line
    });
    assert!(text.ends_with(r#" set "{app}/\n" string "\x1b\"\xff""#), "{text}");
    let event =
        json!({ "event": "set", "key": "{app}/\n", "type": "string", "value_base64": "GyL/" });
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["events"][0], event);
    for (cursor, code) in [("1-0000000000000000", 5), ("1", 2)] {
        assert_eq!(sunstar(watch.into_iter().chain(["--after", cursor])).status.code(), Some(code));
    }
}

#[test]
fn a_native_reader_that_loses_its_rights_while_it_waits_gets_no_event() {
    let site = Site::start(ONE, LOCKED);
    let admin = |commands| site.redis(0, &format!("AUTH {PASSWORD};{commands}"));
    let setup = "FEED CREATE {app}/;ACL SETUSER ann on >pw +@all ~{app}/ ~{app}/ann/*";
    assert_eq!(admin(setup), "+OK +OK +OK");
    let mut client = site.client(&site.access("ann", "pw")).unwrap();
    assert!(client.run(FEED.list()).is_err());
    let own = Feed(b"{app}/ann/");
    let cursor = client.run(own.list()).unwrap().value.cursor;
    let wait = format!("BLOCK START id FEED READ {{app}}/ann/ {cursor} BLOCK 0");
    let call = sunstar::base::call::call_of(wait.split(' '));
    let ticket = client.submit(Command::Call { key: own.0, call: &call, reads: false }).unwrap();
    // This write shares the wait's frame, so the wait has begun when it returns.
    client.delete(b"{app}/ann/none").unwrap();
    assert_eq!(admin("ACL SETUSER ann resetkeys;SET {app}/ann/k secret"), "+OK +OK +OK");
    let Answer { value, .. } = client.wait(ticket).unwrap();
    assert!(value.starts_with(b"+WAITING"), "{}", value.escape_ascii());
    assert!(matches!(client.next_revision(&mut own.watch(cursor)), Err(WatchError::Request(_))));
}

//! Tests the procedure of `docs/recovery.md` for a command that crashes every replica.

use sunstar::base::Slot;
use sunstar::base::call::call_of;
use sunstar::base::checksum::crc32c;
use sunstar::base::cross::{Answer, Step, Transaction};
use sunstar::client::blocking::Client;
use sunstar::client::{Command, Multi, MultiAnswer, Place};
use sunstar_testbed::resp::Connection;
use sunstar_testbed::{Cluster, Node, Shape, wait_for, wait_until};

use crate::support::{ONE, connect, restart_wiped, testbed};

const FLAG: &str = "skip-commands";

/// Only builds with debug assertions crash on request.
#[cfg(debug_assertions)]
mod planted {
    use std::collections::BTreeSet;

    use sunstar::client::Options;
    use sunstar_test_appends::{append_during, assert_all_found};
    use sunstar_testbed::wait::TIMEOUT;

    use super::*;

    #[test]
    fn the_cluster_comes_back_without_the_command_and_with_all_else() {
        come_back(&mut start_faulty(1), "g1");
    }

    #[test]
    fn so_does_a_group_with_several_leaders() {
        let mut cluster = start_faulty(2);
        cluster.ctl().done(&["join", "--lanes", "3", "--wait"]);
        cluster.ctl().done(&["leave", "g1", "--wait"]);
        come_back(&mut cluster, "g2");
    }

    /// Nodes that abort in `BLPOP`.
    fn start_faulty(smp: usize) -> Cluster {
        let mut cluster = testbed().prepare(Shape { nodes: 3, smp });
        cluster.set("groups", 1);
        cluster.set_env("SUNSTAR_CRASH_ON", "BLPOP");
        cluster.set_env("RUST_BACKTRACE", 0);
        cluster.start_all();
        cluster
    }

    fn come_back(cluster: &mut Cluster, group: &str) {
        let targets = cluster.targets();
        let ledgers = append_during(&targets, 2, |progress| progress.await_more("at first", 10));
        let [.., before, skipped, after] = std::thread::scope(|scope| {
            let pipeline = scope.spawn(|| send_pipeline(&targets));
            let id = await_aborts(cluster, group);
            cluster.nodes().iter_mut().for_each(Node::start);
            assert_eq!(await_aborts(cluster, group), id, "the replay meets the same command");
            let mistyped = format!("--{FLAG}={}", id.replacen('-', "-1", 1));
            let (status, said) = cluster.node(0).config().run("start", &[&mistyped]);
            assert!(status.code() == Some(2) && said.contains("not the ID of a command"), "{said}");

            skip(cluster, &id);
            pipeline.join().expect("it gets its answers")
        });
        assert!(skipped.starts_with("-ERR not executed"), "{skipped}");
        assert_eq!([before, after], [":1\r\n", ":2\r\n"]);
        cluster.assert_replicas_agree();

        // All nodes, and then a new replica, start with the crash point but without `--skip-commands`.
        restart_without_skipping(cluster);
        restart_wiped(cluster.node(2));
        cluster.all()[0].ctl().done(&["member", "replace", "n3"]);
        assert_all_found(&targets, &ledgers);
        assert_eq!(connect(cluster).get(b"{a}n").expect("a read").value, Some(b"2".to_vec()));
        cluster.assert_replicas_agree();
        for log in cluster.all().iter().map(Node::log) {
            assert!(!log.contains("different states") && !log.contains("secret"), "{log}");
        }
    }

    /// The client sends its frame again to every leader, until it has the replies.
    fn send_pipeline(targets: &[String]) -> [String; 6] {
        let options = Options::default().with_operation_timeout(4 * TIMEOUT);
        let mut client = Client::connect(targets, options).expect("it serves");
        hold(&mut client, &transaction(1, 3_600_000), "b");
        let lines = [
            // These commands need more work than one execution slice allows.
            "SETRANGE {a}long 8000000 secret",
            "BITCOUNT {a}long",
            "DEL {a}long",
            "INCR {a}n",
            "BLOCK START id ACROSS BLPOP a b 0",
            "INCR {a}n",
        ];
        let submit = |line: &str| {
            let call = &call_of(line.split(' '));
            client.submit(Command::Call { key: b"a", call, reads: false }).expect("valid")
        };
        let replies = lines.map(submit).map(|it| client.wait(it).expect("an answer").value);
        replies.map(|reply| String::from_utf8(reply).expect("text"))
    }

    /// Waits until a majority has aborted, stops the rest, and returns the ID that they name.
    fn await_aborts(cluster: &mut Cluster, group: &str) -> String {
        wait_until("two nodes abort", || {
            cluster.nodes().iter_mut().filter_map(Node::exit_status).count() >= 2
        });
        let mut ids = BTreeSet::new();
        for node in cluster.nodes() {
            if node.is_running() {
                continue;
            }
            let log = node.log_since_start();
            let named = log.lines().find_map(|line| line.split_once(", in command "));
            let (_, id) = named.unwrap_or_else(|| panic!("no command is named: {log}"));
            let index = id.split('-').nth(1).expect("an index");
            let fields = format!(r#"group={group} index={index} command=BLPOP "a" "b" id={id}"#);
            assert!(log.contains(&fields), "{log}");
            ids.insert(id.to_owned());
        }
        cluster.kill_all();
        assert_eq!(ids.len(), 1, "{ids:?}");
        ids.pop_first().expect("there is one")
    }
}

#[test]
fn a_committed_transaction_outlasts_the_skipping_of_its_run() {
    let (mut cluster, _) = testbed().start_resp(ONE, &[]);
    let (mut client, committed) = (connect(&cluster), transaction(1, 3_600_000));
    let held = hold(&mut client, &committed, "b");
    let Some(Answer::Receipt(receipt)) = Answer::read(&held) else { panic!("{held:?}") };
    let attempt = [call_of([call_of([receipt])]), call_of(["ACROSS", "INCR", "b"])].concat();
    // The decision has no lease, so nodes finish the transaction as soon as they may.
    let attempt = [Step::Try.of(&Transaction { lease_ms: 0, ..committed }), attempt].concat();
    let steps = [(b"home".as_slice(), attempt), (b"b", Step::Run.of(&committed))];
    let submit = |(key, call): &(&[u8], Vec<u8>)| {
        client.submit(Command::Call { key, call, reads: false }).expect("valid")
    };
    let tickets = steps.each_ref().map(submit);
    let [decided, run] = tickets.map(|it| client.wait(it).expect("an answer"));
    let expected = Answer::Committed(vec![Slot::of_key(b"b")], b":1\r\n");
    assert_eq!(Answer::read(&decided.value), Some(expected));
    cluster.kill_all();

    // As if the node had aborted there, and in every step that it may have sent since to finish the transaction.
    let entries = entries_from(&cluster, run.place);
    let ids = entries.iter().flat_map(|&(index, timestamp)| {
        let first = if index == run.place.index.0 { run.place.position } else { 0 };
        (first..first + 4).map(move |position| id_of(index, position, timestamp, Some(1)))
    });
    skip(&mut cluster, &ids.collect::<Vec<_>>().join(","));
    // Once the node has resolved a later transaction, it has also tried to finish the committed one.
    let mut client = connect(&cluster);
    hold(&mut client, &transaction(2, 0), "c");
    assert_eq!(client.get(b"c").expect("it is released").value, None);
    let busy = hold(&mut client, &transaction(3, 0), "b");
    assert_eq!(Answer::read(&busy), Some(Answer::Busy(true)));

    restart_without_skipping(&mut cluster);
    assert_eq!(connect(&cluster).get(b"b").expect("it has run").value, Some(b"1".to_vec()));
}

#[test]
fn an_atomic_batch_is_skipped_whole_and_the_id_of_another_log_skips_nothing() {
    let (mut cluster, _) = testbed().start_resp(ONE, &[]);
    let mut client = connect(&cluster);
    let batch = Multi::default().put(b"{k}1", b"v").put(b"{k}2", b"v");
    let Ok(MultiAnswer::Done(answers)) = client.multi(&batch) else { panic!("not done") };
    let [single, kept] = [b"{k}3", b"{k}4"].map(|key| client.put(key, b"v").expect("done").place);
    cluster.kill_all();
    let ids = [(answers[0].place, 0), (single, 0), (kept, 1)].map(|(place, later)| {
        let (index, timestamp) = entries_from(&cluster, place)[0];
        id_of(index, place.position, timestamp + later, None)
    });
    skip(&mut cluster, &ids.join(","));
    cluster.node(0).await_ready();
    let mut redis = Connection::connect(cluster.node(0).config().resp.expect("it has a port"));
    assert_eq!(redis.ask("MGET {k}1 {k}2 {k}3 {k}4"), "nil nil nil v");
}

/// Restarts all nodes with `--skip-commands`, and waits for snapshots (steps 4 and 5 of the manual).
fn skip(cluster: &mut Cluster, ids: &str) {
    cluster.set(FLAG, ids);
    cluster.start_all();
    for node in cluster.all() {
        wait_until("snapshots cover the commands", || {
            let log = node.log_since_start();
            log.matches("a snapshot covers the command").count() == ids.split(',').count()
        });
    }
}

fn restart_without_skipping(cluster: &mut Cluster) {
    cluster.kill_all();
    for node in cluster.nodes() {
        node.config_mut().unset(FLAG);
    }
    cluster.start_all();
}

fn transaction(nonce: u64, lease_ms: u32) -> Transaction {
    Transaction { since: 1, nonce, home: Slot::of_key(b"home"), fence: 0, lease_ms, joins: 0 }
}

/// Asks to hold the slot of `key` for an `INCR`, and returns the answer.
fn hold(client: &mut Client, transaction: &Transaction, key: &str) -> Vec<u8> {
    let call = &[Step::Hold.of(transaction), call_of([call_of([call_of(["INCR", key])])])].concat();
    wait_for("the group has a version with holds", || {
        let ticket = client.submit(Command::Call { key: key.as_bytes(), call, reads: false });
        let answer = client.wait(ticket.expect("valid")).ok()?.value;
        Answer::read(&answer).is_some().then_some(answer)
    })
}

/// Index and timestamp of the entries of g1 in a stopped node's log, from that of `place` on.
fn entries_from(cluster: &Cluster, place: Place) -> Vec<(u64, u64)> {
    let mut inspect = testbed().command();
    inspect.args(["inspect", "log", "--group=g1", "--entries", "--output=json"]);
    let output = inspect.arg(&cluster.all()[0].config().data_dir).output().expect("it runs");
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let parts = report["parts"].as_array().expect("parts");
    let records = parts.iter().filter_map(|part| part["records"].as_array()).flatten();
    let entries = records.filter_map(|it| it["index"].as_u64().zip(it["timestamp"].as_u64()));
    entries.filter(|&(index, _)| index >= place.index.0).collect()
}

/// The ID that a node would log for a command of g1. No node aborts in these commands.
fn id_of(index: u64, position: u32, timestamp: u64, nonce: Option<u64>) -> String {
    let words = [1, index, position.into(), timestamp, nonce.unwrap_or(0)];
    let checksum = crc32c(words.map(u64::to_le_bytes).as_flattened());
    let nonce = nonce.map_or_else(String::new, |nonce| format!("-{nonce:x}"));
    format!("g1-{index}-{position}-{timestamp:x}{nonce}-{checksum:08x}")
}

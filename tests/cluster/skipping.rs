//! Tests the procedure of `docs/recovery.md` for a command that crashes every replica.

use sunstar::base::Slot;
use sunstar::base::call::call_of;
use sunstar::client::Command;
use sunstar::client::blocking::Client;
use sunstar_testbed::{Cluster, Node, Shape, wait_for, wait_until};
use sunstar_txn::{Answer, Step, Transaction};

use crate::support::skipping::{FLAG, entries_from, id_of, skip};
use crate::support::{ONE, connect, restart_wiped, testbed};

/// Only builds with debug assertions crash on request.
#[cfg(debug_assertions)]
mod planted {
    use std::collections::BTreeSet;

    use sunstar::client::Options;
    use sunstar_test_appends::{append_during, assert_all_found};
    use sunstar_testbed::Testbed;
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
        // `SUNSTAR_TESTBED_PROGRAM` may name a release build.
        let testbed = Testbed::new(crate::SERVER).with_scratch(env!("CARGO_TARGET_TMPDIR"));
        let mut cluster = testbed.prepare(Shape { nodes: 3, smp });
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

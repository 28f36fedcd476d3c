//! Tests that every kind of access to a key respects its lock, at every step of a transaction.

use sunstar::base::NodeId;
use sunstar::wire::client::{OperationKind, Status};

use super::histories::recorder::Recorder;
use super::rivals::{
    QUIET, STEPS, gateway_setups, gateway_setups_with_clients, interrupt, multi, owner,
};
use crate::client::{Client, read_frame};
use crate::gateways::Gateways;

const STRINGS: &[&str] = &["MGET a b c f"];
const LISTS: &[&str] = &["LRANGE b 0 -1", "LRANGE c 0 -1", "LRANGE f 0 -1"];

/// Runs `first`, then runs `others` while `stalled` is paused at each of its steps, and asserts serializability.
fn meet(gateways: &mut Gateways, first: &str, stalled: &str, others: &[&str], reads: &[&str]) {
    for step in STEPS {
        let mut recorder = Recorder::new(gateways, &[1, 2, 3]);
        recorder.send_and_rest(0, first);
        recorder.send(2, stalled);
        recorder.pass(step);
        recorder.gateways.stall(NodeId(3));
        recorder.pass(2);
        for command in others {
            recorder.send(1, command);
        }
        recorder.pass(QUIET / 2);
        recorder.gateways.stalled.clear();
        recorder.assert_serial(reads);
    }
}

#[test]
fn a_command_meets_a_lock_on_its_second_key() {
    for mut gateways in gateway_setups(3) {
        let cases =
            ["MGET f b", "MSET f 7 b 7", "DEL f b", "RENAME f b", "choose f b b", "add c b"];
        for command in cases {
            let increments = "MULTI; INCR a; INCR b; EXEC";
            meet(&mut gateways, "MSET b 10 f 20", increments, &["GET a", command], STRINGS);
        }
    }
}

#[test]
fn so_does_a_blocking_command() {
    for mut gateways in gateway_setups(3) {
        for (first, wait) in [
            ("DEL b", "BLPOP f b 0"),
            ("RPUSH b 1", "BLMPOP 0 2 f b LEFT COUNT 2"),
            ("RPUSH b 1", "BLPOP c b 0"),
            ("RPUSH f 1", "BLMOVE f b LEFT RIGHT 0"),
        ] {
            meet(&mut gateways, first, "MULTI; INCR a; RPUSH b 2; EXEC", &[wait], LISTS);
        }
        let add = "MULTI; INCR a; XADD b 1-* f 1; EXEC";
        meet(&mut gateways, "DEL b", add, &["XREAD BLOCK 0 STREAMS f b 0 0"], &[]);
    }
}

#[test]
fn a_waiter_keeps_its_element_while_its_destination_is_locked() {
    for mut gateways in gateway_setups(3) {
        for source in ["f", "c"] {
            let [wait, push, pop] = ["BLMOVE # b LEFT RIGHT 0.5", "RPUSH # 1", "LPOP #"]
                .map(|it| it.replace('#', source));
            meet(&mut gateways, &wait, "MULTI; INCR a; RPUSH b 2; EXEC", &[&push, &pop], LISTS);
        }
    }
}

#[test]
fn a_waiter_does_not_pass_over_a_first_key_that_is_locked() {
    for mut gateways in gateway_setups(3) {
        let push = "MULTI; INCR a; RPUSH b 2; EXEC";
        meet(&mut gateways, "BLPOP b f 0", push, &["GET a", "RPUSH f 1", "LPOP f"], LISTS);
        meet(&mut gateways, "BLPOP b c 0", push, &["GET a", "RPUSH c 1", "LPOP c"], LISTS);
    }
}

#[test]
fn an_absent_key_is_locked_too() {
    for mut gateways in gateway_setups(3) {
        meet(&mut gateways, "DEL b", "MSETNX a 1 b 1", &["MSETNX b 2"], STRINGS);
        meet(&mut gateways, "DEL b", "MULTI; INCR a; GET b; EXEC", &["INCR b", "GET a"], STRINGS);
        meet(&mut gateways, "DEL b", "MULTI; INCR a; DBSIZE; EXEC", &["INCR b", "GET a"], STRINGS);
    }
}

#[test]
fn a_read_notices_a_key_that_came_and_went() {
    for mut gateways in gateway_setups(3) {
        let mut recorder = Recorder::new(&mut gateways, &[1, 2]);
        recorder.send_and_rest(0, "SET b 1");
        recorder.send(1, "EXISTS a b");
        // The reader only ever reaches the group that the key is not in.
        for (from, to) in [("b", "a"), ("a", "b")].repeat(3) {
            let leader = recorder
                .gateways
                .cluster
                .leader(owner(recorder.gateways, to))
                .expect("undisturbed");
            recorder.gateways.stall(NodeId(2));
            recorder.gateways.stalled.remove(&(NodeId(2), leader));
            recorder.pass(12);
            recorder.gateways.stall(NodeId(2));
            recorder.send(0, &format!("RENAME {from} {to}"));
            recorder.pass(QUIET);
        }
        recorder.gateways.stalled.clear();
        recorder.assert_serial(STRINGS);
    }
}

#[test]
fn a_key_does_not_expire_under_a_transaction_that_keeps_it() {
    for (mut gateways, [reader]) in gateway_setups_with_clients(3, [1]) {
        for step in STEPS {
            gateways.call(reader, "SET b 1 PX 40");
            let keeper = interrupt(&mut gateways, &multi("SET a 1; PERSIST b"), step);
            gateways.pass(60);
            // The write to `f` gives the group a log entry that could expire `b`.
            gateways.ask(reader, "SET f 1\r\nEXISTS b");
            gateways.unstall_after(QUIET);
            let (kept, seen) =
                (gateways.await_replies(keeper, 4), gateways.await_replies(reader, 2));
            let left = gateways.say(reader, "EXISTS b");
            let all_agree = kept.ends_with(&left) && seen.ends_with(&left);
            assert!(all_agree, "step {step}: {kept}; {seen}; {left}");
        }
    }
}

#[test]
fn a_scan_finds_locked_keys_and_those_of_an_answered_transaction() {
    const SCAN: &str = "COUNT 1000 MATCH [bc]";
    for (mut gateways, [reader]) in gateway_setups_with_clients(3, [1]) {
        for step in STEPS {
            gateways.say(reader, "DEL a b\r\nSET c 0");
            let writer = interrupt(&mut gateways, "MSET a 1 b 1 c 1", step);
            let is_answered = gateways.heard(writer) == "+OK";
            let (mut cursor, mut found) = ("0".to_owned(), String::new());
            while cursor != "0" || found.is_empty() {
                gateways.ask_and_pass(reader, &format!("SCAN {cursor} {SCAN}"), QUIET);
                let page = gateways.take_replies(reader, 1).unwrap_or_else(|| {
                    gateways.stalled.clear();
                    gateways.await_replies(reader, 1)
                });
                assert!(page.starts_with("*2"), "step {step}: {page}");
                page.split(' ').nth(2).expect("a cursor").clone_into(&mut cursor);
                found += &page;
            }
            let is_complete = found.contains('c') && (found.contains('b') || !is_answered);
            assert!(is_complete, "step {step}: {found}");
            gateways.stalled.clear();
            gateways.settle();
        }
    }
}

#[test]
fn a_native_write_comes_before_a_transaction_or_after_it() {
    for mut gateways in gateway_setups(3) {
        let (reader, group) = (gateways.connect_to(1), owner(&gateways, "b"));
        let mut native = Client::open(&mut gateways.cluster, 1, group);
        let leader = gateways.cluster.leader(group).expect("undisturbed");
        for step in STEPS {
            let writer = interrupt(&mut gateways, &multi("SET a 1; APPEND b t"), step);
            let connection =
                native.send_write(&mut gateways.cluster, leader, OperationKind::Append, "b", b"n");
            gateways.unstall_after(QUIET);
            gateways.settle();
            let reply =
                Client::answer(&mut gateways.cluster, connection, QUIET).expect("it is answered");
            let has_run = reply.answers.iter().any(|(answer, _)| answer.status == Status::Ok);
            let expected = match (has_run, gateways.heard(writer).ends_with(":1")) {
                (false, _) => "$1 t",
                (true, true) => "$2 tn",
                (true, false) => "$2 nt",
            };
            assert_eq!(gateways.say(reader, "GETDEL b"), expected, "step {step}");
        }
    }
}

#[test]
fn no_replica_reads_the_old_value_once_another_group_has_shown_the_new_one() {
    for mut gateways in gateway_setups(3) {
        let (reader, group) = (gateways.connect_to(1), owner(&gateways, "b"));
        let mut native = Client::reader(1, group);
        let get = read_frame(group, "b");
        for step in STEPS {
            gateways.say(reader, "MSET a old b old");
            interrupt(&mut gateways, "MSET a new b new", step);
            gateways.ask_and_pass(reader, "GET a", QUIET);
            let is_shown = gateways.heard(reader) == "$3 new";
            let reads =
                [1, 2, 3].map(|node| native.send(&mut gateways.cluster, NodeId(node), &get));
            gateways.unstall_after(QUIET);
            gateways.settle();
            for read in reads {
                let reply =
                    Client::answer(&mut gateways.cluster, read, QUIET).expect("it is answered");
                let is_old = reply.answers.iter().any(|(_, value)| value == b"old");
                assert!(!(is_shown && is_old), "step {step}");
            }
        }
    }
}

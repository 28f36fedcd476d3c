//! Tests a group that a restore has closed.

use sunstar_base::call::call_of;
use sunstar_base::restore::{LOADING_REPLY, call_in_run};
use sunstar_base::{ClusterVersion, Slot};
use sunstar_txn::{Answer, Step};

use super::cross::{Coordinator, other_slot};
use super::{TestHost, call_op, encode, reply_text, slot};
use crate::{Operation, RESTORE_MARKER, Status};

const SUPERSEDED: &str = "-ERR it was given up, or another restore has begun";

fn home() -> Slot {
    Slot::of_key(RESTORE_MARKER)
}

impl TestHost {
    fn in_run(&mut self, run: u64, slot: Slot, words: &str) -> String {
        reply_text(&self.call_slot(slot, &call_in_run(run, &encode(words))))
    }

    /// Clears the slot of `{t}` as a restore does.
    fn clear_in_run(&mut self, run: u64) -> String {
        let load = call_of([&b"LOADSLOT"[..], b"0", &Self::new().backup_piece()]);
        reply_text(&self.call_slot(slot(), &call_in_run(run, &load)))
    }
}

#[test]
fn one_closed_slot_closes_its_group_until_its_own_run_opens_it() {
    let mut host = TestHost::new();
    host.send("SET {t}a 1");
    assert_eq!(host.in_run(1, other_slot(), "CLOSE"), ":0");
    host.in_run(2, slot(), "OPEN");
    let mut host = host.clone_via_snapshot();
    let (set, put) = (encode("SET {t}a 2"), Operation::Put { key: b"{t}a", value: b"2" });
    for operation in [call_op(&set), put, Operation::Delete { key: b"{t}a" }] {
        assert_eq!(host.apply(operation).status, Status::Restoring);
    }
    assert_eq!(host.read("GET {t}a").0, Status::Restoring);
    host.machine.read_keys([&b"{t}a"[..]].into_iter(), |it| assert_eq!(it, Err(Status::Restoring)));
    assert_eq!(host.machine.closed_slot(), Some((other_slot(), 1)));
    host.in_run(1, slot(), "OPEN");
    host.assert_replies("GET {t}a => $1 1");
}

#[test]
fn a_run_that_was_replaced_or_given_up_changes_nothing() {
    let mut host = TestHost::new();
    host.send("SET {t}a 1");
    for run in [1, 2] {
        host.in_run(run, home(), "CLOSE");
        host.in_run(run, slot(), "CLOSE");
    }
    assert_eq!(host.clear_in_run(1), SUPERSEDED);
    assert_eq!(host.in_run(1, home(), "DEL sunstar:restoring"), SUPERSEDED);
    assert_eq!(host.apply(Operation::Delete { key: RESTORE_MARKER }).number, 1);
    assert_eq!(host.in_run(2, home(), "MARK again"), SUPERSEDED);
    host.in_run(2, home(), "OPEN");
    assert_eq!(host.clear_in_run(2), SUPERSEDED);
    host.assert_replies("GET {t}a => $1 1");
}

#[test]
fn a_slot_closes_only_when_a_committed_transaction_has_run_there() {
    let (mut host, mut leader) = (TestHost::new(), Coordinator::new(5, &["SET {t}a 1", "SET o 1"]));
    leader.prepare(&mut host);
    leader.commit(&mut host);
    host.in_run(1, slot(), "CLOSE");
    let args = &call_in_run(1, &encode("CLOSE"));
    assert_eq!(host.apply(Operation::Call { slot: other_slot(), args }).status, Status::WrongSlot);
    leader.send(&mut host, Step::Run, other_slot());
    assert_eq!(host.in_run(1, other_slot(), "CLOSE"), ":0");
    assert_eq!(host.machine.key_count(), 2);
}

#[test]
fn a_transaction_that_was_aborted_before_a_restore_does_not_commit_after_it() {
    let (mut host, mut leader) = (TestHost::new(), Coordinator::new(5, &["SET {t}a 1", "SET o 1"]));
    leader.prepare(&mut host);
    host.in_run(1, home(), "CLOSE");
    leader.send(&mut host, Step::Resolve, slot());
    leader.send(&mut host, Step::Drop, other_slot());
    host.in_run(1, slot(), "CLOSE");
    assert!(host.clear_in_run(1).starts_with("*3 :0 :0 "), "the records are in no hash");
    host.in_run(1, slot(), "OPEN");
    assert_eq!(leader.send_try_commit(&mut host), Answer::Aborted.to_bytes());
}

#[test]
fn a_blocked_client_gets_what_it_was_served_and_otherwise_stops_waiting() {
    let mut host = TestHost::new();
    host.send("BLOCK START first BLPOP {t}list 0");
    host.send("BLOCK START second BLPOP {t}other 0");
    host.send("RPUSH {t}list x");
    host.in_run(1, home(), "CLOSE");
    assert_eq!(host.send("BLOCK RENEW first BLPOP {t}list 0"), "*2 $7 {t}list $1 x");
    assert_eq!(host.send("BLOCK RENEW second BLPOP {t}other 0"), reply_text(LOADING_REPLY));
}

#[test]
fn a_full_group_closes_and_one_of_version_9_does_not() {
    let mut host = TestHost::new();
    for slot in Slot::all() {
        host.begin_entry_with_limit(|_| 1);
        let args = &call_in_run(1, &encode("CLOSE"));
        assert_eq!(host.apply_in_entry(None, Operation::Call { slot, args }).status, Status::Ok);
    }
    let mut old = TestHost::at_version(ClusterVersion::NINTH);
    assert!(old.in_run(1, slot(), "CLOSE").starts_with("-ERR unknown command"));
}

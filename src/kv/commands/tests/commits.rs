//! Tests that the writes of a committed transaction are not subject to limits.

use sunstar_txn::{Answer, Step, Transaction};

use super::cross::other_slot;
use super::*;
use crate::Limits;

/// More elements than a command could work on before cluster version 4.
const LARGE_ELEMENT_COUNT: usize = 510_000;

impl TestHost {
    /// Prepares `requests` under a range lock on just the slot of key `o`, commits under `limits`, and returns the reply.
    fn commit_in_slot_range(&mut self, requests: &[&str], limits: Limits) -> String {
        let transaction = Transaction { since: 0, ..new_cross_group_txn(1) };
        let requests = encode_all(requests);
        let rest = call_of([&requests[..], &other_slot().number().to_le_bytes()]);
        let receipt = self.call_slot(other_slot(), &[Step::Hold.of(&transaction), rest].concat());
        assert!(
            matches!(Answer::read(&receipt), Some(Answer::Receipt(_))),
            "{}",
            reply_text(&receipt)
        );
        self.machine.set_limits(limits);
        let answer = self.call_slot(other_slot(), &Step::Run.of(&transaction));
        self.machine.set_limits(Limits::STANDARD);
        reply_text(&answer)
    }
}

#[test]
fn a_flush_removes_any_number_of_keys_and_version_4_replays_as_it_ran() {
    let (old, new) = (ClusterVersion::FOURTH, ClusterVersion::NEWEST);
    let cases = [(old, false, LARGE_ELEMENT_COUNT), (new, false, 0), (new, true, 0)];
    for (version, is_local, left) in cases {
        let mut host = TestHost::at_version(version);
        host.in_other_slot("SET o stays");
        host.in_other_slot("MOVE o 1");
        for first in (0..LARGE_ELEMENT_COUNT).step_by(LARGE_ELEMENT_COUNT / 5) {
            let pairs = (first..first + LARGE_ELEMENT_COUNT / 5)
                .flat_map(|it| [format!("{{o}}{it}"), "1".into()]);
            let call = [call_of(["MSET"]), call_of(pairs)].concat();
            host.apply(Operation::Call { slot: other_slot(), args: &call });
        }
        if is_local {
            let flush = call_of(["KEYSPACE", "FLUSHDB"]);
            let local =
                |call: &[u8]| [&Step::Local.head()[..], &call_of(["ACROSS"]), call].concat();
            let exec = local(&call_of([&b"EXEC"[..], b"0", &flush]));
            let answer = host.call_slot(slot(), &exec);
            assert_eq!(answer, Answer::Foreign.to_bytes(), "its journal is too long");
            let done = Answer::Committed(Vec::new(), b"+OK\r\n");
            assert_eq!(host.call_slot(slot(), &local(&flush)), done.to_bytes());
        } else {
            assert_eq!(host.commit_in_slot_range(&["KEYSPACE FLUSHDB"], Limits::STANDARD), "+OK");
        }
        assert_eq!(host.machine.key_count(), 1 + left as u64, "version {version}");
    }
}

#[test]
fn large_committed_write_matches_its_prepared_reply() {
    let mut host = TestHost::new();
    host.in_other_slot("RPUSH o a b");
    let sort =
        format!("SORT o BY nosort{} STORE {{o}}copy", " GET #".repeat(LARGE_ELEMENT_COUNT / 2));
    assert_eq!(host.commit_in_slot_range(&[&sort, "DEL o"], Limits::STANDARD), "+OK");
    assert_eq!(host.in_other_slot("LLEN {o}copy"), format!(":{LARGE_ELEMENT_COUNT}"));
}

#[test]
fn serving_waiters_does_not_undo_a_commit() {
    let mut host = TestHost::new();
    host.in_other_slot("BLOCK START 1 BLPOP o 0");
    let limits = Limits { work_max: 10, ..Limits::STANDARD };
    assert_eq!(host.commit_in_slot_range(&["RPUSH o a b"], limits), "+OK");
    assert_eq!(host.in_other_slot("BLOCK RENEW 1 BLPOP o 0"), "*2 $1 o $1 a");
}

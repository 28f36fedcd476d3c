//! Tests the lock table by sending calls directly to one state machine that has all slots.

use sunstar_txn::locks::{
    ACQUIRE_REPLY_PREFIX, LOCK_AVAILABLE_REPLY, LockOp, OVERDUE_LOCK_REPLY_PREFIX,
    WAIT_REPLY_PREFIX,
};
use sunstar_txn::{Answer, Step, Transaction};

use super::cross::other_slot;
use super::*;
use crate::{KeyLock, LockMode, WaitNotice, lock_for_key};

/// Builds the `LOCKS TAKE` call that locks `keys` for pipeline `nonce`.
pub(super) fn encode_lock_call(nonce: u64, keys: &[&str]) -> Vec<u8> {
    let lock = |key: &&str| {
        lock_for_key(Slot::of_key(key.as_bytes()), key.as_bytes(), LockMode::Exclusive)
    };
    let (mut locks, mut bytes) = (keys.iter().map(lock).collect(), Vec::new());
    KeyLock::normalize(&mut locks);
    KeyLock::encode_list(&locks, &mut bytes);
    LockOp::Acquire.encode(&[&nonce.to_le_bytes(), &(u64::MAX - 1).to_le_bytes(), &bytes, &[]])
}

fn test_transaction(since: u64) -> Transaction {
    Transaction { lease_ms: 2_000, ..new_cross_group_txn(since) }
}

/// Test helpers that take and release locks, all in the slot of the key `o`.
impl TestHost {
    /// Prepares one command. On a conflict, the error says whether the transaction must yield to an older one.
    fn prepare_txn(&mut self, since: u64, words: &str) -> Result<(), bool> {
        let requests = call_of([call_of([encode(words)])]);
        let call = [Step::Hold.of(&test_transaction(since)), requests].concat();
        match Answer::read(&self.call_slot(other_slot(), &call)) {
            Some(Answer::Receipt(_)) => Ok(()),
            Some(Answer::Busy(must_yield)) => Err(must_yield),
            answer => panic!("{answer:?}"),
        }
    }

    /// Commits a prepared transaction, and returns the wakeup IDs of the clients that its released locks woke.
    fn commit_prepared(&mut self, since: u64) -> Vec<u64> {
        self.call_slot(other_slot(), &Step::Run.of(&test_transaction(since)));
        let wakeups = self.machine.take_wakeups().into_iter();
        wakeups.filter(|it| it.1 == LOCK_AVAILABLE_REPLY).map(|it| it.0).collect()
    }

    /// Sends a command that conflicts with a lock, then joins the lock queue or renews its entry.
    fn queue_for_lock(&mut self, words: &str) -> Vec<u8> {
        let refusal = self.apply(Operation::Call { slot: other_slot(), args: &encode(words) });
        assert_eq!(refusal.status, Status::WrongSlot, "{words}");
        let call =
            LockOp::QueueUntilUnlocked.encode(&[&[7; 8], &refusal.reply.expect("what it wants")]);
        self.call_slot(other_slot(), &call)
    }

    fn try_lock(&mut self, nonce: u64, keys: &[&str]) -> bool {
        self.call_slot(other_slot(), &encode_lock_call(nonce, keys)) == ACQUIRE_REPLY_PREFIX
    }
}

#[test]
fn lock_covers_only_its_keys_even_absent_ones_across_snapshots() {
    let mut host = TestHost::new();
    assert!(host.prepare_txn(2, "SET {o}a 1").is_ok() && host.try_lock(9, &["{o}b", "c"]));
    let mut host = host.clone_via_snapshot();
    let served = ["{o}a", "{o}b", "c", "{o}d", "{c}d"].map(|key| host.serves_key(key));
    assert_eq!(served, [false, false, false, true, true]);
    let tries = [(1, "GET {o}a"), (3, "GET {o}a"), (3, "GET {o}b"), (3, "SET {o}d 2")];
    let outcomes = tries.map(|(since, words)| host.prepare_txn(since, words));
    assert_eq!(outcomes, [Err(false), Err(true), Err(false), Ok(())]);
    assert_eq!(host.incr_in_pipeline(9, "c"), ":1");
    for since in [3, 2] {
        host.commit_prepared(since);
    }
    assert_eq!([host.in_other_slot("INCR {o}a"), host.in_other_slot("INCR {o}d")], [":2", ":3"]);
}

#[test]
fn readers_share_a_lock_until_expiry_and_other_keys_expire() {
    let mut host = TestHost::new();
    host.in_other_slot("SET {o}a 1 PX 100");
    host.in_other_slot("SET {o}b 1 PX 200");
    assert_eq!([1, 2].map(|since| host.prepare_txn(since, "GET {o}a")), [Ok(()); 2]);
    assert_eq!(host.in_other_slot("STRLEN {o}a"), ":1");
    assert_eq!(host.prepare_txn(3, "DEL {o}a"), Err(true));
    host.now_ms += 300;
    host.in_other_slot("DEL {o}c");
    assert_eq!((host.machine.key_count(), host.machine.next_expiry()), (1, None));
    assert!(host.machine.get(b"{o}a").is_err(), "the transactions have seen it");
}

#[test]
fn release_wakes_a_queued_command_before_any_new_lock() {
    let mut host = TestHost::new();
    host.prepare_txn(5, "INCR {o}a").unwrap();
    let token = WaitNotice::read(&host.queue_for_lock("DEL {o}a {o}b")).expect("it waits").token;
    assert_eq!((host.prepare_txn(1, "INCR {o}b"), host.try_lock(9, &["{o}b"])), (Err(true), false));
    assert_eq!(
        (host.commit_prepared(5), host.prepare_txn(1, "INCR {o}a")),
        (vec![token], Err(true))
    );
    assert_eq!(host.in_other_slot("DEL {o}a {o}b"), ":1");
    host.call_slot(other_slot(), &LockOp::LeaveQueue.encode(&[&[7; 8]]));
    assert_eq!(host.prepare_txn(1, "INCR {o}a"), Ok(()));
}

#[test]
fn command_queued_behind_a_long_lock_frees_its_other_keys() {
    let mut host = TestHost::new();
    host.prepare_txn(5, "INCR {o}a").unwrap();
    let overdue = [0, 1_000, 1_000].map(|pause| {
        host.now_ms += pause;
        let answer = host.queue_for_lock("DEL {o}a {o}b");
        assert!(answer.starts_with(WAIT_REPLY_PREFIX));
        answer.starts_with(OVERDUE_LOCK_REPLY_PREFIX)
    });
    assert_eq!((overdue, host.prepare_txn(6, "INCR {o}b")), ([false, false, true], Ok(())));
}

#[test]
fn pipeline_lock_expires_only_when_unused() {
    let mut host = TestHost::new();
    assert!(host.try_lock(1, &["a"]));
    for count in 1..=5 {
        host.now_ms += 1_500;
        assert_eq!(host.incr_in_pipeline(1, "a"), format!(":{count}"));
    }
    host.now_ms += 2_000;
    assert!(host.incr_in_pipeline(1, "a").starts_with("-TRYAGAIN") && host.serves_key("a"));
}

#[test]
fn overlapping_locks_do_not_starve_a_slot_migration() {
    let (mut host, slot) = (TestHost::new(), Slot::of_key(b"a"));
    assert!(host.try_lock(1, &["{a}1"]) && host.machine.freeze_slot(slot).is_err());
    host.try_lock(2, &["{a}2"]);
    host.call_slot(other_slot(), &Step::Release.of_claim(1));
    assert!(host.machine.freeze_slot(slot).is_ok());
    assert_eq!(host.machine.tables().slot_totals(slot).1, 0);
}

#[test]
fn unused_reservation_passes_to_the_next_watcher() {
    let mut host = TestHost::new();
    for (id, start_time) in [(b"1", [1; 8]), (b"2", [2; 8])] {
        let watch = LockOp::Wait.encode(&[id, &start_time, &[9; 8], b"BLPOP", b"o", b"0"]);
        assert!(host.call_slot(other_slot(), &watch).starts_with(WAIT_REPLY_PREFIX));
    }
    host.in_other_slot("RPUSH o x");
    let mut woken = Vec::new();
    for id in [b"1", b"2"] {
        woken.push(host.machine.take_wakeups());
        assert!(!host.serves_key("o"));
        host.call_slot(other_slot(), &LockOp::CancelWait.encode(&[id]));
    }
    assert!(woken.iter().all(|it| it.len() == 1) && woken[0] != woken[1], "{woken:?}");
    assert_eq!(host.in_other_slot("LLEN o"), ":1");
}

/// If each reader that stops waiting woke the others, one `XADD` would take time quadratic in the readers.
#[test]
fn a_reader_that_leaves_wakes_no_other_again() {
    let (mut host, ids) = (TestHost::new(), [b"1", b"2", b"3"]);
    for id in ids {
        let read: [&[u8]; 6] = [b"XREAD", b"BLOCK", b"0", b"STREAMS", b"o", b"0"];
        let words = [&[&id[..], &[1; 8], &[9; 8]], &read[..]].concat();
        let reply = host.call_slot(other_slot(), &LockOp::Wait.encode(&words));
        assert!(reply.starts_with(WAIT_REPLY_PREFIX));
    }
    host.in_other_slot("XADD o 1-1 f v");
    assert_eq!(host.machine.take_wakeups().len(), ids.len());
    for id in ids {
        host.call_slot(other_slot(), &LockOp::CancelWait.encode(&[id]));
        assert_eq!(host.machine.take_wakeups(), []);
    }
    assert_eq!(host.in_other_slot("DEL o"), ":1");
}

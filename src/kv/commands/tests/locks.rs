//! Tests the lock table by sending calls directly to one state machine that has all slots.

use sunstar_txn::locks::{ACQUIRED_PREFIX, FREE, LEASE_OVERDUE_PREFIX, LockOp, WAITING_PREFIX};
use sunstar_txn::{Answer as Told, Step, Transaction};

use super::cross::other;
use super::*;
use crate::{KeyLock, LockMode, WaitNotice, lock_for_key};

/// Builds the `LOCKS TAKE` call that locks `keys` for pipeline `nonce`.
pub(super) fn lock_call(nonce: u64, keys: &[&str]) -> Vec<u8> {
    let lock = |key: &&str| {
        lock_for_key(Slot::of_key(key.as_bytes()), key.as_bytes(), LockMode::Exclusive)
    };
    let (mut locks, mut bytes) = (keys.iter().map(lock).collect(), Vec::new());
    KeyLock::normalize(&mut locks);
    KeyLock::write_list(&locks, &mut bytes);
    LockOp::Lock.encode(&[&nonce.to_le_bytes(), &(u64::MAX - 1).to_le_bytes(), &bytes, &[]])
}

fn test_transaction(since: u64) -> Transaction {
    Transaction { lease_ms: 2_000, ..transaction(since) }
}

/// Test helpers that take and release locks, all in the slot of the key `o`.
impl TestHost {
    /// Prepares one command. On a conflict, the error says whether the transaction must yield to an older one.
    fn prepare(&mut self, since: u64, words: &str) -> Result<(), bool> {
        let requests = call_of([call_of([encode(words)])]);
        let call = [Step::Hold.of(&test_transaction(since)), requests].concat();
        match Told::read(&self.step(other(), &call)) {
            Some(Told::Receipt(_)) => Ok(()),
            Some(Told::Busy(must_yield)) => Err(must_yield),
            answer => panic!("{answer:?}"),
        }
    }

    /// Commits a prepared transaction, and returns the tokens of the lock waiters that it woke.
    fn run_prepared(&mut self, since: u64) -> Vec<u64> {
        self.step(other(), &Step::Run.of(&test_transaction(since)));
        self.machine.take_wakeups().into_iter().filter(|it| it.1 == FREE).map(|it| it.0).collect()
    }

    /// Sends a command that conflicts with a lock, then joins the lock queue or renews its entry.
    fn queue_for_lock(&mut self, words: &str) -> Vec<u8> {
        let refusal = self.apply(Operation::Call { slot: other(), call: &encode(words) });
        assert_eq!(refusal.status, Status::WrongSlot, "{words}");
        let call = LockOp::Enqueue.encode(&[&[7; 8], &refusal.reply.expect("what it wants")]);
        self.step(other(), &call)
    }

    fn try_lock(&mut self, nonce: u64, keys: &[&str]) -> bool {
        self.step(other(), &lock_call(nonce, keys)) == ACQUIRED_PREFIX
    }
}

#[test]
fn lock_covers_only_its_keys_even_absent_ones_across_snapshots() {
    let mut host = TestHost::new();
    assert!(host.prepare(2, "SET {o}a 1").is_ok() && host.try_lock(9, &["{o}b", "c"]));
    let mut host = host.clone_via_snapshot();
    let served = ["{o}a", "{o}b", "c", "{o}d", "{c}d"].map(|key| host.is_served(key));
    assert_eq!(served, [false, false, false, true, true]);
    let tries = [(1, "GET {o}a"), (3, "GET {o}a"), (3, "GET {o}b"), (3, "SET {o}d 2")];
    let outcomes = tries.map(|(since, words)| host.prepare(since, words));
    assert_eq!(outcomes, [Err(false), Err(true), Err(false), Ok(())]);
    assert_eq!(host.incr_in_pipeline(9, "c"), ":1");
    for since in [3, 2] {
        host.run_prepared(since);
    }
    assert_eq!([host.send_remote("INCR {o}a"), host.send_remote("INCR {o}d")], [":2", ":3"]);
}

#[test]
fn readers_share_a_lock_until_expiry_and_other_keys_expire() {
    let mut host = TestHost::new();
    host.send_remote("SET {o}a 1 PX 100");
    host.send_remote("SET {o}b 1 PX 200");
    assert_eq!([1, 2].map(|since| host.prepare(since, "GET {o}a")), [Ok(()); 2]);
    assert_eq!(host.send_remote("STRLEN {o}a"), ":1");
    assert_eq!(host.prepare(3, "DEL {o}a"), Err(true));
    host.now_ms += 300;
    host.send_remote("DEL {o}c");
    assert_eq!((host.machine.key_count(), host.machine.next_expiry()), (1, None));
    assert!(host.machine.get(b"{o}a").is_err(), "the transactions have seen it");
}

#[test]
fn release_wakes_a_queued_command_before_any_new_lock() {
    let mut host = TestHost::new();
    host.prepare(5, "INCR {o}a").unwrap();
    let token = WaitNotice::read(&host.queue_for_lock("DEL {o}a {o}b")).expect("it waits").token;
    assert_eq!((host.prepare(1, "INCR {o}b"), host.try_lock(9, &["{o}b"])), (Err(true), false));
    assert_eq!((host.run_prepared(5), host.prepare(1, "INCR {o}a")), (vec![token], Err(true)));
    assert_eq!(host.send_remote("DEL {o}a {o}b"), ":1");
    host.step(other(), &LockOp::LeaveQueue.encode(&[&[7; 8]]));
    assert_eq!(host.prepare(1, "INCR {o}a"), Ok(()));
}

#[test]
fn command_queued_behind_a_long_lock_frees_its_other_keys() {
    let mut host = TestHost::new();
    host.prepare(5, "INCR {o}a").unwrap();
    let overdue = [0, 1_000, 1_000].map(|pause| {
        host.now_ms += pause;
        let answer = host.queue_for_lock("DEL {o}a {o}b");
        assert!(answer.starts_with(WAITING_PREFIX));
        answer.starts_with(LEASE_OVERDUE_PREFIX)
    });
    assert_eq!((overdue, host.prepare(6, "INCR {o}b")), ([false, false, true], Ok(())));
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
    assert!(host.incr_in_pipeline(1, "a").starts_with("-TRYAGAIN") && host.is_served("a"));
}

#[test]
fn overlapping_locks_do_not_starve_a_slot_migration() {
    let (mut host, slot) = (TestHost::new(), Slot::of_key(b"a"));
    assert!(host.try_lock(1, &["{a}1"]) && host.machine.freeze_slot(slot).is_err());
    host.try_lock(2, &["{a}2"]);
    host.step(other(), &Step::Release.of_claim(1));
    assert!(host.machine.freeze_slot(slot).is_ok());
    assert_eq!(host.machine.tables().slot_totals(slot).1, 0);
}

#[test]
fn unused_reservation_passes_to_the_next_watcher() {
    let mut host = TestHost::new();
    for (id, start_time) in [(b"1", [1; 8]), (b"2", [2; 8])] {
        let watch = LockOp::Watch.encode(&[id, &start_time, &[9; 8], b"BLPOP", b"o", b"0"]);
        assert!(host.step(other(), &watch).starts_with(WAITING_PREFIX));
    }
    host.send_remote("RPUSH o x");
    let mut woken = Vec::new();
    for id in [b"1", b"2"] {
        woken.push(host.machine.take_wakeups());
        assert!(!host.is_served("o"));
        host.step(other(), &LockOp::Unwatch.encode(&[id]));
    }
    assert!(woken.iter().all(|it| it.len() == 1) && woken[0] != woken[1], "{woken:?}");
    assert_eq!(host.send_remote("LLEN o"), ":1");
}

/// If each reader that stops waiting woke the others, one `XADD` would take time quadratic in the readers.
#[test]
fn a_reader_that_leaves_wakes_no_other_again() {
    let (mut host, ids) = (TestHost::new(), [b"1", b"2", b"3"]);
    for id in ids {
        let read: [&[u8]; 6] = [b"XREAD", b"BLOCK", b"0", b"STREAMS", b"o", b"0"];
        let words = [&[&id[..], &[1; 8], &[9; 8]], &read[..]].concat();
        assert!(host.step(other(), &LockOp::Watch.encode(&words)).starts_with(WAITING_PREFIX));
    }
    host.send_remote("XADD o 1-1 f v");
    assert_eq!(host.machine.take_wakeups().len(), ids.len());
    for id in ids {
        host.step(other(), &LockOp::Unwatch.encode(&[id]));
        assert_eq!(host.machine.take_wakeups(), []);
    }
    assert_eq!(host.send_remote("DEL o"), ":1");
}

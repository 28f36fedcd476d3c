//! The lock table, by calls that are sent by hand to one machine that has all slots.

use sunstar_txn::locks::{FREE, OVERDUE, TAKEN, Verb, WAITING};
use sunstar_txn::{Answer as Told, Step, Transaction};

use super::cross::other;
use super::*;
use crate::{KeyLock, LockMode, Notice, lock_of};

/// A pipeline's call for these keys.
pub(super) fn take(nonce: u64, keys: &[&str]) -> Vec<u8> {
    let lock =
        |key: &&str| lock_of(Slot::of_key(key.as_bytes()), key.as_bytes(), LockMode::Exclusive);
    let (mut locks, mut bytes) = (keys.iter().map(lock).collect(), Vec::new());
    KeyLock::normalize(&mut locks);
    KeyLock::write_list(&locks, &mut bytes);
    Verb::Take.call(&[&nonce.to_le_bytes(), &(u64::MAX - 1).to_le_bytes(), &bytes, &[]])
}

fn transaction(since: u64) -> Transaction {
    Transaction { since, nonce: since, home: slot(), fence: 0, lease_ms: 2_000, joins: 0 }
}

/// All calls go to the slot of `o`.
impl Host {
    /// Fails with whether the transaction has to give way.
    fn prepare(&mut self, since: u64, words: &str) -> Result<(), bool> {
        let requests = call_of([call_of([call_of(words.split(' '))])]);
        match Told::read(
            &self.step(other(), &[Step::Hold.of(&transaction(since)), requests].concat()),
        ) {
            Some(Told::Receipt(_)) => Ok(()),
            Some(Told::Busy(must_yield)) => Err(must_yield),
            told => panic!("{told:?}"),
        }
    }

    /// Returns the tokens of those who are woken.
    fn run_prepared(&mut self, since: u64) -> Vec<u64> {
        self.step(other(), &Step::Run.of(&transaction(since)));
        self.machine.take_served().into_iter().filter(|it| it.1 == FREE).map(|it| it.0).collect()
    }

    /// Sends a command that meets a lock, and then takes or renews its place.
    fn queue(&mut self, words: &str) -> Vec<u8> {
        let refusal =
            self.entry(Operation::Call { slot: other(), call: &call_of(words.split(' ')) });
        assert_eq!(refusal.status, Status::WrongSlot, "{words}");
        self.step(other(), &Verb::Queue.call(&[&[7; 8], &refusal.reply.expect("what it wants")]))
    }

    fn takes(&mut self, nonce: u64, keys: &[&str]) -> bool {
        self.step(other(), &take(nonce, keys)) == TAKEN
    }
}

#[test]
fn a_lock_closes_only_its_keys_also_if_they_are_absent_and_after_a_snapshot() {
    let mut host = Host::new();
    assert!(host.prepare(2, "SET {o}a 1").is_ok() && host.takes(9, &["{o}b", "c"]));
    let mut host = host.restored();
    assert_eq!(
        ["{o}a", "{o}b", "c", "{o}d", "{c}d"].map(|key| host.is_served(key)),
        [false, false, false, true, true]
    );
    let tries = [(1, "GET {o}a"), (3, "GET {o}a"), (3, "GET {o}b"), (3, "SET {o}d 2")];
    assert_eq!(
        tries.map(|(since, words)| host.prepare(since, words)),
        [Err(false), Err(true), Err(false), Ok(())]
    );
    assert_eq!(host.within(9, "c"), ":1");
    for since in [3, 2] {
        host.run_prepared(since);
    }
    assert_eq!([host.there("INCR {o}a"), host.there("INCR {o}d")], [":2", ":3"]);
}

#[test]
fn readers_share_a_key_until_it_is_due_and_its_neighbours_expire() {
    let mut host = Host::new();
    host.there("SET {o}a 1 PX 100");
    host.there("SET {o}b 1 PX 200");
    assert_eq!([1, 2].map(|since| host.prepare(since, "GET {o}a")), [Ok(()); 2]);
    assert_eq!(
        (host.there("STRLEN {o}a"), host.prepare(3, "DEL {o}a")),
        (":1".to_owned(), Err(true))
    );
    host.now_ms += 300;
    host.there("DEL {o}c");
    assert_eq!((host.machine.keys(), host.machine.next_expiry()), (1, None));
    assert!(host.machine.get(b"{o}a").is_err(), "the transactions have seen it");
}

#[test]
fn the_release_wakes_a_command_and_no_lock_passes_it() {
    let mut host = Host::new();
    host.prepare(5, "INCR {o}a").unwrap();
    let token = Notice::read(&host.queue("DEL {o}a {o}b")).expect("it waits").token;
    assert_eq!((host.prepare(1, "INCR {o}b"), host.takes(9, &["{o}b"])), (Err(true), false));
    assert_eq!((host.run_prepared(5), host.prepare(1, "INCR {o}a")), (vec![token], Err(true)));
    assert_eq!(host.there("DEL {o}a {o}b"), ":1");
    host.step(other(), &Verb::Leave.call(&[&[7; 8]]));
    assert_eq!(host.prepare(1, "INCR {o}a"), Ok(()));
}

#[test]
fn a_command_behind_a_lock_that_lasts_lets_its_other_keys_go() {
    let mut host = Host::new();
    host.prepare(5, "INCR {o}a").unwrap();
    let overdue = [0, 1_000, 1_000].map(|pause| {
        host.now_ms += pause;
        let answer = host.queue("DEL {o}a {o}b");
        assert!(answer.starts_with(WAITING));
        answer.starts_with(OVERDUE)
    });
    assert_eq!((overdue, host.prepare(6, "INCR {o}b")), ([false, false, true], Ok(())));
}

#[test]
fn a_pipeline_s_lock_lapses_only_when_it_is_not_used() {
    let mut host = Host::new();
    assert!(host.takes(1, &["a"]));
    for count in 1..=5 {
        host.now_ms += 1_500;
        assert_eq!(host.within(1, "a"), format!(":{count}"));
    }
    host.now_ms += 2_000;
    assert!(host.within(1, "a").starts_with("-TRYAGAIN") && host.is_served("a"));
}

#[test]
fn a_slot_leaves_although_its_locks_would_overlap_for_ever() {
    let (mut host, slot) = (Host::new(), Slot::of_key(b"a"));
    assert!(host.takes(1, &["{a}1"]) && host.machine.freeze_slot(slot).is_err());
    host.takes(2, &["{a}2"]);
    host.step(other(), &Step::Release.of_claim(1));
    assert!(host.machine.freeze_slot(slot).is_ok());
    assert_eq!(host.machine.tables().slot_sums(slot).1, 0);
}

#[test]
fn a_key_that_was_reserved_in_vain_passes_to_the_next_watcher() {
    let mut host = Host::new();
    for (id, since) in [(b"1", [1; 8]), (b"2", [2; 8])] {
        let answer =
            host.step(other(), &Verb::Watch.call(&[id, &since, &[9; 8], b"BLPOP", b"o", b"0"]));
        assert!(answer.starts_with(WAITING));
    }
    host.there("RPUSH o x");
    let mut woken = Vec::new();
    for id in [b"1", b"2"] {
        woken.push(host.machine.take_served());
        assert!(!host.is_served("o"));
        host.step(other(), &Verb::Unwatch.call(&[id]));
    }
    assert!(woken.iter().all(|it| it.len() == 1) && woken[0] != woken[1], "{woken:?}");
    assert_eq!(host.there("LLEN o"), ":1");
}

/// Otherwise the work for one entry grows with the square of the readers.
#[test]
fn a_reader_that_leaves_wakes_no_other_again() {
    let (mut host, ids) = (Host::new(), [b"1", b"2", b"3"]);
    for id in ids {
        let read: [&[u8]; 6] = [b"XREAD", b"BLOCK", b"0", b"STREAMS", b"o", b"0"];
        let words = [&[&id[..], &[1; 8], &[9; 8]], &read[..]].concat();
        assert!(host.step(other(), &Verb::Watch.call(&words)).starts_with(WAITING));
    }
    host.there("XADD o 1-1 f v");
    assert_eq!(host.machine.take_served().len(), ids.len());
    for id in ids {
        host.step(other(), &Verb::Unwatch.call(&[id]));
        assert_eq!(host.machine.take_served(), []);
    }
    assert_eq!(host.there("DEL o"), ":1");
}

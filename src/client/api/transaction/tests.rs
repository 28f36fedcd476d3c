//! Tests the calls that a transaction sends, and the result that it reports, when steps fail.

use std::ops::ControlFlow;

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::{Micros, Time};

use super::{Attempt, Commit, Exchange, RetryState, TransactionError, TxnResult, WatchedRead};
use crate::{Answer, ClientError, Doubt, Effect, Place, Rejection};

type CannedReply = Result<&'static str, ClientError>;

const UNKNOWN_OUTCOME: ClientError = ClientError::Unknown(Doubt::TimedOut);
const MEMORY_FULL: ClientError = ClientError::Rejected(Rejection::MemoryFull);
const LOCK_TIMEOUT: Micros = Micros::from_secs(4);

/// Asserts that `exchange` sends exactly the calls in `script`, and answers each after the lock timeout.
fn expect_calls(exchange: &mut impl Exchange, script: &[(&str, CannedReply)]) {
    let mut script = script.iter();
    while let Some(round) = exchange.round() {
        for call in round.calls {
            let (name, reply) = script.next().expect("no further call");
            assert_eq!(arguments_of(&call.bytes).unwrap()[0], name.as_bytes());
            let (effect, place) = (Effect::Done, Place::default());
            let outcome =
                reply.map(|value| Answer { effect, number: 0, value: value.into(), place });
            exchange.take(call.slot, outcome, Time(0) + LOCK_TIMEOUT);
        }
    }
    assert_eq!(script.next(), None);
}

/// Reads the absent key `a`, and commits a write of `key`.
fn read_and_commit(key: &str, wants_writes: bool, script: &[(&str, CannedReply)]) -> TxnResult {
    let mut attempt = Attempt::default();
    let (absent, mark) = (Ok("*1\r\n_\r\n"), Ok("*1\r\n$3\r\n7.0\r\n"));
    let mut read = WatchedRead::begin(&mut attempt, call_of(["GET", "a"])).unwrap();
    expect_calls(&mut read, &[("VERSION", absent), ("WATCH", mark), ("GET", Ok("_\r\n"))]);
    attempt.queue(call_of(["SET", key, "1"]));
    let mut commit = Commit::begin(attempt, wants_writes, Time(0), LOCK_TIMEOUT);
    expect_calls(&mut commit, script);
    commit.into_result()
}

#[test]
fn unwatch_is_sent_only_if_exec_definitely_did_not_run() {
    let release = ("UNWATCH", Ok("+OK\r\n"));
    assert_eq!(read_and_commit("a", false, &[release]), Ok(Vec::new()));
    let aborted = [("EXEC", Ok("_\r\n"))];
    assert_eq!(read_and_commit("a", true, &aborted), Err(TransactionError::Contended));
    for (key, name) in [("a", "EXEC"), ("b", "CROSS")] {
        let rejected = [(name, Err(MEMORY_FULL)), release];
        assert_eq!(read_and_commit(key, true, &rejected), Err(MEMORY_FULL.into()));
        let unanswered = [(name, Err(UNKNOWN_OUTCOME))];
        assert_eq!(read_and_commit(key, true, &unanswered), Err(UNKNOWN_OUTCOME.into()));
    }
}

#[test]
fn no_slot_is_locked_while_a_write_only_group_is_down() {
    let mut attempt = Attempt::default();
    for key in ["a", "b", "c"] {
        attempt.queue(call_of(["SET", key, "1"]));
    }
    let mut commit = Commit::begin(attempt, true, Time(0), LOCK_TIMEOUT);
    let calls = commit.round().unwrap().calls;
    let [home, healthy, down] = [0, 1, 2].map(|at| calls[at].slot);
    let answer =
        |value| Ok(Answer { effect: Effect::Done, number: 0, value, place: Place::default() });
    let needs = sunstar_txn::Answer::Needs(0, vec![(healthy, b""), (down, b"")]);
    let silence = ClientError::Rejected(Rejection::NoLeader);
    commit.take(home, answer(needs.to_bytes()), Time(0));
    commit.take(healthy, answer(b"*1\r\n_\r\n".to_vec()), Time(0));
    commit.take(down, Err(silence), Time(0));
    assert!(commit.round().is_none());
    assert_eq!(commit.into_result(), Err(silence.into()));
}

#[test]
fn a_failed_read_never_makes_the_outcome_unknown() {
    let mut attempt = Attempt::default();
    let mut reading = WatchedRead::begin(&mut attempt, call_of(["GET", "a"])).unwrap();
    expect_calls(&mut reading, &[("VERSION", Ok("*1\r\n_\r\n")), ("WATCH", Err(UNKNOWN_OUTCOME))]);
    assert_eq!(reading.into_answer(), Err(ClientError::Rejected(Rejection::TimedOut).into()));
}

#[test]
fn an_unknown_outcome_is_not_retried() {
    let mut retries = RetryState::new(Time(0), Micros(u64::MAX));
    let mut finish =
        |error| retries.finish_attempt(Ok::<_, TransactionError>(()), Err(error), Time(0));
    assert!(finish(TransactionError::Contended).is_continue());
    assert_eq!(finish(UNKNOWN_OUTCOME.into()), ControlFlow::Break(Err(UNKNOWN_OUTCOME.into())));
}

/// The client's transactions reject scripts, because groups run scripts inside them only for cluster version 4.
#[test]
fn no_script_gets_into_a_transaction() {
    for line in [
        "EVAL source 1 k",
        "EVALSHA name 1 k",
        "FCALL name 1 k",
        "RUN flags grants name source 1 k",
        "RUN_RO flags grants name source 1 k",
        "ONCE k token 1 RUN flags grants name source 1 k",
        "EXEC 1 k sign",
    ] {
        let mut attempt = Attempt::default();
        attempt.queue(call_of(line.split(' ')));
        assert!(matches!(attempt.failure, Some(TransactionError::Unsupported(_))), "{line}");
        assert!(attempt.queued_calls.is_empty(), "{line}");
    }
}

#[test]
fn a_transaction_that_meets_a_lock_queues_with_the_age_that_the_group_tells() {
    let mut attempt = Attempt::default();
    for key in ["a", "b"] {
        attempt.queue(call_of(["SET", key, "1"]));
    }
    let mut commit = Commit::begin(attempt, true, Time(0), LOCK_TIMEOUT);
    let busy = [&[5, 1][..], &[7; 16]].concat();
    for value in [busy, b"*2\r\n$1\r\n9\r\n$4\r\n5000\r\n".to_vec()] {
        let slot = commit.round().expect("a call").calls[0].slot;
        let answer = Answer { effect: Effect::Done, number: 0, value, place: Place::default() };
        commit.take(slot, Ok(answer), Time(1_000));
    }
    let queueing = &commit.round().expect("it queues").calls[0].bytes;
    let words = arguments_of(queueing).unwrap();
    let ticket = u64::from_le_bytes(words[words.len() - 2].try_into().unwrap());
    assert_eq!(ticket >> 11, 9_004_000, "the group's time, less the time that has passed");
}

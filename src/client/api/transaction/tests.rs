//! What is sent, and what the caller is told, when steps fail.

use std::ops::ControlFlow;

use sunstar_base::call::{arguments_of, call_of};
use sunstar_base::{Micros, Time, WallTime};

use super::{Attempt, Commit, Exchange, Reading, Retries, TransactionError, Verdict};
use crate::{Answer, ClientError, Doubt, Effect, Place, Rejection};

type Told = Result<&'static str, ClientError>;

const UNKNOWN: ClientError = ClientError::Unknown(Doubt::TimedOut);
const FULL: ClientError = ClientError::Rejected(Rejection::MemoryFull);
const PATIENCE: Micros = Micros::from_secs(4);

/// Expects exactly these calls, by name, and gives each its outcome when the patience is over.
fn play(exchange: &mut impl Exchange, script: &[(&str, Told)]) {
    let mut script = script.iter();
    while let Some(round) = exchange.round() {
        for call in round.calls {
            let (name, told) = script.next().expect("no further call");
            assert_eq!(arguments_of(&call.bytes).unwrap()[0], name.as_bytes());
            let (effect, place) = (Effect::Done, Place::default());
            let outcome =
                told.map(|value| Answer { effect, number: 0, value: value.into(), place });
            exchange.take(call.slot, outcome, Time(0) + PATIENCE);
        }
    }
    assert_eq!(script.next(), None);
}

/// Reads the absent key `a`, and commits a write of `key`.
fn commit(key: &str, wants_writes: bool, script: &[(&str, Told)]) -> Verdict {
    let mut attempt = Attempt::default();
    play(
        &mut Reading::begin(&mut attempt, call_of(["GET", "a"])).unwrap(),
        &[
            ("VERSION", Ok("*1\r\n_\r\n")),
            ("WATCH", Ok("*1\r\n$3\r\n7.0\r\n")),
            ("GET", Ok("_\r\n")),
        ],
    );
    attempt.queue(call_of(["SET", key, "1"]));
    let mut commit = Commit::begin(attempt, wants_writes, Time(0), WallTime(0), PATIENCE);
    play(&mut commit, script);
    commit.finish()
}

#[test]
fn a_mark_is_released_only_if_the_commit_certainly_has_not() {
    let release = ("UNWATCH", Ok("+OK\r\n"));
    assert_eq!(commit("a", false, &[release]), Ok(Vec::new()));
    assert_eq!(commit("a", true, &[("EXEC", Ok("_\r\n"))]), Err(TransactionError::Contended));
    for (key, name) in [("a", "EXEC"), ("b", "CROSS")] {
        assert_eq!(commit(key, true, &[(name, Err(FULL)), release]), Err(FULL.into()));
        assert_eq!(commit(key, true, &[(name, Err(UNKNOWN))]), Err(UNKNOWN.into()));
    }
    let old = [("CROSS", Ok("-ERR unknown command 'CROSS'\r\n")), release];
    assert_eq!(commit("b", true, &old), Err(TransactionError::ClusterTooOld));
}

#[test]
fn nothing_is_locked_while_a_group_that_was_not_read_is_down() {
    let mut attempt = Attempt::default();
    for key in ["a", "b", "c"] {
        attempt.queue(call_of(["SET", key, "1"]));
    }
    let mut commit = Commit::begin(attempt, true, Time(0), WallTime(0), PATIENCE);
    let calls = commit.round().unwrap().calls;
    let [primary, healthy, down] = [0, 1, 2].map(|at| calls[at].slot);
    let answer =
        |value| Ok(Answer { effect: Effect::Done, number: 0, value, place: Place::default() });
    let needs = sunstar_txn::Answer::Needs(0, vec![(healthy, b""), (down, b"")]);
    let silence = ClientError::Rejected(Rejection::NoLeader);
    commit.take(primary, answer(needs.to_bytes()), Time(0));
    commit.take(healthy, answer(b"*1\r\n_\r\n".to_vec()), Time(0));
    commit.take(down, Err(silence), Time(0));
    assert!(commit.round().is_none());
    assert_eq!(commit.finish(), Err(silence.into()));
}

#[test]
fn a_failed_read_leaves_no_doubt_about_the_transaction() {
    let mut attempt = Attempt::default();
    let mut reading = Reading::begin(&mut attempt, call_of(["GET", "a"])).unwrap();
    play(&mut reading, &[("VERSION", Ok("*1\r\n_\r\n")), ("WATCH", Err(UNKNOWN))]);
    assert_eq!(reading.finish(), Err(ClientError::Rejected(Rejection::TimedOut).into()));
}

#[test]
fn an_unknown_outcome_is_not_retried() {
    let mut retries = Retries::new(Time(0), Micros(u64::MAX));
    let mut judge = |error| retries.judge(Ok::<_, TransactionError>(()), Err(error), Time(0));
    assert!(judge(TransactionError::Contended).is_continue());
    assert_eq!(judge(UNKNOWN.into()), ControlFlow::Break(Err(UNKNOWN.into())));
}

/// A script at the primary slot would need the guesses that groups keep only for cluster version 4.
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
        assert!(attempt.queued.is_empty(), "{line}");
    }
}

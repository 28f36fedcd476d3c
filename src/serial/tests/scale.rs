//! Tests large histories that could overflow the stack, need quadratically many edges, or mislead the search.

use super::{anomaly_kinds, build_history, is_serializable};
use crate::{Kind, Operation, Outcome, Transaction, Verdict, check};

const TXN_COUNT: i64 = 30_000;

fn read_op(key: i64, value: Option<i64>) -> Operation {
    Operation::Read { key: key.into(), value: value.map(Into::into) }
}

fn write_op(key: i64, value: i64) -> Operation {
    Operation::Write { key: key.into(), value: Some(value.into()) }
}

fn transaction_at(time: i64, operations: Vec<Operation>) -> Transaction {
    Transaction::new(0, time.unsigned_abs()..=time.unsigned_abs(), Outcome::Ok, operations)
}

#[test]
fn a_cycle_through_all_transactions_is_found_and_shortened_for_the_reader() {
    let ring = (0..TXN_COUNT)
        .map(|key| transaction_at(0, vec![read_op(key, None), write_op((key + 1) % TXN_COUNT, 1)]));
    let Verdict::Violated { anomalies, anomaly_count: 1 } = check(&build_history(ring)) else {
        panic!("one cycle")
    };
    assert_eq!(anomalies[0].kind, Kind::WriteSkew);
    assert!(anomalies[0].text.ends_with("29980 more steps lead back to T1."), "{}", anomalies[0]);
}

#[test]
fn very_stale_read_is_reported_as_a_cycle_of_two_transactions() {
    let writes = (0..TXN_COUNT).map(|time| transaction_at(time, vec![write_op(0, time)]));
    let verdict =
        check(&build_history(writes.chain([transaction_at(TXN_COUNT, vec![read_op(0, Some(0))])])));
    assert_eq!(anomaly_kinds(&verdict), [Kind::StaleRead]);
    let Verdict::Violated { anomalies, .. } = verdict else { unreachable!() };
    assert_eq!(anomalies[0].text.matches("precedes").count(), 2, "{}", anomalies[0]);
}

#[test]
fn many_readers_before_many_writers_pass() {
    let readers = (0..TXN_COUNT).map(|_| transaction_at(0, vec![read_op(0, None)]));
    let append = |value: i64| Operation::Append { key: 0.into(), value: value.into() };
    let writers = (0..TXN_COUNT).map(|value| transaction_at(1, vec![append(value)]));
    assert!(is_serializable(&check(&build_history(readers.chain(writers)))));
}

#[test]
fn one_transaction_over_many_keys_passes() {
    let writer = transaction_at(0, (0..TXN_COUNT).map(|key| write_op(key, 1)).collect());
    let readers = (0..TXN_COUNT).map(|key| transaction_at(1, vec![read_op(key, Some(1))]));
    assert!(is_serializable(&check(&build_history(readers.chain([writer])))));
}

/// The increment that finishes first must be ordered last. The search tries it first, and must then backtrack past 40
/// unrelated choices to correct that.
#[test]
fn search_backtracks_past_unrelated_transactions_to_fix_an_early_choice() {
    let until = |end, operation| Transaction::new(0, 0..=end, Outcome::Ok, vec![operation]);
    let add = |by| Operation::Increment { key: 0.into(), by, result: None };
    let counter = [until(1, add(1)), until(3, read_op(0, Some(2))), until(4, add(2))];
    let unrelated = (2..82).map(|value| until(2, write_op(value / 2, value)));
    assert!(is_serializable(&check(&build_history(unrelated.chain(counter)))));
}

//! Tests that the verdict on small random histories matches that of a brute-force search.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;

use super::{anomaly_kinds, build_history, is_serializable};
use crate::{
    Config, Kind, Operation, Outcome, PlantedDatabaseBug, Transaction, Value, Verdict, Workload,
    check, check_with_search_budget, generate,
};

const SEED_COUNT: u64 = 30_000;

#[test]
fn the_verdict_is_that_of_trying_every_order() {
    let (mut passed, mut found) = (0, BTreeSet::new());
    for seed in 0..SEED_COUNT {
        let (workload, transactions) = random_history(seed);
        let listing = || transactions.iter().map(|it| it.to_json() + "\n").collect::<String>();
        let history = build_history(transactions.clone());
        // List histories must be decided without any search.
        let is_list = workload == Workload::Lists;
        let verdict = if is_list { check_with_search_budget(&history, 0) } else { check(&history) };
        let expected =
            has_serial_order(&transactions.iter().collect::<Vec<_>>(), &DatabaseState::new());
        assert!(!matches!(verdict, Verdict::Undecided { .. }), "seed {seed}\n{}", listing());
        assert_eq!(is_serializable(&verdict), expected, "seed {seed}: {verdict:?}\n{}", listing());
        passed += u64::from(expected);
        found.extend(anomaly_kinds(&verdict));
    }
    assert!((SEED_COUNT / 4..SEED_COUNT * 3 / 4).contains(&passed), "{passed} were serializable");
    assert_eq!(found.len(), Kind::NoSerialOrder as usize + 1, "only {found:?} came up");
}

fn random_history(seed: u64) -> (Workload, Vec<Transaction>) {
    use PlantedDatabaseBug::*;
    use Workload::*;
    let mut random = Rng::with_seed(!seed);
    let workload = random.choice([Lists, Registers, Counters, Transfers, Mixed, Mixed]).unwrap();
    let flaws = [
        NonAtomicAcrossKeys,
        InterleavesTransactions,
        SnapshotIsolation,
        NoWriteConflictCheck,
        StaleReplica,
        ExecutesTwice,
        LosesLastOperation,
        NoRollback,
    ];
    let config = Config {
        client_count: random.usize(1..6),
        key_count: random.u32(1..5),
        unknown_per_mille: random.choice([0, 100, 400]).unwrap(),
        failed_per_mille: random.choice([0, 150]).unwrap(),
        planted_bug: random.choice(flaws).filter(|_| random.bool()),
        ..Config::new(workload, random.usize(2..10), seed)
    };
    let mut transactions: Vec<Transaction> = generate(&config).collect();
    for _ in 0..random.u8(..3) {
        let at = random.usize(..transactions.len());
        mutate_transaction(&mut transactions[at], &mut random);
    }
    random.shuffle(&mut transactions);
    (workload, transactions)
}

/// Randomly changes a transaction's times, its outcome or a result. The history may remain valid.
fn mutate_transaction(transaction: &mut Transaction, random: &mut Rng) {
    let at = random.usize(..transaction.operations.len());
    match (random.u8(..6), &mut transaction.operations[at]) {
        (0, _) => {
            transaction.start = random.u64(..30);
            transaction.end = transaction.start + random.u64(..10);
        }
        (1, _) => transaction.outcome = random.choice([Outcome::Failed, Outcome::Unknown]).unwrap(),
        (_, Operation::Read { value, .. }) => {
            *value = Some(random.i64(-1..12)).filter(|&it| it >= 0).map(Value::from);
        }
        (_, Operation::Increment { result, .. }) => {
            *result = result.map(|it| it + random.i64(-1..2)).filter(|_| random.bool());
        }
        (2, Operation::ReadList { values, .. }) => random.shuffle(values),
        (3, Operation::ReadList { values, .. }) => values.push(random.i64(1..12).into()),
        (_, Operation::ReadList { values, .. }) => values.truncate(random.usize(..=values.len())),
        _ => transaction.start = 0,
    }
}

#[derive(Clone, Default)]
struct KeyState {
    list_elements: Vec<Value>,
    register_value: Option<Value>,
    counter_value: Option<i64>,
}

type DatabaseState = BTreeMap<Value, KeyState>;

/// Whether a valid serial order exists, by brute force from the definition of strict serializability.
fn has_serial_order(remaining: &[&Transaction], state: &DatabaseState) -> bool {
    let operations = remaining.iter().flat_map(|it| &it.operations);
    let increments = operations.filter(|it| matches!(it, Operation::Increment { .. }));
    let counters: BTreeSet<&Value> = increments.map(Operation::key).collect();
    let mut state = state.clone();
    for key in counters {
        state.entry(key.clone()).or_default().counter_value.get_or_insert(0);
    }
    let answered = || remaining.iter().filter(|it| it.outcome == Outcome::Ok);
    answered().next().is_none()
        || remaining.iter().enumerate().any(|(at, next)| {
            if next.outcome == Outcome::Failed || answered().any(|it| it.end < next.start) {
                return false;
            }
            let mut state = state.clone();
            let wrong =
                next.operations.iter().filter(|it| !replay_operation(&mut state, it)).count();
            (wrong == 0 || next.outcome == Outcome::Unknown)
                && has_serial_order(&[&remaining[..at], &remaining[at + 1..]].concat(), &state)
        })
}

/// Executes one operation, and returns whether its result matches the recorded one.
fn replay_operation(state: &mut DatabaseState, operation: &Operation) -> bool {
    let stored = state.entry(operation.key().clone()).or_default();
    match (operation, &mut stored.counter_value) {
        (Operation::Append { value, .. }, _) => stored.list_elements.push(value.clone()),
        (Operation::Write { value, .. }, _) => stored.register_value.clone_from(value),
        (Operation::Increment { by, result, .. }, counter) => {
            *counter = Some(counter.unwrap() + by);
            return result.is_none() || result == counter;
        }
        (Operation::Read { value, .. }, Some(counter)) => {
            return value.clone().unwrap_or(0.into()) == (*counter).into();
        }
        (Operation::Read { value, .. }, None) => return *value == stored.register_value,
        (Operation::ReadList { values, .. }, _) => return *values == stored.list_elements,
    }
    true
}

//! A small model database with concurrent clients, for testing and benchmarking the checker. It is strictly
//! serializable unless a bug is planted in it.

use std::collections::BTreeMap;

use fastrand::Rng;

use crate::transaction::{Operation, Outcome, Transaction, Value};

/// The parameters of a generated history.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The kind of transactions that the clients run.
    pub workload: Workload,
    /// The total number of transactions.
    pub transaction_count: usize,
    /// The number of concurrent clients; at least 1.
    pub client_count: usize,
    /// The number of keys in use at one time; at least 1. A list's key is replaced before the list grows long.
    pub key_count: u32,
    /// How many of a thousand transactions have an unknown outcome. Half of those take effect, later.
    pub unknown_per_mille: u32,
    /// How many of a thousand transactions fail.
    pub failed_per_mille: u32,
    /// The bug to plant in the model database, if any.
    pub planted_bug: Option<PlantedDatabaseBug>,
    /// The random seed. Equal parameters give equal histories.
    pub seed: u64,
}

impl Config {
    /// A correct database with a few clients and keys, which answers every transaction.
    pub const fn new(workload: Workload, transaction_count: usize, seed: u64) -> Self {
        Self {
            workload,
            transaction_count,
            client_count: 4,
            key_count: 4,
            unknown_per_mille: 0,
            failed_per_mille: 0,
            planted_bug: None,
            seed,
        }
    }
}

/// The kind of transactions that the clients run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Workload {
    /// Append to lists and read them.
    Lists,
    /// Write unique values to registers and read them.
    Registers,
    /// Add 1 to counters and read them.
    Counters,
    /// Clients transfer amounts between counters, and read all counters at once.
    Transfers,
    /// Clients use lists, registers and counters, with deletions, repeated values and increments without results.
    Mixed,
}

/// A bug that can be planted in the model database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PlantedDatabaseBug {
    /// Executes a transaction key by key, interleaved with other transactions.
    NonAtomicAcrossKeys,
    /// Executes a transaction operation by operation, interleaved with other transactions.
    InterleavesTransactions,
    /// Reads from a snapshot, and fails a transaction whose written keys have changed since.
    SnapshotIsolation,
    /// Transactions read from a snapshot, and commit without checking for write conflicts.
    NoWriteConflictCheck,
    /// Answers read-only transactions from a lagging replica.
    StaleReplica,
    /// Sometimes executes a transaction twice.
    ExecutesTwice,
    /// Sometimes loses the last operation of a transaction.
    LosesLastOperation,
    /// Transactions that are reported as failed take effect anyway.
    NoRollback,
}

/// Runs the model database, and yields its transactions in order of completion.
pub fn generate(config: &Config) -> impl Iterator<Item = Transaction> + use<> {
    let mut model = ModelDatabase {
        config: config.clone(),
        random: Rng::with_seed(config.seed),
        now: 0,
        started_txn_count: 0,
        last_value: 0,
        store: Store::new(),
        replica: Store::new(),
        open_txns: (0..config.client_count).map(|_| None).collect(),
        delayed_txns: Vec::new(),
    };
    std::iter::repeat_with(move || model.step_random_client())
        .flatten()
        .take(config.transaction_count)
}

type Store = BTreeMap<Value, StoredValue>;

/// A key's contents: the elements of a list, or the single value of a register or counter.
type StoredValue = Vec<Value>;

struct ModelDatabase {
    config: Config,
    random: Rng,
    now: u64,
    started_txn_count: usize,
    last_value: i64,
    store: Store,
    replica: Store,
    open_txns: Vec<Option<OpenTxn>>,
    /// Transactions whose clients have given up, and which will still be executed.
    delayed_txns: Vec<Vec<Operation>>,
}

struct OpenTxn {
    transaction: Transaction,
    /// The indexes of the remaining operations, grouped into atomic batches. The next batch to execute is last.
    remaining_batches: Vec<Vec<usize>>,
    snapshot: Option<Store>,
}

impl ModelDatabase {
    /// Advances a random simulated client by one step. Returns its transaction if the step completed it.
    fn step_random_client(&mut self) -> Option<Transaction> {
        // Sometimes advance the time by zero, to simulate a coarse clock.
        self.now += self.random.u64(..3);
        if !self.delayed_txns.is_empty() && self.random.usize(..4 * self.config.client_count) == 0 {
            let mut operations =
                self.delayed_txns.swap_remove(self.random.usize(..self.delayed_txns.len()));
            execute_all(&mut self.store, &mut operations);
        }
        if self.config.planted_bug == Some(PlantedDatabaseBug::StaleReplica)
            && self.random.u8(..20) == 0
        {
            self.replica = self.store.clone();
        }
        let client = self.random.usize(..self.open_txns.len());
        let Some(mut running) = self.open_txns[client].take() else {
            self.open_txns[client] = (self.started_txn_count < self.config.transaction_count)
                .then(|| self.begin(client));
            return None;
        };
        let Some(batch) = running.remaining_batches.pop() else {
            return Some(Transaction { end: self.now, ..running.transaction });
        };
        self.execute_batch(&mut running, &batch);
        self.open_txns[client] = Some(running);
        None
    }

    fn begin(&mut self, client: usize) -> OpenTxn {
        self.started_txn_count += 1;
        let operations = self.random_operations();
        let Config { unknown_per_mille, failed_per_mille, planted_bug, .. } = self.config;
        let outcome = match self.random.u32(..1_000) {
            draw if draw < unknown_per_mille => Outcome::Unknown,
            draw if draw - unknown_per_mille < failed_per_mille => Outcome::Failed,
            _ => Outcome::Ok,
        };
        let mut remaining_batches: BTreeMap<(Option<&Value>, usize), Vec<usize>> = BTreeMap::new();
        for (at, operation) in operations.iter().enumerate() {
            let piece = match planted_bug {
                Some(PlantedDatabaseBug::NonAtomicAcrossKeys) => (Some(operation.key()), 0),
                Some(PlantedDatabaseBug::InterleavesTransactions) => (None, at),
                _ => (None, 0),
            };
            remaining_batches.entry(piece).or_default().push(at);
        }
        let mut remaining_batches: Vec<Vec<usize>> =
            remaining_batches.into_values().rev().collect();
        if outcome == Outcome::Unknown && self.random.bool() {
            self.delayed_txns.push(operations.clone());
        }
        if outcome == Outcome::Unknown
            || outcome == Outcome::Failed && planted_bug != Some(PlantedDatabaseBug::NoRollback)
        {
            remaining_batches.clear();
        }
        let has_snapshot = planted_bug == Some(PlantedDatabaseBug::SnapshotIsolation)
            || planted_bug == Some(PlantedDatabaseBug::NoWriteConflictCheck);
        let client = i64::try_from(client).expect("an index into memory");
        let transaction = Transaction::new(client, self.now..=self.now, outcome, operations);
        OpenTxn {
            transaction,
            remaining_batches,
            snapshot: has_snapshot.then(|| self.store.clone()),
        }
    }

    fn execute_batch(&mut self, running: &mut OpenTxn, batch: &[usize]) {
        let Transaction { operations, outcome, .. } = &mut running.transaction;
        let (flaw, bug_fires) = (self.config.planted_bug, self.random.u8(..8) == 0);
        if let Some(snapshot) = &mut running.snapshot {
            let mut written = operations.iter().filter(|it| !is_read(it)).map(Operation::key);
            let conflicts = written.any(|key| snapshot.get(key) != self.store.get(key));
            if conflicts && flaw == Some(PlantedDatabaseBug::SnapshotIsolation) {
                *outcome = Outcome::Failed;
            } else {
                execute_all(&mut self.store, operations);
                execute_all(snapshot, operations);
            }
        } else if flaw == Some(PlantedDatabaseBug::StaleReplica) && operations.iter().all(is_read) {
            execute_all(&mut self.replica, operations);
        } else if flaw == Some(PlantedDatabaseBug::LosesLastOperation) && bug_fires {
            let mut kept = operations[..operations.len() - 1].to_vec();
            execute_all(&mut self.store.clone(), operations);
            execute_all(&mut self.store, &mut kept);
        } else {
            for &at in batch {
                execute_operation(&mut self.store, &mut operations[at]);
            }
            if flaw == Some(PlantedDatabaseBug::ExecutesTwice) && bug_fires {
                execute_all(&mut self.store, &mut operations.clone());
            }
        }
    }

    fn random_operations(&mut self) -> Vec<Operation> {
        let keys = i64::from(self.config.key_count);
        if self.config.workload != Workload::Transfers {
            return (0..self.random.u8(1..=4)).map(|_| self.random_operation()).collect();
        }
        // Occasionally read all counters instead of making a transfer; more rarely if there are many counters.
        if self.random.i64(0..=keys) == 0 {
            return (0..keys).map(|key| Operation::Read { key: key.into(), value: None }).collect();
        }
        let amount = self.random.i64(1..1_000);
        let increment =
            |by| Operation::Increment { key: self.random.i64(0..keys).into(), by, result: Some(0) };
        [-amount, amount].map(increment).into()
    }

    fn random_operation(&mut self) -> Operation {
        let (keys, is_mixed) =
            (i64::from(self.config.key_count), self.config.workload == Workload::Mixed);
        let (slot, reads) = (self.random.i64(0..keys), self.random.bool());
        let workload = match slot % 3 {
            _ if !is_mixed => self.config.workload,
            0 => Workload::Registers,
            1 => Workload::Counters,
            _ => Workload::Lists,
        };
        self.last_value += 1;
        let (key, unique) = (Value::from(slot), Value::from(self.last_value));
        match workload {
            Workload::Lists => {
                let key = (slot + self.last_value / (keys * OPERATIONS_PER_LIST) * keys).into();
                if reads {
                    Operation::ReadList { key, values: Vec::new() }
                } else {
                    Operation::Append { key, value: unique }
                }
            }
            _ if reads => Operation::Read { key, value: None },
            Workload::Registers if is_mixed && self.random.bool() => {
                Operation::Write { key, value: self.random.bool().then(|| 0.into()) }
            }
            Workload::Registers => Operation::Write { key, value: Some(unique) },
            _ if is_mixed => {
                let (by, result) = (self.random.i64(-1..4), self.random.bool().then_some(0));
                Operation::Increment { key, by, result }
            }
            _ => Operation::Increment { key, by: 1, result: Some(0) },
        }
    }
}

fn is_read(operation: &Operation) -> bool {
    matches!(operation, Operation::Read { .. } | Operation::ReadList { .. })
}

fn execute_all(store: &mut Store, operations: &mut [Operation]) {
    for operation in operations {
        execute_operation(store, operation);
    }
}

/// Executes an operation, and fills in its result.
fn execute_operation(store: &mut Store, operation: &mut Operation) {
    let stored = store.entry(operation.key().clone()).or_default();
    match operation {
        Operation::Append { value, .. } => stored.push(value.clone()),
        Operation::Write { value, .. } => *stored = value.iter().cloned().collect(),
        Operation::Increment { by, result, .. } => {
            let sum = *by + if let [Value::Integer(old)] = stored[..] { old } else { 0 };
            *stored = vec![sum.into()];
            *result = result.map(|_| sum);
        }
        Operation::Read { value, .. } => *value = stored.first().cloned(),
        Operation::ReadList { values, .. } => values.clone_from(stored),
    }
}

/// The number of operations after which a list is replaced. Every read returns the whole list, so long lists would have
/// quadratic cost.
const OPERATIONS_PER_LIST: i64 = 32;

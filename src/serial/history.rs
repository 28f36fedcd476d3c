//! Transactions in the form that the checks use: flat arrays, with numbers for keys and values.
//!
//! An *item* is one value of one key. Each key has an item for its absence.

use std::ops::Range;

use sunstar_base::collections::{Map, Set};

use crate::transaction::{Operation, Outcome, Transaction, Value};

/// The transactions of all clients, in any order. Reports number them from 0, as they were pushed.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct History {
    pub(crate) records: Vec<TxnRecord>,
    pub(crate) keys: Vec<KeyInfo>,
    pub(crate) values: Vec<InternedValue>,
    steps: Vec<TxnStep>,
    /// The concatenated value IDs of all list reads. They take most of a history's memory.
    list_elements: Vec<u32>,
    key_ids: Map<Value, usize>,
    value_ids: Map<(usize, Value), usize>,
    /// The sum of the absolute values of all increments. It is bounded, so that no sum of increments overflows.
    abs_increment_sum: u64,
}

/// The counts of a history's transactions, clients and keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The total number of transactions, whatever their outcome.
    pub transactions: usize,
    /// The number of transactions that took effect.
    pub ok: usize,
    /// The number of transactions that did not take effect.
    pub failed: usize,
    /// The number of transactions with an unknown outcome.
    pub unknown: usize,
    /// The number of distinct clients.
    pub clients: usize,
    /// The number of distinct keys.
    pub keys: usize,
}

/// The error for a malformed history, which cannot be checked. It does not indicate a bug in the database.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{cause}: {remedy}")]
#[non_exhaustive]
pub struct InputError {
    /// The problem with the input.
    pub cause: String,
    /// Advice on how to fix the input.
    pub remedy: &'static str,
}

impl InputError {
    pub(crate) fn new(cause: impl Into<String>, remedy: &'static str) -> Self {
        Self { cause: cause.into(), remedy }
    }
}

#[derive(Debug)]
pub(crate) struct TxnRecord {
    pub(crate) client: Value,
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) outcome: Outcome,
    step_range: Range<usize>,
}

impl TxnRecord {
    /// Returns the latest time at which the transaction can have taken effect.
    pub(crate) fn deadline(&self) -> u64 {
        if self.outcome == Outcome::Ok { self.end } else { u64::MAX }
    }
}

#[derive(Debug)]
pub(crate) struct KeyInfo {
    pub(crate) name: Value,
    pub(crate) kind: KeyType,
    /// The ID of the value that represents this key's absence.
    pub(crate) absent_value_id: usize,
}

/// A key's type, as inferred from the operations so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyType {
    /// The key has only been read as absent.
    Unknown,
    /// A register or a counter; the key has only been read so far, which does not reveal which.
    Scalar,
    List,
    Register,
    Counter,
}

#[derive(Debug)]
pub(crate) struct InternedValue {
    pub(crate) value: Option<Value>,
    /// Whether a transaction that did not fail appends this value.
    is_appended: bool,
}

#[derive(Debug)]
pub(crate) struct TxnStep {
    pub(crate) key: usize,
    pub(crate) action: InternedOp,
}

/// An [`Operation`] with interned values. Only successful transactions keep their results.
#[derive(Debug)]
pub(crate) enum InternedOp {
    Append(usize),
    Write(usize),
    Increment { by: i64, result: Option<i64> },
    Read(usize),
    ReadList(Range<usize>),
}

impl History {
    /// Adds a transaction.
    ///
    /// # Errors
    /// If it ends before it starts, uses a key as another type than earlier operations did, or appends a
    /// value again. The history then lacks a transaction, and must not be checked.
    pub fn push(&mut self, transaction: Transaction) -> Result<(), InputError> {
        let Transaction { client, start, end, outcome, operations } = transaction;
        if end < start {
            let cause = format!("the transaction ends at {end}, before its start at {start}");
            return Err(InputError::new(cause, "take both times from one monotonic clock"));
        }
        let first = self.steps.len();
        for operation in operations {
            let is_read = matches!(operation, Operation::Read { .. } | Operation::ReadList { .. });
            if outcome == Outcome::Ok || !is_read {
                let step = self.intern_operation(operation, outcome)?;
                self.steps.push(step);
            }
        }
        let step_range = first..self.steps.len();
        self.records.push(TxnRecord { client, start, end, outcome, step_range });
        Ok(())
    }

    /// Counts the history's transactions, clients and keys.
    pub fn summary(&self) -> Summary {
        let count = |outcome| self.records.iter().filter(|it| it.outcome == outcome).count();
        Summary {
            transactions: self.records.len(),
            ok: count(Outcome::Ok),
            failed: count(Outcome::Failed),
            unknown: count(Outcome::Unknown),
            clients: self.records.iter().map(|it| &it.client).collect::<Set<_>>().len(),
            keys: self.keys.len(),
        }
    }

    pub(crate) fn steps_of(&self, transaction: usize) -> &[TxnStep] {
        &self.steps[self.records[transaction].step_range.clone()]
    }

    pub(crate) fn list_elements_in(&self, elements: &Range<usize>) -> &[u32] {
        &self.list_elements[elements.clone()]
    }

    /// Returns the interned value `item` as a counter: 0 if absent, and `None` if it is text.
    pub(crate) fn counter_value(&self, item: usize) -> Option<i64> {
        match self.values[item].value {
            None => Some(0),
            Some(Value::Integer(number)) => Some(number),
            Some(Value::Text(_)) => None,
        }
    }

    fn intern_operation(
        &mut self,
        operation: Operation,
        outcome: Outcome,
    ) -> Result<TxnStep, InputError> {
        let key = self.intern_key(operation.key().clone());
        let (usage, action) = match operation {
            Operation::Append { value, .. } => {
                let item = self.intern_value(key, Some(value));
                if outcome != Outcome::Failed {
                    self.record_append(key, item)?;
                }
                (KeyType::List, InternedOp::Append(item))
            }
            Operation::Write { value, .. } => {
                (KeyType::Register, InternedOp::Write(self.intern_value(key, value)))
            }
            Operation::Increment { by, result, .. } => {
                self.add_to_increment_sum(by)?;
                let result = result.filter(|_| outcome == Outcome::Ok);
                (KeyType::Counter, InternedOp::Increment { by, result })
            }
            Operation::Read { value, .. } => {
                let usage = if value.is_some() { KeyType::Scalar } else { KeyType::Unknown };
                (usage, InternedOp::Read(self.intern_value(key, value)))
            }
            Operation::ReadList { values, .. } => {
                let first = self.list_elements.len();
                for value in values {
                    let item = self.intern_value(key, Some(value));
                    self.list_elements.push(to_u32(item));
                }
                (KeyType::List, InternedOp::ReadList(first..self.list_elements.len()))
            }
        };
        self.infer_type(key, usage)?;
        Ok(TxnStep { key, action })
    }

    fn intern_key(&mut self, name: Value) -> usize {
        *self.key_ids.entry(name.canonical()).or_insert_with_key(|name| {
            let absent_value_id = self.values.len();
            self.keys.push(KeyInfo { name: name.clone(), kind: KeyType::Unknown, absent_value_id });
            self.values.push(InternedValue { value: None, is_appended: false });
            self.keys.len() - 1
        })
    }

    fn intern_value(&mut self, key: usize, value: Option<Value>) -> usize {
        let Some(value) = value else { return self.keys[key].absent_value_id };
        *self.value_ids.entry((key, value.canonical())).or_insert_with_key(|(_, value)| {
            self.values.push(InternedValue { value: Some(value.clone()), is_appended: false });
            self.values.len() - 1
        })
    }

    fn record_append(&mut self, key: usize, item: usize) -> Result<(), InputError> {
        let InternedValue { value, is_appended } = &mut self.values[item];
        if std::mem::replace(is_appended, true) {
            let value = value.as_ref().expect("an element is a value");
            return Err(InputError::new(
                format!("{value} is appended to {} a second time", self.keys[key].name),
                "append a new value each time, also when retrying after an unknown outcome",
            ));
        }
        Ok(())
    }

    fn add_to_increment_sum(&mut self, delta: i64) -> Result<(), InputError> {
        self.abs_increment_sum = self.abs_increment_sum.saturating_add(delta.unsigned_abs());
        if self.abs_increment_sum > ABS_INCREMENT_SUM_MAX {
            let cause = "the sizes of all increments add up to more than 2^61";
            return Err(InputError::new(cause, "use smaller increments"));
        }
        Ok(())
    }

    fn infer_type(&mut self, key: usize, new: KeyType) -> Result<(), InputError> {
        let KeyInfo { name, kind, .. } = &mut self.keys[key];
        match (*kind, new) {
            (KeyType::Unknown, _) | (KeyType::Scalar, KeyType::Register | KeyType::Counter) => {
                *kind = new;
            }
            (_, KeyType::Unknown) | (KeyType::Register | KeyType::Counter, KeyType::Scalar) => {}
            (old, _) if old == new => {}
            (old, _) => {
                return Err(InputError::new(
                    format!("key {name} is {} here, but was {} before", new.name(), old.name()),
                    "change each key only by `append`, only by `write` or only by `increment`, \
                     and give an array as the result of a read only for a list",
                ));
            }
        }
        Ok(())
    }
}

impl KeyType {
    const fn name(self) -> &'static str {
        match self {
            Self::Unknown | Self::Scalar => "a single value",
            Self::List => "a list",
            Self::Register => "a register",
            Self::Counter => "a counter",
        }
    }
}

/// Converts an index to `u32`, which halves the size of the largest arrays.
pub(crate) fn to_u32(index: usize) -> u32 {
    u32::try_from(index).expect("a history in memory has fewer than 2^32 parts")
}

const ABS_INCREMENT_SUM_MAX: u64 = 1 << 61;

//! Summarizes each transaction per key: the state that it observed, and its net effect.
//!
//! A key's *state* is one number: a list's length, a register's value ID, or a counter's value. The length is enough
//! because `lists` checks that all reads of a list are prefixes of one sequence.

use crate::anomaly::{Findings, Kind};
use crate::history::{History, InternedOp, KeyType, TxnStep};
use crate::transaction::Outcome;

/// One transaction's observation of one key, and its net effect on that key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access {
    pub(crate) transaction: usize,
    pub(crate) key: usize,
    /// The key's state before the transaction, if the transaction's results reveal it.
    pub(crate) observed_state: Option<i64>,
    pub(crate) effect: Option<KeyEffect>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyEffect {
    Append {
        count: usize,
    },
    Write {
        value_id: usize,
    },
    /// Adds a non-zero amount to a counter.
    Increment {
        delta: i64,
    },
}

/// The possible writers of a value that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ValueOrigin {
    NeverWritten,
    /// Only failed transactions wrote the value. Holds one of them.
    FailedTxn(usize),
    /// The value was never visible: each writer failed or overwrote it within its transaction. Holds an overwriter.
    OverwrittenWithinTxn(usize),
    /// The value is nil, and no transaction deletes the key, so a read of it saw the key's initial state.
    Initial,
    /// Exactly one transaction wrote the value. `index_in_txn` is a list element's position among its appends to the key.
    OneWriter {
        access_index: usize,
        index_in_txn: usize,
    },
    SeveralWriters,
}

/// The accesses of all transactions that did not fail.
pub(crate) struct Accesses<'a> {
    pub(crate) history: &'a History,
    /// All accesses, sorted by transaction and then by key.
    pub(crate) all: Vec<Access>,
    /// The origin of each value, indexed by value ID.
    pub(crate) value_origins: Vec<ValueOrigin>,
    /// Whether each transaction is known to have committed, by its outcome or by a read of its effect.
    pub(crate) is_committed: Vec<bool>,
    /// The transactions that did not fail, sorted by start time.
    pub(crate) txns_by_start: Vec<usize>,
    /// The successful transactions, sorted by end time.
    pub(crate) txns_by_end: Vec<usize>,
    /// For each key, the indexes of its accesses in `all`, sorted by transaction start time.
    pub(crate) by_key: Vec<Vec<usize>>,
    /// For each key, whether no increment is negative, so that the counter never repeats a value.
    never_decreases_by_key: Vec<bool>,
    /// The start offset in `all` of each transaction's accesses, followed by the end offset of the last.
    transaction_offsets: Vec<usize>,
}

impl<'a> Accesses<'a> {
    /// Summarizes a history, and reports the transactions that contradict themselves.
    pub(crate) fn new(history: &'a History, findings: &mut Findings<'_>) -> Self {
        let records = &history.records;
        let sorted = |keep: fn(Outcome) -> bool, time: &dyn Fn(usize) -> u64| {
            let kept = (0..records.len()).filter(|&it| keep(records[it].outcome));
            let mut timed: Vec<(u64, usize)> = kept.map(|it| (time(it), it)).collect();
            timed.sort_unstable();
            timed.into_iter().map(|(_, transaction)| transaction).collect()
        };
        let mut accesses = Self {
            history,
            all: Vec::new(),
            value_origins: vec![ValueOrigin::NeverWritten; history.values.len()],
            is_committed: records.iter().map(|it| it.outcome == Outcome::Ok).collect(),
            txns_by_start: sorted(|outcome| outcome != Outcome::Failed, &|it| records[it].start),
            txns_by_end: sorted(|outcome| outcome == Outcome::Ok, &|it| records[it].end),
            by_key: vec![Vec::new(); history.keys.len()],
            never_decreases_by_key: vec![true; history.keys.len()],
            transaction_offsets: vec![0],
        };
        for key in &history.keys {
            accesses.value_origins[key.absent_value_id] = ValueOrigin::Initial;
        }
        for transaction in 0..records.len() {
            accesses.add_transaction(transaction, findings);
            accesses.transaction_offsets.push(accesses.all.len());
        }
        for &transaction in &accesses.txns_by_start {
            for index in accesses.txn_access_range(transaction) {
                accesses.by_key[accesses.all[index].key].push(index);
            }
        }
        accesses
    }

    pub(crate) fn txn_access_range(&self, transaction: usize) -> std::ops::Range<usize> {
        self.transaction_offsets[transaction]..self.transaction_offsets[transaction + 1]
    }

    pub(crate) fn of_transaction(&self, transaction: usize) -> &[Access] {
        &self.all[self.txn_access_range(transaction)]
    }

    pub(crate) fn of_key(&self, key: usize) -> impl Iterator<Item = &Access> {
        self.by_key[key].iter().map(|&index| &self.all[index])
    }

    /// Whether `key` can never return to `state` after leaving it, in any serial order.
    pub(crate) fn key_cannot_return_to_state(&self, key: usize, state: i64) -> bool {
        match self.history.keys[key].kind {
            KeyType::List => true,
            KeyType::Counter => self.never_decreases_by_key[key],
            _ => self.value_origins[key_state_to_index(state)] != ValueOrigin::SeveralWriters,
        }
    }

    fn add_transaction(&mut self, transaction: usize, findings: &mut Findings<'_>) {
        let history = self.history;
        if history.records[transaction].outcome == Outcome::Failed {
            for step in history.steps_of(transaction) {
                if let InternedOp::Append(item) | InternedOp::Write(item) = step.action
                    && self.value_origins[item] == ValueOrigin::NeverWritten
                {
                    self.value_origins[item] = ValueOrigin::FailedTxn(transaction);
                }
            }
            return;
        }
        let mut steps: Vec<&TxnStep> = history.steps_of(transaction).iter().collect();
        steps.sort_by_key(|step| step.key);
        for steps in steps.chunk_by(|one, other| one.key == other.key) {
            let key = steps[0].key;
            let mut access = Access { transaction, key, observed_state: None, effect: None };
            let is_consistent = match history.keys[key].kind {
                KeyType::List => self.summarize_list(&mut access, steps),
                KeyType::Counter => self.summarize_counter(&mut access, steps, findings),
                _ => self.summarize_register(&mut access, steps),
            };
            if !is_consistent {
                findings.add(Kind::Inconsistent, |names| {
                    let (name, key) = (names.txn_label(transaction), names.key_label(key));
                    format!("{name} read {key}, and the result does not follow from its own earlier operations.")
                });
            }
            self.all.push(access);
        }
    }

    fn summarize_list(&mut self, access: &mut Access, steps: &[&TxnStep]) -> bool {
        let (mut appended, mut is_consistent) = (Vec::new(), true);
        for step in steps {
            let list = match &step.action {
                InternedOp::Append(item) => {
                    let index_in_txn = appended.len();
                    self.value_origins[*item] =
                        ValueOrigin::OneWriter { access_index: self.all.len(), index_in_txn };
                    appended.push(crate::history::to_u32(*item));
                    access.effect = Some(KeyEffect::Append { count: appended.len() });
                    continue;
                }
                InternedOp::ReadList(elements) => self.history.list_elements_in(elements),
                _ => &[],
            };
            let before = list.strip_suffix(appended.as_slice());
            is_consistent &= before.is_some_and(|before| {
                access.record_key_state_before_txn(index_to_key_state(before.len()))
            });
        }
        is_consistent
    }

    fn summarize_register(&mut self, access: &mut Access, steps: &[&TxnStep]) -> bool {
        let (mut written, mut is_consistent) = (None, true);
        for step in steps {
            match (&step.action, written) {
                (&InternedOp::Write(item), _) => {
                    if let Some(earlier) = written.replace(item)
                        && let ValueOrigin::NeverWritten | ValueOrigin::FailedTxn(_) =
                            self.value_origins[earlier]
                    {
                        self.value_origins[earlier] =
                            ValueOrigin::OverwrittenWithinTxn(access.transaction);
                    }
                }
                (&InternedOp::Read(item), Some(own_write)) => is_consistent &= item == own_write,
                (&InternedOp::Read(item), None) => {
                    is_consistent &= access.record_key_state_before_txn(index_to_key_state(item));
                }
                (action, _) => unreachable!("{action:?} on a register"),
            }
        }
        if let Some(item) = written {
            access.effect = Some(KeyEffect::Write { value_id: item });
            self.value_origins[item] = match self.value_origins[item] {
                ValueOrigin::Initial
                | ValueOrigin::OneWriter { .. }
                | ValueOrigin::SeveralWriters => ValueOrigin::SeveralWriters,
                _ => ValueOrigin::OneWriter { access_index: self.all.len(), index_in_txn: 0 },
            };
        }
        is_consistent
    }

    fn summarize_counter(
        &mut self,
        access: &mut Access,
        steps: &[&TxnStep],
        findings: &mut Findings<'_>,
    ) -> bool {
        let (mut sum, mut is_consistent) = (0, true);
        for step in steps {
            let seen = match step.action {
                InternedOp::Increment { by, result } => {
                    sum += by;
                    result
                }
                InternedOp::Read(item) => self.history.counter_value(item).or_else(|| {
                    self.report_invalid_read(access.transaction, access.key, item, findings);
                    None
                }),
                ref action => unreachable!("{action:?} on a counter"),
            };
            // Saturating is harmless: no increments sum to so large a value, so the read is still reported as an anomaly.
            is_consistent &= seen
                .is_none_or(|seen| access.record_key_state_before_txn(seen.saturating_sub(sum)));
        }
        access.effect = (sum != 0).then_some(KeyEffect::Increment { delta: sum });
        self.never_decreases_by_key[access.key] &= sum >= 0;
        is_consistent
    }

    /// Reports an anomaly if `reader` saw a value that no transaction can have committed. Returns whether it reported one.
    pub(crate) fn report_invalid_read(
        &self,
        reader: usize,
        key: usize,
        item: usize,
        findings: &mut Findings<'_>,
    ) -> bool {
        let (kind, writer, flaw) = match self.value_origins[item] {
            ValueOrigin::NeverWritten => (Kind::UnwrittenValue, None, ""),
            ValueOrigin::FailedTxn(writer) => (Kind::AbortedRead, Some(writer), "failed"),
            ValueOrigin::OverwrittenWithinTxn(writer) => {
                (Kind::IntermediateRead, Some(writer), "overwrote it before it committed")
            }
            _ => return false,
        };
        findings.add(kind, |names| {
            let (reader, key, item) =
                (names.txn_label(reader), names.key_label(key), names.format_value(item));
            let read = format!("{reader} read {item} in {key}");
            match writer.map(|writer| names.txn_label(writer)) {
                Some(writer) => format!("{read}. {writer} wrote that, but {flaw}."),
                None => format!(
                    "{read}, which no transaction wrote.\n\
                     Was the key absent at first, and is every transaction in the history?"
                ),
            }
        });
        true
    }
}

impl Access {
    /// Records the key's state before the transaction. Returns whether that agrees with earlier observations.
    fn record_key_state_before_txn(&mut self, state: i64) -> bool {
        *self.observed_state.get_or_insert(state) == state
    }

    pub(crate) fn report_read_before_write(&self, findings: &mut Findings<'_>) {
        findings.add(Kind::Inconsistent, |names| {
            let (name, key) = (names.txn_label(self.transaction), names.key_label(self.key));
            format!("{name} read a value in {key} before it wrote that value itself.")
        });
    }
}

/// Converts a list's length or a register's value ID into the `i64` that represents a key's contents.
pub(crate) fn index_to_key_state(index: usize) -> i64 {
    i64::try_from(index).expect("an index into memory")
}

/// Converts the `i64` that represents a key's contents back into a register's value ID or a list's length.
pub(crate) fn key_state_to_index(state: i64) -> usize {
    usize::try_from(state).expect("only a counter's state is negative")
}

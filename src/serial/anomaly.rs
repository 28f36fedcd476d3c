//! Human-readable reports of the anomalies in a history.

use std::fmt;

use crate::history::{History, InternedOp, TxnStep};

/// A set of transaction results that no strictly serializable database can produce.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Anomaly {
    /// The kind of anomaly.
    pub kind: Kind,
    /// The explanation, in one or more lines. `T1` is the first of `transactions`.
    pub text: String,
    /// The transactions mentioned in the anomaly's explanation.
    pub transactions: Vec<TxnRef>,
}

/// A transaction that is mentioned in an anomaly report.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TxnRef {
    /// The transaction's zero-based position in the history.
    pub index: usize,
    /// The transaction's client, times, outcome and operations, truncated if there are many.
    pub description: String,
}

/// The kinds of anomaly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Kind {
    /// G0: a cycle of write-write dependencies.
    WriteCycle,
    /// G1a: a read shows the write of a failed transaction.
    AbortedRead,
    /// G1b: a read shows a state from the middle of another transaction.
    IntermediateRead,
    /// G1c: transactions read from each other.
    CircularFlow,
    /// G-single: a cycle with one read that missed a write.
    ReadSkew,
    /// G2-item: a cycle with several reads that missed a write.
    WriteSkew,
    /// A lost update: a transaction wrote a key without seeing the preceding write to that key.
    LostUpdate,
    /// A read missed a write that precedes it in real time.
    StaleRead,
    /// A write took effect before its transaction began, or after it ended.
    RealTimeViolation,
    /// An append took effect twice.
    Duplicate,
    /// Only some of a transaction's writes are visible.
    PartlyApplied,
    /// A transaction's results contradict each other.
    Inconsistent,
    /// A read shows a value that nobody wrote.
    UnwrittenValue,
    /// Two reads of a list conflict: neither result is a prefix of the other.
    DivergentList,
    /// A counter has a value that the increments so far cannot give.
    WrongCount,
    /// A set of counters has the wrong total, which transfers between them should have preserved.
    WrongTotal,
    /// No serial order of the transactions explains all results, as an exhaustive search has shown.
    NoSerialOrder,
}

impl Kind {
    /// Returns the machine-readable name and a short description.
    const fn name_and_description(self) -> (&'static str, &'static str) {
        match self {
            Self::WriteCycle => ("G0", "write cycle"),
            Self::AbortedRead => ("G1a", "aborted read"),
            Self::IntermediateRead => ("G1b", "intermediate read"),
            Self::CircularFlow => ("G1c", "circular information flow"),
            Self::ReadSkew => ("G-single", "read skew"),
            Self::WriteSkew => ("G2-item", "write skew"),
            Self::LostUpdate => ("lost-update", "a change ignores the one before it"),
            Self::StaleRead => ("stale-read", "a read misses an earlier write"),
            Self::RealTimeViolation => ("real-time", "a write took effect too early or too late"),
            Self::Duplicate => ("duplicate", "a write was applied twice"),
            Self::PartlyApplied => ("partly-applied", "only part of a transaction is visible"),
            Self::Inconsistent => ("internal", "a transaction contradicts itself"),
            Self::UnwrittenValue => ("unwritten-value", "nobody wrote what was read"),
            Self::DivergentList => ("divergent-list", "reads disagree on a list's order"),
            Self::WrongCount => ("wrong-count", "an increment is missing or extra"),
            Self::WrongTotal => ("wrong-total", "transfers changed the total"),
            Self::NoSerialOrder => ("no-order", "no order explains all results"),
        }
    }

    /// Returns the kind's name in the manual and in JSON, such as `G2-item`.
    pub const fn name(self) -> &'static str {
        self.name_and_description().0
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, meaning) = self.name_and_description();
        write!(f, "{name} ({meaning})")
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.kind)?;
        self.text.lines().try_for_each(|line| write!(f, "\n  {line}"))?;
        let mut numbered = (1..).zip(&self.transactions);
        numbered.try_for_each(|(number, it)| write!(f, "\n    T{number}: {}", it.description))
    }
}

/// The anomalies found so far. One bug can cause millions, so only a few of each kind are described.
pub(crate) struct Findings<'a> {
    history: &'a History,
    pub(crate) anomalies: Vec<Anomaly>,
    /// The total number of anomalies, including those omitted from `anomalies`.
    pub(crate) total_count: usize,
}

impl<'a> Findings<'a> {
    pub(crate) const fn new(history: &'a History) -> Self {
        Self { history, anomalies: Vec::new(), total_count: 0 }
    }

    pub(crate) fn add(
        &mut self,
        kind: Kind,
        text: impl FnOnce(&mut TxnAndKeyLabeler<'_>) -> String,
    ) {
        self.total_count += 1;
        if self.anomalies.iter().filter(|it| it.kind == kind).count() < EXAMPLES_MAX {
            let mut names = TxnAndKeyLabeler::new(self.history);
            let text = text(&mut names);
            let transactions = names.mentioned_txns.iter().map(|&it| names.txn_ref(it)).collect();
            self.anomalies.push(Anomaly { kind, text, transactions });
        }
    }
}

/// Labels transactions and keys for one anomaly's text, and records which ones were mentioned.
pub(crate) struct TxnAndKeyLabeler<'a> {
    history: &'a History,
    mentioned_txns: Vec<usize>,
    mentioned_keys: Vec<usize>,
}

impl<'a> TxnAndKeyLabeler<'a> {
    pub(crate) const fn new(history: &'a History) -> Self {
        Self { history, mentioned_txns: Vec::new(), mentioned_keys: Vec::new() }
    }

    pub(crate) fn txn_label(&mut self, index: usize) -> String {
        let position =
            self.mentioned_txns.iter().position(|&it| it == index).unwrap_or_else(|| {
                self.mentioned_txns.push(index);
                self.mentioned_txns.len() - 1
            });
        format!("T{}", position + 1)
    }

    pub(crate) fn key_label(&mut self, key: usize) -> String {
        self.mentioned_keys.push(key);
        self.history.keys[key].name.to_string()
    }

    pub(crate) fn format_value(&self, item: usize) -> String {
        self.history.values[item].value.as_ref().map_or_else(|| "null".into(), ToString::to_string)
    }

    pub(crate) fn txn_ref(&self, index: usize) -> TxnRef {
        let (record, steps) = (&self.history.records[index], self.history.steps_of(index));
        let is_named = |step: &TxnStep| self.mentioned_keys.contains(&step.key);
        let shows_all = steps.len() <= OPERATIONS_SHOWN_MAX || !steps.iter().any(is_named);
        let shown =
            steps.iter().filter(|step| shows_all || is_named(step)).take(OPERATIONS_SHOWN_MAX);
        let mut parts: Vec<String> = shown.map(|step| self.describe_step(step)).collect();
        if parts.len() < steps.len() {
            parts.push(format!("and {} more", steps.len() - parts.len()));
        }
        let (client, start, end) = (&record.client, record.start, record.end);
        let (outcome, parts) = (record.outcome.name(), parts.join(", "));
        let description = format!("client {client} [{start}..{end}] {outcome}: {parts}");
        TxnRef { index, description }
    }

    fn describe_step(&self, step: &TxnStep) -> String {
        let key = &self.history.keys[step.key].name;
        match &step.action {
            InternedOp::Append(item) => format!("append {key} {}", self.format_value(*item)),
            InternedOp::Write(item) => format!("write {key} {}", self.format_value(*item)),
            InternedOp::Increment { by, result: None } => format!("increment {key} {by}"),
            InternedOp::Increment { by, result: Some(sum) } => {
                format!("increment {key} {by} -> {sum}")
            }
            InternedOp::Read(item) => format!("read {key} -> {}", self.format_value(*item)),
            InternedOp::ReadList(elements) => {
                let list = self.history.list_elements_in(elements);
                let hidden = list.len().saturating_sub(ELEMENTS_SHOWN_MAX);
                let head = (hidden > 0).then(|| format!("({hidden} more)"));
                let tail = list[hidden..].iter().map(|&item| self.format_value(item as usize));
                let shown: Vec<String> = head.into_iter().chain(tail).collect();
                format!("read {key} -> [{}]", shown.join(" "))
            }
        }
    }
}

/// The maximum number of described anomalies of each kind.
const EXAMPLES_MAX: usize = 2;

const OPERATIONS_SHOWN_MAX: usize = 12;

const ELEMENTS_SHOWN_MAX: usize = 6;

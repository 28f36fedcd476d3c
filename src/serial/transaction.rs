//! The input of the checker: transactions with their operations and results.

use std::fmt;
use std::ops::RangeInclusive;

/// One transaction, as its client saw it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transaction {
    /// The client that sent the transaction. Only reports use it; a client's order follows from the times.
    pub client: Value,
    /// A time before the transaction's first command was sent. All transactions use one clock, in any unit.
    pub start: u64,
    /// A time after the transaction's last reply arrived. It constrains nothing unless the outcome is [`Outcome::Ok`].
    pub end: u64,
    /// Whether the transaction took effect.
    pub outcome: Outcome,
    /// The operations, in execution order. Their results count only if the outcome is [`Outcome::Ok`].
    pub operations: Vec<Operation>,
}

impl Transaction {
    /// Creates a transaction whose start and end times are the bounds of `time`.
    pub fn new(
        client: impl Into<Value>,
        time: RangeInclusive<u64>,
        outcome: Outcome,
        operations: Vec<Operation>,
    ) -> Self {
        let (start, end) = time.into_inner();
        Self { client: client.into(), start, end, outcome, operations }
    }
}

/// Whether a transaction took effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The transaction took effect between its start and its end.
    Ok,
    /// The transaction did not and will not take effect.
    Failed,
    /// The transaction may take effect once, at any time after its start, or never.
    Unknown,
}

impl Outcome {
    /// Returns the outcome's name in files and reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// One step of a transaction. A key is a list, a register or a counter for the whole history.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    /// Adds an element to the end of a list.
    Append {
        /// The list's key.
        key: Value,
        /// The element, which must be unique among this list's appends by transactions that did not fail.
        value: Value,
    },
    /// Sets or deletes a register.
    Write {
        /// The register's key.
        key: Value,
        /// The new value, or `None` to delete. Values may repeat, but unique ones make the check faster and more exact.
        value: Option<Value>,
    },
    /// Adds to a counter.
    Increment {
        /// The counter's key.
        key: Value,
        /// The amount to add, which may be negative.
        by: i64,
        /// The new value, if the client received it.
        result: Option<i64>,
    },
    /// A read of a register or a counter, or a read that found a key of any type missing.
    Read {
        /// The key that was read.
        key: Value,
        /// The value read, or `None` if the key was absent, which equals an empty list and a counter of 0.
        value: Option<Value>,
    },
    /// Reads a whole list.
    ReadList {
        /// The list's key.
        key: Value,
        /// The list's elements, oldest first.
        values: Vec<Value>,
    },
}

impl Operation {
    /// Returns the key that the operation reads or changes.
    pub const fn key(&self) -> &Value {
        match self {
            Self::Append { key, .. }
            | Self::Write { key, .. }
            | Self::Increment { key, .. }
            | Self::Read { key, .. }
            | Self::ReadList { key, .. } => key,
        }
    }
}

/// A key, a value or a client's name. A history treats `5` and `"5"` as equal, as Redis does.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Value {
    /// A number.
    Integer(i64),
    /// A string.
    Text(Box<str>),
}

impl Value {
    /// Turns text that is an integer's usual spelling into that integer.
    pub(crate) fn canonical(self) -> Self {
        let Self::Text(text) = &self else { return self };
        let number = text.parse::<i64>().ok().filter(|number| number.to_string() == **text);
        number.map_or(self, Self::Integer)
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Integer(number)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Integer(number) => write!(f, "{number}"),
            Self::Text(text) => match text.char_indices().nth(CHARACTERS_SHOWN_MAX) {
                None => write!(f, "{text:?}"),
                Some((end, _)) => write!(f, "{:?}…", &text[..end]),
            },
        }
    }
}

const CHARACTERS_SHOWN_MAX: usize = 60;

//! Commands as callers give them, and why one may be invalid.

use sunstar_base::Slot;
use sunstar_base::limits::{LONG_CALL_MAX, LONG_KEY_MAX, LONG_VALUE_MAX};

/// One command on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command<'a> {
    /// Reads the value, linearizably.
    Get {
        /// The key.
        key: &'a [u8],
    },
    /// Sets the value.
    Put {
        /// The key.
        key: &'a [u8],
        /// The value.
        value: &'a [u8],
    },
    /// Adds to the value's end; an absent key counts as empty. Answers with the new length.
    Append {
        /// The key.
        key: &'a [u8],
        /// What to add.
        value: &'a [u8],
    },
    /// Removes the key.
    Delete {
        /// The key.
        key: &'a [u8],
    },
    /// Sets the value if the key holds `expected`.
    CompareAndSet {
        /// The key.
        key: &'a [u8],
        /// What the key must hold; `None`: the key must be absent.
        expected: Option<&'a [u8]>,
        /// The value to set.
        value: &'a [u8],
    },
    /// Adds to a decimal integer value; an absent key counts as zero. Answers with the sum.
    Increment {
        /// The key.
        key: &'a [u8],
        /// What to add.
        delta: i64,
    },
    /// Changes nothing, and fails unless the key holds `expected`: a condition of the other commands of
    /// a [`Multi`](super::Multi).
    Compare {
        /// The key.
        key: &'a [u8],
        /// What the key must hold; `None`: the key must be absent.
        expected: Option<&'a [u8]>,
    },
    /// One of Redis' commands; its reply is the value of the answer. No part of a [`Multi`](super::Multi).
    Call {
        /// The first of its keys, or another of their slot.
        key: &'a [u8],
        /// Its arguments, the name in upper case first: see [`call_of`](sunstar_base::call::call_of).
        call: &'a [u8],
        /// Whether it changes nothing: then it is read, linearizably, and has no place in the log. One that
        /// may change something is unknown there.
        reads: bool,
    },
    /// The same of a command that concerns a whole slot.
    CallSlot {
        /// Which.
        slot: Slot,
        /// As above.
        call: &'a [u8],
        /// As above.
        reads: bool,
    },
}

/// A command that no server would accept; nothing was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// No longer returned: a key may be empty.
    #[error("the key is empty")]
    EmptyKey,
    /// The key is too long.
    #[error("the key has {0} bytes: a key has at most {LONG_KEY_MAX} bytes")]
    KeyTooLong(usize),
    /// The value, or the value expected, is too long.
    #[error("the value has {0} bytes: a value has at most {LONG_VALUE_MAX} bytes")]
    ValueTooLong(usize),
    /// A call is too long.
    #[error("the arguments have {0} bytes together: a call has at most {LONG_CALL_MAX} bytes")]
    CallTooLong(usize),
    /// An atomic batch has no command, or one that reads, or a call.
    #[error("an atomic batch is made of one command or more, none of them a get or a call")]
    NotABatch,
    /// An atomic batch concerns keys of different slots.
    #[error(
        "command {0} of the batch has a key of another slot than the first: give the keys a common \
         {{tag}}"
    )]
    CrossSlot(usize),
    /// An atomic batch is too long.
    #[error(
        "the batch has {commands} commands and {bytes} bytes of keys and values: with \
         {OPERATION_BYTES} bytes more for each command, it may have {LONG_CALL_MAX} bytes at most"
    )]
    BatchTooLarge {
        /// How many commands.
        commands: usize,
        /// How many bytes of keys, values and expected values.
        bytes: usize,
    },
}

impl<'a> Command<'a> {
    /// The command's key; no bytes if it concerns a whole slot.
    pub const fn key(&self) -> &'a [u8] {
        match *self {
            Self::Get { key }
            | Self::Put { key, .. }
            | Self::Append { key, .. }
            | Self::Delete { key }
            | Self::CompareAndSet { key, .. }
            | Self::Increment { key, .. }
            | Self::Compare { key, .. }
            | Self::Call { key, .. } => key,
            Self::CallSlot { .. } => &[],
        }
    }
}

/// Bytes of a command in a call of `OPERATIONS`, beside its key, value and expected value.
pub(crate) const OPERATION_BYTES: usize = 18;

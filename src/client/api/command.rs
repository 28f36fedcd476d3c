//! The commands that callers submit, and their validation errors.

use sunstar_base::Slot;
use sunstar_base::limits::{LONG_CALL_MAX, LONG_KEY_MAX, LONG_VALUE_MAX};

/// One command on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command<'a> {
    /// Reads the value, linearizably.
    Get {
        /// The key to read.
        key: &'a [u8],
    },
    /// Sets the value.
    Put {
        /// The key to set.
        key: &'a [u8],
        /// The value to store.
        value: &'a [u8],
    },
    /// Appends to the value and returns the new length. An absent key counts as empty.
    Append {
        /// The key whose value is appended to.
        key: &'a [u8],
        /// The bytes to append.
        value: &'a [u8],
    },
    /// Removes the key.
    Delete {
        /// The key to remove.
        key: &'a [u8],
    },
    /// Sets the value if the key holds `expected`.
    CompareAndSet {
        /// The key to set.
        key: &'a [u8],
        /// The expected value, or `None` if the key must be absent.
        expected: Option<&'a [u8]>,
        /// The value to set.
        value: &'a [u8],
    },
    /// Adds to a decimal integer value; an absent key counts as zero. Answers with the sum.
    Increment {
        /// The key whose value is incremented.
        key: &'a [u8],
        /// The amount to add.
        delta: i64,
    },
    /// Changes nothing, and fails unless the key holds `expected`: a condition of the other commands of
    /// a [`Multi`](super::Multi).
    Compare {
        /// The key whose value is compared.
        key: &'a [u8],
        /// The expected value, or `None` if the key must be absent.
        expected: Option<&'a [u8]>,
    },
    /// A Redis command, whose reply becomes the answer's value. Not allowed in a [`Multi`](super::Multi).
    Call {
        /// The routing key: the command's first key, or any key in the same slot.
        key: &'a [u8],
        /// The encoded arguments, starting with the upper-case name: see [`call_of`](sunstar_base::call::call_of).
        call: &'a [u8],
        /// Whether to run the command as a linearizable read, without a log entry. If this is set for a command that
        /// may write, the server reports an unknown command.
        reads: bool,
    },
    /// A Redis command that is addressed to a slot instead of a key.
    CallSlot {
        /// The target slot.
        slot: Slot,
        /// The encoded arguments, starting with the upper-case command name.
        call: &'a [u8],
        /// Whether to run the command as a linearizable read, without a log entry.
        reads: bool,
    },
}

/// A command that no server would accept; nothing was sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// The key is too long.
    #[error("the key has {0} bytes: a key has at most {LONG_KEY_MAX} bytes")]
    KeyTooLong(usize),
    /// The value, or the value expected, is too long.
    #[error("the value has {0} bytes: a value has at most {LONG_VALUE_MAX} bytes")]
    ValueTooLong(usize),
    /// The arguments of a Redis command exceed the size limit.
    #[error("the arguments have {0} bytes together: a call has at most {LONG_CALL_MAX} bytes")]
    CallTooLong(usize),
    /// An atomic batch is empty, or contains a `Get` or a Redis command (`Call`).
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
         {OPERATION_OVERHEAD_BYTES} bytes more for each command, it may have {LONG_CALL_MAX} bytes at most"
    )]
    BatchTooLarge {
        /// The number of commands in the batch.
        commands: usize,
        /// The total size of the keys, values and expected values.
        bytes: usize,
    },
}

impl<'a> Command<'a> {
    /// Returns the command's key, which is empty for `CallSlot`.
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

/// The encoding overhead per command in an `OPERATIONS` call, excluding key, value and expected value.
pub(crate) const OPERATION_OVERHEAD_BYTES: usize = 18;

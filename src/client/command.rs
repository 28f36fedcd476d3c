//! Commands as callers say them, and as they travel.

use std::fmt;

use sunstar_base::limits::{
    CALL_MAX, KEY_MAX, LONG_CALL_MAX, LONG_KEY_MAX, LONG_VALUE_MAX, VALUE_MAX,
};
use sunstar_base::stage::ANY_OWNER;
use sunstar_base::{Sequence, Slot, Time};
use sunstar_wire::client::{BY_SLOT, EXPECT_ABSENT, Operation, OperationKind};

use super::long::OPERATION_BYTES;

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

/// The end of a command's value, which the caller writes straight into the frame instead of gathering it first.
#[doc(hidden)]
pub struct Tail<'a> {
    length: usize,
    write: &'a dyn Fn(&mut Vec<u8>),
}

impl<'a> Tail<'a> {
    /// `write` appends `length` bytes, and changes nothing before them.
    pub const fn new(length: usize, write: &'a dyn Fn(&mut Vec<u8>)) -> Self {
        Self { length, write }
    }
}

impl fmt::Debug for Tail<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tail({} bytes)", self.length)
    }
}

/// A command's fields as they travel: kind, flags and three runs of bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fields<'a> {
    pub(super) kind: OperationKind,
    pub(super) flags: u8,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    /// The rest of the value.
    pub(super) tail: Option<&'a Tail<'a>>,
    pub(super) expected: &'a [u8],
    /// Whether it is read: no part of the log.
    pub(super) reads: bool,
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

    /// The fields as they travel. `number` is where the bytes of an increment or of a slot are put.
    pub(super) fn fields(self, number: &'a mut [u8; 8]) -> Fields<'a> {
        let plain = |kind, key, value| {
            let reads = kind == OperationKind::Get;
            Fields { kind, flags: 0, key, value, tail: None, expected: &[], reads }
        };
        match self {
            Self::Get { key } => plain(OperationKind::Get, key, &[]),
            Self::Put { key, value } => plain(OperationKind::Put, key, value),
            Self::Append { key, value } => plain(OperationKind::Append, key, value),
            Self::Delete { key } => plain(OperationKind::Delete, key, &[]),
            Self::CompareAndSet { key, expected, value } => Fields {
                kind: OperationKind::CompareAndSet,
                flags: if expected.is_none() { EXPECT_ABSENT } else { 0 },
                key,
                value,
                tail: None,
                expected: expected.unwrap_or(&[]),
                reads: false,
            },
            Self::Increment { key, delta: by } => {
                *number = by.to_le_bytes();
                plain(OperationKind::Increment, key, number)
            }
            Self::Compare { key, expected } => Fields {
                kind: OperationKind::Compare,
                flags: if expected.is_none() { EXPECT_ABSENT } else { 0 },
                key,
                value: &[],
                tail: None,
                expected: expected.unwrap_or(&[]),
                reads: false,
            },
            Self::Call { key, call, reads } => {
                Fields { reads, expected: ANY_OWNER, ..plain(OperationKind::Call, key, call) }
            }
            Self::CallSlot { slot, call, reads } => {
                let place = &mut number[..2];
                place.copy_from_slice(&slot.number().to_le_bytes());
                let call = plain(OperationKind::Call, place, call);
                Fields { reads, flags: BY_SLOT, expected: ANY_OWNER, ..call }
            }
        }
    }
}

impl<'a> Fields<'a> {
    /// Has a call name the length of the longest string, if there is one.
    #[inline]
    pub(super) fn limited(self, string_max: Option<&'a [u8; 4]>) -> Self {
        match string_max {
            Some(expected) if self.kind == OperationKind::Call => Self { expected, ..self },
            _ => self,
        }
    }

    /// Refuses what exceeds the limits of key and value.
    #[inline]
    pub(super) fn check(&self) -> Result<(), CommandError> {
        if self.key.len() > LONG_KEY_MAX {
            return Err(CommandError::KeyTooLong(self.key.len()));
        }
        match (self.kind, self.longest()) {
            (OperationKind::Call, ..=LONG_CALL_MAX) | (_, ..=LONG_VALUE_MAX) => Ok(()),
            (OperationKind::Call, length) => Err(CommandError::CallTooLong(length)),
            (_, length) => Err(CommandError::ValueTooLong(length)),
        }
    }

    /// Whether a frame takes it as it is, if it takes calls of up to `call_max` bytes.
    #[inline]
    pub(super) fn fits_frame(&self, call_max: usize) -> bool {
        let value_max = if self.kind == OperationKind::Call { CALL_MAX } else { VALUE_MAX };
        (1..=KEY_MAX).contains(&self.key.len()) && self.longest() <= value_max.min(call_max)
    }

    #[inline]
    fn longest(&self) -> usize {
        (self.value.len() + self.tail_length()).max(self.expected.len())
    }

    /// The slot it concerns.
    pub(super) fn slot(&self) -> Slot {
        let Self { kind, flags, key, value, expected, .. } = *self;
        let operation = Operation { sequence: Sequence(0), kind, flags, key, value, expected };
        operation.slot().expect("of our own making")
    }

    /// Bytes of key, value and expected value.
    pub(super) fn size(&self) -> usize {
        self.key.len() + self.value.len() + self.tail_length() + self.expected.len()
    }

    pub(super) fn tail_length(&self) -> usize {
        self.tail.map_or(0, |tail| tail.length)
    }

    pub(super) fn write_tail(&self, out: &mut Vec<u8>) {
        if let Some(tail) = self.tail {
            (tail.write)(out);
        }
    }

    pub(super) const fn is_read(&self) -> bool {
        self.reads
    }
}

/// Refuses what cannot be an atomic batch.
pub(super) fn check_batch(commands: &[Fields<'_>]) -> Result<(), CommandError> {
    let is_single = |command: &Fields<'_>| command.is_read() || command.kind == OperationKind::Call;
    if commands.is_empty() || commands.iter().any(is_single) {
        return Err(CommandError::NotABatch);
    }
    let slot = Slot::of_key(commands[0].key);
    for (position, command) in commands.iter().enumerate() {
        command.check()?;
        if Slot::of_key(command.key) != slot {
            return Err(CommandError::CrossSlot(position));
        }
    }
    let bytes = commands.iter().map(Fields::size).sum();
    if bytes + commands.len() * OPERATION_BYTES < LONG_CALL_MAX {
        return Ok(());
    }
    Err(CommandError::BatchTooLarge { commands: commands.len(), bytes })
}

/// One command, or several that happen all or not at all, on the way to a channel: before the shard map is
/// known, or again because their first channel certainly did not execute them. Off the steady path, so they
/// may own their bytes.
#[derive(Clone, Debug)]
pub(super) struct Stray {
    /// Not empty; of keys in one slot.
    commands: Vec<Owned>,
    /// Of the first command.
    pub(super) caller: Caller,
}

/// Fields that own their bytes.
#[derive(Clone, Debug)]
pub(super) struct Owned {
    kind: OperationKind,
    flags: u8,
    key: Vec<u8>,
    value: Vec<u8>,
    expected: Vec<u8>,
    reads: bool,
}

/// Who waits for a command's outcome. The commands of an atomic batch have tickets that follow one
/// another and a common deadline.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    /// As given to `submit`.
    pub(super) ticket: u64,
    /// When patience ends; the same on whatever way the command takes.
    pub(super) deadline: Time,
    /// With `Options::in_order`, counts submissions: strays are routed in this order. Otherwise zero.
    pub(super) serial: u64,
}

impl Caller {
    /// Of this and the following commands of an atomic batch.
    pub(super) fn and_following(self) -> impl Iterator<Item = Self> {
        (self.ticket..).map(move |ticket| Self { ticket, ..self })
    }
}

impl Stray {
    pub(super) fn new(commands: &[Fields<'_>], caller: Caller) -> Self {
        Self { commands: commands.iter().map(Owned::of).collect(), caller }
    }

    pub(super) fn slot(&self) -> Slot {
        self.commands[0].fields().slot()
    }

    pub(super) fn fields(&self) -> Vec<Fields<'_>> {
        self.commands.iter().map(Owned::fields).collect()
    }

    /// How many commands.
    pub(super) const fn len(&self) -> usize {
        self.commands.len()
    }

    /// That of the first.
    pub(super) fn kind(&self) -> OperationKind {
        self.commands[0].kind
    }

    /// Its bytes, if it is a call.
    pub(super) fn call(&self) -> Option<&[u8]> {
        (self.kind() == OperationKind::Call).then(|| &self.commands[0].value[..])
    }

    pub(super) fn set_call(&mut self, call: Vec<u8>) {
        self.commands[0].value = call;
    }

    /// One for each command.
    pub(super) fn callers(&self) -> impl Iterator<Item = Caller> {
        self.caller.and_following().take(self.commands.len())
    }
}

impl Owned {
    pub(super) fn of(fields: &Fields<'_>) -> Self {
        let mut value = fields.value.to_vec();
        fields.write_tail(&mut value);
        Self {
            kind: fields.kind,
            flags: fields.flags,
            key: fields.key.to_vec(),
            value,
            expected: fields.expected.to_vec(),
            reads: fields.reads,
        }
    }

    pub(super) fn fields(&self) -> Fields<'_> {
        let Self { kind, flags, key, value, expected, reads } = self;
        Fields { kind: *kind, flags: *flags, key, value, tail: None, expected, reads: *reads }
    }
}

//! The wire representation of commands, and their size limits.

use std::fmt;

use sunstar_base::limits::{
    CALL_MAX, KEY_MAX, LONG_CALL_MAX, LONG_KEY_MAX, LONG_VALUE_MAX, VALUE_MAX,
};
use sunstar_base::stage::ANY_OWNER;
use sunstar_base::{Sequence, Slot};
use sunstar_wire::client::{FLAG_BY_SLOT, FLAG_EXPECT_ABSENT, Operation, OperationKind};

use crate::api::{Command, CommandError, OPERATION_OVERHEAD_BYTES};

/// A suffix of a command's value, which the caller writes directly into the frame without buffering it first.
#[doc(hidden)]
pub struct Tail<'a> {
    length: usize,
    append_bytes: &'a dyn Fn(&mut Vec<u8>),
}

impl<'a> Tail<'a> {
    /// Creates a value suffix. `write` must append exactly `length` bytes and leave existing bytes unchanged.
    pub const fn new(length: usize, write: &'a dyn Fn(&mut Vec<u8>)) -> Self {
        Self { length, append_bytes: write }
    }
}

impl fmt::Debug for Tail<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tail({} bytes)", self.length)
    }
}

/// A command's wire fields: kind, flags, key, value and expected value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WireFields<'a> {
    pub(super) kind: OperationKind,
    pub(super) flags: u8,
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    /// A suffix of `value` that is written directly into the frame.
    pub(super) tail: Option<&'a Tail<'a>>,
    pub(super) expected: &'a [u8],
    /// Whether the command is a read, which bypasses the log.
    pub(super) is_read: bool,
}

impl<'a> Command<'a> {
    /// Returns the wire fields. `number` is scratch space for encoding an increment or a slot number.
    pub(crate) fn to_wire(self, number: &'a mut [u8; 8]) -> WireFields<'a> {
        let plain = |kind, key, value| {
            let is_read = kind == OperationKind::Get;
            WireFields { kind, flags: 0, key, value, tail: None, expected: &[], is_read }
        };
        let comparison = |kind, key, value, expected: Option<&'a [u8]>| {
            let flags = if expected.is_none() { FLAG_EXPECT_ABSENT } else { 0 };
            WireFields { flags, expected: expected.unwrap_or(&[]), ..plain(kind, key, value) }
        };
        match self {
            Self::Get { key } => plain(OperationKind::Get, key, &[]),
            Self::Put { key, value } => plain(OperationKind::Put, key, value),
            Self::Append { key, value } => plain(OperationKind::Append, key, value),
            Self::Delete { key } => plain(OperationKind::Delete, key, &[]),
            Self::CompareAndSet { key, expected, value } => {
                comparison(OperationKind::CompareAndSet, key, value, expected)
            }
            Self::Increment { key, delta } => {
                *number = delta.to_le_bytes();
                plain(OperationKind::Increment, key, number)
            }
            Self::Compare { key, expected } => {
                comparison(OperationKind::Compare, key, &[], expected)
            }
            Self::Call { key, call, reads } => {
                let call = plain(OperationKind::Call, key, call);
                WireFields { is_read: reads, expected: ANY_OWNER, ..call }
            }
            Self::CallSlot { slot, call, reads } => {
                let slot_bytes = &mut number[..2];
                slot_bytes.copy_from_slice(&slot.number().to_le_bytes());
                let call = plain(OperationKind::Call, slot_bytes, call);
                WireFields { is_read: reads, flags: FLAG_BY_SLOT, expected: ANY_OWNER, ..call }
            }
        }
    }
}

impl<'a> WireFields<'a> {
    /// Attaches the maximum string length, if one is set, to a `Call` operation.
    #[inline]
    pub(super) fn with_string_length_limit(self, string_max: Option<&'a [u8; 4]>) -> Self {
        match string_max {
            Some(expected) if self.kind == OperationKind::Call => Self { expected, ..self },
            _ => self,
        }
    }

    #[inline]
    pub(crate) fn check_limits(&self) -> Result<(), CommandError> {
        if self.key.len() > LONG_KEY_MAX {
            return Err(CommandError::KeyTooLong(self.key.len()));
        }
        match (self.kind, self.longest_value_len()) {
            (OperationKind::Call, ..=LONG_CALL_MAX) | (_, ..=LONG_VALUE_MAX) => Ok(()),
            (OperationKind::Call, length) => Err(CommandError::CallTooLong(length)),
            (_, length) => Err(CommandError::ValueTooLong(length)),
        }
    }

    /// Returns whether the command can be sent directly in a frame that accepts calls of up to `call_max` bytes.
    #[inline]
    pub(super) fn fits_frame(&self, call_max: usize) -> bool {
        let value_max = if self.kind == OperationKind::Call { CALL_MAX } else { VALUE_MAX };
        (1..=KEY_MAX).contains(&self.key.len())
            && self.longest_value_len() <= value_max.min(call_max)
    }

    #[inline]
    fn longest_value_len(&self) -> usize {
        (self.value.len() + self.tail_length()).max(self.expected.len())
    }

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
            (tail.append_bytes)(out);
        }
    }

    pub(crate) const fn is_read(&self) -> bool {
        self.is_read
    }
}

pub(crate) fn check_batch(commands: &[WireFields<'_>]) -> Result<(), CommandError> {
    let is_single =
        |command: &WireFields<'_>| command.is_read() || command.kind == OperationKind::Call;
    if commands.is_empty() || commands.iter().any(is_single) {
        return Err(CommandError::NotABatch);
    }
    let slot = Slot::of_key(commands[0].key);
    for (position, command) in commands.iter().enumerate() {
        command.check_limits()?;
        if Slot::of_key(command.key) != slot {
            return Err(CommandError::CrossSlot(position));
        }
    }
    let bytes = commands.iter().map(WireFields::size).sum();
    if bytes + commands.len() * OPERATION_OVERHEAD_BYTES < LONG_CALL_MAX {
        return Ok(());
    }
    Err(CommandError::BatchTooLarge { commands: commands.len(), bytes })
}

#[derive(Clone, Debug)]
pub(crate) struct OwnedWireFields {
    pub(super) kind: OperationKind,
    flags: u8,
    key: Vec<u8>,
    pub(super) value: Vec<u8>,
    expected: Vec<u8>,
    pub(super) is_read: bool,
}

impl OwnedWireFields {
    pub(crate) fn from_fields(fields: &WireFields<'_>) -> Self {
        let mut value = fields.value.to_vec();
        fields.write_tail(&mut value);
        let WireFields { kind, flags, key, expected, is_read, .. } = *fields;
        Self { kind, flags, key: key.to_vec(), value, expected: expected.to_vec(), is_read }
    }

    pub(crate) fn wire_fields(&self) -> WireFields<'_> {
        let Self { kind, flags, ref key, ref value, ref expected, is_read } = *self;
        WireFields { kind, flags, key, value, tail: None, expected, is_read }
    }
}

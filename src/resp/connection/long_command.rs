//! A command that is too long to be parsed where it was received.
//!
//! Its arguments are collected as they arrive, each behind its length as in a call, in a buffer that never moves once it
//! is large. That buffer is what the client core sends. A command beyond a limit is refused as soon as a length shows it,
//! and its other bytes are passed over.

use std::ops::Range;

use sunstar_commands::Id;
use sunstar_wire::resp::{Passed, Passing, ProtocolError};

use crate::protocol::{Args, Budget, Charge, NO_ROOM, Shared, VALUE_TOO_LARGE};

pub(crate) const COMMAND_TOO_LARGE: &str =
    "ERR command exceeds maximum allowed size (client-query-buffer-limit)";

/// Up to this size in bytes, the buffer grows only with what has arrived, whatever lengths were announced.
const UNRESERVED_MAX: usize = 2 << 20;

/// Up to this size in bytes, the buffer doubles and may move. Beyond it, it gets room for the longest command.
const DOUBLED_MAX: usize = 8 << 20;

/// The limits on the size of a long command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds<'a> {
    pub(crate) argument_max: usize,
    pub(crate) command_max: usize,
    pub(crate) budget: &'a Budget,
}

/// A long command, from its first bytes until it is executed.
#[derive(Debug)]
pub(crate) enum LongCommand {
    Arriving(Passing, Collected),
    Refused(Passing),
    Whole(Vec<Range<usize>>, Shared),
}

/// The arguments of a long command that have arrived so far.
#[derive(Debug, Default)]
pub(crate) struct Collected {
    buffer: Vec<u8>,
    /// The range of each argument in `buffer`. The last one may reach beyond what has arrived.
    places: Vec<Range<usize>>,
    /// The budget's charge for what has arrived. A length that is only announced takes nothing from other clients.
    charge: Charge,
}

impl LongCommand {
    /// Begins a long command with the arguments that a parser has found. Also returns the error, if it is refused.
    pub(crate) fn begin(
        found: Args<'_>,
        passing: Passing,
        bounds: Bounds<'_>,
    ) -> (Self, Option<&'static str>) {
        let whole = found.from(0).flat_map(|it| [Passed::Length(it.len()), Passed::Bytes(it)]);
        let mut collected = Collected::default();
        let mut parts = whole.chain(passing.bytes_left().map(Passed::Length));
        match parts.try_for_each(|part| collected.add(part, false, bounds)) {
            Ok(()) => (Self::Arriving(passing, collected), None),
            Err(refusal) => (Self::Refused(passing), Some(refusal)),
        }
    }

    /// Consumes the command's bytes from the front of `bytes`. Returns the error, once, if the command is refused.
    pub(crate) fn absorb(
        &mut self,
        bytes: &mut &[u8],
        bounds: Bounds<'_>,
    ) -> Result<Option<&'static str>, ProtocolError> {
        match self {
            Self::Arriving(passing, collected) => {
                while let Some(part) = passing.take(bytes)? {
                    if let Err(refusal) = collected.add(part, passing.arguments_left() == 0, bounds)
                    {
                        *self = Self::Refused(passing.clone());
                        return Ok(Some(refusal));
                    }
                }
                if passing.is_over() {
                    let Collected { buffer, places, .. } = std::mem::take(collected);
                    *self = Self::Whole(places, Shared::charged(buffer, bounds.budget));
                }
            }
            Self::Refused(passing) => *bytes = &bytes[passing.step(bytes)?.0..],
            Self::Whole(..) => {}
        }
        Ok(None)
    }

    /// The bytes of memory that the command takes.
    pub(crate) fn held(&self) -> usize {
        match self {
            Self::Arriving(_, collected) => collected.buffer.len(),
            Self::Refused(_) => 0,
            Self::Whole(_, buffer) => buffer.len(),
        }
    }
}

impl Collected {
    /// Adds a length or some bytes of an argument. `is_last`: no argument follows this one.
    fn add(
        &mut self,
        part: Passed<'_>,
        is_last: bool,
        bounds: Bounds<'_>,
    ) -> Result<(), &'static str> {
        let prefix;
        let bytes = match part {
            Passed::Bytes(bytes) => bytes,
            Passed::Length(length) => {
                if length > bounds.argument_max && !self.awaits_payload() {
                    return Err(VALUE_TOO_LARGE);
                }
                prefix = u32::try_from(length).map_err(|_| VALUE_TOO_LARGE)?.to_le_bytes();
                let start = self.buffer.len() + prefix.len();
                self.places.push(start..start + length);
                &prefix[..]
            }
        };
        let end = self.places.last().expect("a length comes first").end;
        if end > bounds.command_max {
            return Err(COMMAND_TOO_LARGE);
        }
        if !bounds.budget.admits(end - self.buffer.len()) {
            return Err(NO_ROOM);
        }
        let length = self.buffer.len() + bytes.len();
        if length > self.buffer.capacity() && length > UNRESERVED_MAX {
            let most = match end {
                _ if is_last => end,
                ..=DOUBLED_MAX => 2 * end,
                // Pages that are never written cost nothing.
                _ => bounds.command_max.min(bounds.budget.limit).max(end),
            };
            self.buffer.try_reserve_exact(most - self.buffer.len()).map_err(|_| NO_ROOM)?;
        }
        self.buffer.extend_from_slice(bytes);
        self.charge = bounds.budget.charge(length + size_of_val(&self.places[..]));
        Ok(())
    }

    /// Whether the next argument is the payload of `RESTORE`, which may be longer than the longest value.
    fn awaits_payload(&self) -> bool {
        self.places.len() == 3
            && Id::RESTORE.command().is_named(&self.buffer[self.places[0].clone()])
    }
}

//! A command that is too long to be parsed in the input buffer.
//!
//! Its arguments are collected as they arrive, length-prefixed as in a call, in a buffer that never moves once it is
//! large. The client core sends that buffer directly. An oversized command is rejected as soon as a length reveals it,
//! and its remaining bytes are skipped.

use std::num::NonZero;
use std::ops::Range;

use sunstar_commands::Id;
use sunstar_pool::{MemoryCharge, Part, Pool};
use sunstar_wire::resp::{Chunk, ProtocolError, StreamingParser};

use crate::protocol::{Args, OOM_ERROR, SharedBytes, VALUE_TOO_LARGE};

pub(crate) const COMMAND_TOO_LARGE: &str =
    "ERR command exceeds maximum allowed size (client-query-buffer-limit)";

/// Up to this size in bytes, the buffer grows only with what has arrived, whatever lengths were announced.
const LAZY_BUFFER_GROWTH_BYTES_MAX: usize = 2 << 20;

/// Up to this size in bytes, the buffer doubles and may move. Beyond it, capacity for the longest command is reserved.
const BUFFER_DOUBLING_BYTES_MAX: usize = 8 << 20;

/// More than the lines that announce a command and one argument.
const FRAMING_BYTES_MAX: usize = 64;

/// The limits on the size of a long command.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SizeLimits<'a> {
    pub(crate) argument_max: usize,
    pub(crate) command_max: usize,
    pub(crate) pool: &'a Pool,
}

/// A long command, from its first bytes until it is executed.
#[derive(Debug)]
pub(crate) enum LongCommand {
    Receiving(StreamingParser, PartialArgs),
    /// What had arrived of a command with this many arguments is turned back into input, for the spool.
    Rewinding(usize, PartialArgs),
    Refused(StreamingParser),
    Complete(Vec<Range<usize>>, SharedBytes),
}

#[derive(Debug, Default)]
pub(crate) struct PartialArgs {
    buffer: Vec<u8>,
    /// The range of each argument in `buffer`. The last one may reach beyond what has arrived.
    ranges: Vec<Range<usize>>,
    /// The pool's charge for the bytes received. Lengths that are merely announced are not charged.
    memory_charge: MemoryCharge,
}

impl LongCommand {
    /// Begins a long command with the arguments that a parser has found. Also returns the error, if it is refused.
    pub(crate) fn begin(
        found: Args<'_>,
        stream: StreamingParser,
        limits: SizeLimits<'_>,
    ) -> (Self, Option<&'static str>) {
        let whole = found.iter_from(0).flat_map(|it| [Chunk::Length(it.len()), Chunk::Bytes(it)]);
        let mut collected = PartialArgs::default();
        let mut parts = whole.chain(stream.argument_bytes_left().map(Chunk::Length));
        match parts.try_for_each(|part| collected.add_chunk(part, false, limits)) {
            Ok(()) => (Self::Receiving(stream, collected), None),
            Err(error) => (Self::Refused(stream), Some(error)),
        }
    }

    /// Consumes the command's bytes from the front of `bytes`. Returns the error, once, if the command is refused.
    pub(crate) fn consume(
        &mut self,
        bytes: &mut &[u8],
        limits: SizeLimits<'_>,
    ) -> Result<Option<&'static str>, ProtocolError> {
        match self {
            Self::Receiving(stream, collected) => {
                while let Some(part) = stream.next_chunk(bytes)? {
                    let is_last = stream.arguments_left() == 0;
                    if let Err(error) = collected.add_chunk(part, is_last, limits) {
                        *self = Self::Refused(stream.clone());
                        return Ok(Some(error));
                    }
                }
                if stream.is_finished() {
                    let PartialArgs { buffer, ranges, .. } = std::mem::take(collected);
                    let bytes = SharedBytes::charged_as_long(buffer, limits.pool);
                    *self = Self::Complete(ranges, bytes);
                }
            }
            Self::Refused(stream) => *bytes = &bytes[stream.skip(bytes)?.0..],
            Self::Rewinding(..) | Self::Complete(..) => {}
        }
        Ok(None)
    }

    /// Stops collecting a command that is being received. Returns the parser of its rest.
    pub(super) fn begin_rewinding(&mut self) -> Option<StreamingParser> {
        let Self::Receiving(stream, collected) = self else { return None };
        let count = NonZero::new(collected.ranges.len())?.get() + stream.arguments_left();
        let stream = std::mem::take(stream);
        *self = Self::Rewinding(count, std::mem::take(collected));
        Some(stream)
    }

    /// Takes a chunk from the end of a rewinding command, as its client has sent it. Also says whether nothing is left.
    pub(super) fn rewind(&mut self, bytes_max: usize) -> Option<(Vec<u8>, bool)> {
        let Self::Rewinding(count, PartialArgs { buffer, ranges, .. }) = self else { return None };
        let (mut pieces, mut room) = (Vec::new(), bytes_max - FRAMING_BYTES_MAX);
        while let Some(last) = ranges.last().filter(|_| room > 0) {
            let cut = last.start.max(buffer.len().saturating_sub(room));
            let mut piece = Vec::new();
            if cut == last.start {
                let array = if ranges.len() == 1 { format!("*{count}") } else { String::new() };
                piece = format!("{array}\r\n${}\r\n", last.len()).into_bytes();
                ranges.pop();
            }
            let end = if piece.is_empty() { cut } else { cut - size_of::<u32>() };
            piece.extend_from_slice(&buffer[cut..]);
            buffer.truncate(end);
            room = room.saturating_sub(piece.len());
            pieces.push(piece);
        }
        pieces.reverse();
        Some((pieces.concat(), ranges.is_empty()))
    }

    /// The size of a command that is being received, up to the end of its current argument.
    pub(crate) fn announced_bytes(&self) -> usize {
        let Self::Receiving(_, collected) = self else { return 0 };
        collected.ranges.last().map_or(0, |last| last.end)
    }

    pub(crate) fn memory_usage(&self) -> usize {
        match self {
            Self::Receiving(_, collected) | Self::Rewinding(_, collected) => collected.buffer.len(),
            Self::Refused(_) => 0,
            Self::Complete(_, buffer) => buffer.len(),
        }
    }
}

impl PartialArgs {
    /// Adds a length or some bytes of an argument. `is_last`: no argument follows this one.
    fn add_chunk(
        &mut self,
        part: Chunk<'_>,
        is_last: bool,
        limits: SizeLimits<'_>,
    ) -> Result<(), &'static str> {
        let prefix;
        let bytes = match part {
            Chunk::Bytes(bytes) => bytes,
            Chunk::Length(length) => {
                if length > limits.argument_max && !self.awaits_restore_payload() {
                    return Err(VALUE_TOO_LARGE);
                }
                prefix = u32::try_from(length).map_err(|_| VALUE_TOO_LARGE)?.to_le_bytes();
                let start = self.buffer.len() + prefix.len();
                self.ranges.push(start..start + length);
                &prefix[..]
            }
        };
        let end = self.ranges.last().expect("a length comes first").end;
        if end > limits.command_max {
            return Err(COMMAND_TOO_LARGE);
        }
        if !limits.pool.can_fit(end - self.buffer.len()) {
            return Err(OOM_ERROR);
        }
        let length = self.buffer.len() + bytes.len();
        if length > self.buffer.capacity() && length > LAZY_BUFFER_GROWTH_BYTES_MAX {
            let max = match end {
                _ if is_last => end,
                ..=BUFFER_DOUBLING_BYTES_MAX => 2 * end,
                // Reserving extra capacity is cheap, because pages that are never written use no physical memory.
                _ => limits.command_max.min(limits.pool.long_bytes_max()).max(end),
            };
            self.buffer.try_reserve_exact(max - self.buffer.len()).map_err(|_| OOM_ERROR)?;
        }
        self.buffer.extend_from_slice(bytes);
        self.memory_charge = limits.pool.charge(Part::Long, length + size_of_val(&self.ranges[..]));
        Ok(())
    }

    /// Whether the next argument is the payload of `RESTORE`, which may be longer than the longest value.
    fn awaits_restore_payload(&self) -> bool {
        self.ranges.len() == 3
            && Id::RESTORE.command().is_named(&self.buffer[self.ranges[0].clone()])
    }
}

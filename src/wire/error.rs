//! The errors of parsing a frame's body.

use flatbuffers::{Follow, InvalidFlatbuffer, Verifiable, VerifierOptions};
use sunstar_base::limits::ADDRESS_MAX;

use super::frame::FrameKind;

/// An intact frame whose body breaks the protocol: a fault in the program that sent it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The frame is not of the expected kind.
    #[error("a frame of kind {0:?} does not belong here")]
    UnexpectedKind(FrameKind),
    /// The body is not a valid message of the frame's kind.
    #[error("the body is not a valid message: {0}")]
    Malformed(Box<str>),
    /// A list in the frame exceeds its limit.
    #[error("{count} {what} in one frame; at most {max} are accepted")]
    TooManyItems {
        /// The name of the list's items.
        what: &'static str,
        /// The number of items.
        count: usize,
        /// The maximum number of items.
        max: usize,
    },
    /// A key, value or expected value of impossible length.
    #[error(
        "command {position} of the frame: its {what} has {length} bytes; {min} to {max} are accepted"
    )]
    BadLength {
        /// The command's zero-based position in the frame.
        position: usize,
        /// The invalid field: `key`, `value` or `expected value`.
        what: &'static str,
        /// The field's length in bytes.
        length: usize,
        /// The smallest length accepted.
        min: usize,
        /// The largest length accepted.
        max: usize,
    },
    /// The declared lengths do not match the size of the frame's data.
    #[error("the lengths in the frame add up to {claimed} bytes, but it holds {present}")]
    DataLength {
        /// The sum of the declared lengths.
        claimed: usize,
        /// The actual size of the data.
        present: usize,
    },
    /// A `Read` frame contains a command that is not a read.
    #[error("command {position} of a frame of reads is not a read")]
    NotARead {
        /// The command's zero-based position in the frame.
        position: usize,
    },
    /// An atomic batch whose keys lie in more than one slot.
    #[error(
        "command {position} of an atomic batch has a key of another slot than the first: give the keys \
         one {{tag}}"
    )]
    CrossSlot {
        /// The command's zero-based position in the frame.
        position: usize,
    },
    /// A command is addressed by slot, but is not a call or has an invalid slot number.
    #[error("command {position} of the frame names its slot: only a call may, in two bytes")]
    BadSlot {
        /// The command's zero-based position in the frame.
        position: usize,
    },
    /// The sequence numbers of an atomic batch are not consecutive.
    #[error("command {position} of an atomic batch does not follow the one before it")]
    SequenceGap {
        /// The command's zero-based position in the frame.
        position: usize,
    },
    /// A slot range overlaps another, is out of bounds, or has no group.
    #[error(
        "the shard map's slots {first} to {last} overlap others, are no slots, or have no group"
    )]
    BadSlotRange {
        /// The first slot of the invalid range.
        first: u16,
        /// The last slot of the invalid range.
        last: u16,
    },
    /// An unknown enum value, sent by a newer release.
    #[error("{what} {number} is not known here: let the older nodes be upgraded first")]
    UnknownValue {
        /// The name of the enum.
        what: &'static str,
        /// The unknown value.
        number: u8,
    },
    /// An address exceeds the maximum length.
    #[error("an address of {length} bytes; at most {ADDRESS_MAX} are accepted")]
    LongAddress {
        /// The address's length in bytes.
        length: usize,
    },
    /// A peer connection has an unknown purpose.
    #[error("a peer connection of purpose {0} is not known here")]
    UnknownPurpose(u8),
}

/// Verifies every offset in `body`, and returns its root table.
///
/// Several offsets may point to the same data, so a small body could expand hugely. Tables are therefore counted each
/// time they are reached, and the bytes reached are limited to a multiple of the body's length.
pub(super) fn verify_flatbuffer<'a, T>(body: &'a [u8]) -> Result<T::Inner, WireError>
where
    T: Follow<'a> + Verifiable + 'a,
{
    let options = VerifierOptions {
        max_depth: DEPTH_MAX,
        max_tables: body.len() / TABLE_BYTES_MIN + 1,
        max_apparent_size: body.len() * VERIFIED_BYTES_PER_BODY_BYTE + VERIFIER_EXTRA_BYTES,
        ignore_missing_null_terminator: false,
    };
    flatbuffers::root_with_opts::<T>(&options, body)
        .map_err(|error| WireError::Malformed(first_error_line(&error)))
}

/// The nesting depth of the deepest message: batch, message, append, entry.
const DEPTH_MAX: usize = 4;

/// The minimum bytes per table: the offset to it, its vtable offset, and any padding.
const TABLE_BYTES_MIN: usize = 8;

/// The FlatBuffers verifier may visit this many times a body's size. It needs more than the size, because it counts a
/// vtable twice, and again for each table that shares it.
const VERIFIED_BYTES_PER_BODY_BYTE: usize = 8;
const VERIFIER_EXTRA_BYTES: usize = 256;

/// Fails if `count` exceeds `max`. `what` names the items in the error.
pub(super) fn check_count(what: &'static str, count: usize, max: usize) -> Result<(), WireError> {
    if count <= max { Ok(()) } else { Err(WireError::TooManyItems { what, count, max }) }
}

fn first_error_line(error: &InvalidFlatbuffer) -> Box<str> {
    error.to_string().lines().next().unwrap_or_default().into()
}

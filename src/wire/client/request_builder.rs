//! Encoding requests: the client's side.

use std::{iter, mem};

use sunstar_base::limits::{
    CALL_MAX, CLIENT_FRAME_BODY_MAX, FRAME_COMMANDS_MAX, KEY_MAX, VALUE_MAX,
};
use sunstar_base::{GroupId, Sequence, SessionId, SessionOwner, Slot};

use super::request::EncodedOperation;
use super::{Operation, OperationKind, Voucher};
use crate::flat::{Field, append_flat_frame, write_prefix};
use crate::frame::{FrameKind, HEADER_LEN, add_checksums, finish_frame};
use crate::generated::client as schema;

/// Collects commands and encodes them as one frame. It does not allocate when it is reused.
///
/// The commands' bytes come last in the frame. Free space is left before them in the buffer, so that the rest of the
/// frame can be filled in later without moving them.
#[derive(Default)]
pub struct RequestBuilder {
    /// The encoded command headers; at most `FRAME_COMMANDS_MAX`.
    headers: Vec<EncodedOperation>,
    /// `reserved_prefix_bytes` unused bytes, followed by the commands' keys and values.
    buffer: Vec<u8>,
    /// The bytes reserved for the frame's prefix: a multiple of eight that grows on demand, and halves when mostly unused.
    reserved_prefix_bytes: usize,
    /// Scratch space for the part of the frame before the commands' data.
    prefix_buffer: Vec<u8>,
    /// Whether the commands are all-or-nothing. `clear` resets it.
    atomic: bool,
    /// The voucher for a frame of reads. `clear` resets it.
    voucher: Option<Voucher>,
}

/// A `Write` or `Read` frame, in the buffer in which its commands were gathered.
#[derive(Debug, Default)]
pub struct SealedRequest {
    buffer: Vec<u8>,
    start_offset: usize,
    has_checksums: bool,
}

impl SealedRequest {
    /// The frame. Its checksums are zero until they are added.
    pub fn bytes(&self) -> &[u8] {
        &self.buffer[self.start_offset..]
    }

    /// Adds the checksums, which a frame needs on a network and in a log.
    pub fn add_checksums(&mut self) {
        if !mem::replace(&mut self.has_checksums, true) {
            add_checksums(&mut self.buffer[self.start_offset..]);
        }
    }
}

impl RequestBuilder {
    /// A builder with no commands.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Makes the commands all-or-nothing. Their sequences must be consecutive, and their keys must share one slot.
    pub const fn make_atomic(&mut self) {
        self.atomic = true;
    }

    /// Sets the voucher that [`seal`](Self::seal) puts into a `Read` frame.
    pub const fn set_voucher(&mut self, voucher: Option<Voucher>) {
        self.voucher = voucher;
    }

    /// Returns the number of commands.
    pub fn len(&self) -> usize {
        self.headers.len()
    }

    /// Whether there are no commands.
    pub fn is_empty(&self) -> bool {
        self.headers.is_empty()
    }

    /// Bytes of the commands' keys, values and expected values.
    #[inline]
    pub fn data_len(&self) -> usize {
        self.buffer.len() - self.reserved_prefix_bytes
    }

    /// Whether one more command with this many bytes of key, value and expected value fits the frame.
    #[inline]
    pub fn fits(&self, bytes: usize) -> bool {
        Self::fits_frame(self.headers.len() + 1, self.data_len() + bytes)
    }

    /// Whether `commands` commands with `bytes` bytes of keys, values and expected values fit one frame.
    pub const fn fits_frame(commands: usize, bytes: usize) -> bool {
        let body = BODY_OVERHEAD + commands * size_of::<EncodedOperation>() + bytes;
        commands <= FRAME_COMMANDS_MAX && body <= CLIENT_FRAME_BODY_MAX
    }

    /// Adds a command.
    ///
    /// # Panics
    /// If the key, value or expected value breaks a limit, or the frame is full (see `fits`).
    pub fn push(&mut self, operation: &Operation<'_>) {
        self.push_with_value_tail(operation, 0, |_| {});
    }

    /// Adds a command whose value is `operation.value` followed by `more` bytes, which the callback `write` appends.
    ///
    /// # Panics
    /// As `push`, and if `write` does not append exactly `more` bytes.
    #[inline]
    pub fn push_with_value_tail(
        &mut self,
        operation: &Operation<'_>,
        more: usize,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let Operation { sequence, kind, flags, key, value, expected } = *operation;
        let value_length = value.len() + more;
        let size = key.len() + value_length + expected.len();
        assert!((1..=KEY_MAX).contains(&key.len()), "a key of {} bytes", key.len());
        let value_max = if kind == OperationKind::Call { CALL_MAX } else { VALUE_MAX };
        assert!(value_length <= value_max, "a value of {value_length} bytes");
        assert!(expected.len() <= VALUE_MAX, "an expected value of {} bytes", expected.len());
        assert!(self.fits(size), "{size} bytes do not fit the frame");
        let row = schema::Operation::new(
            sequence.0,
            u32::try_from(value_length).expect("VALUE_MAX is far below"),
            u32::try_from(expected.len()).expect("VALUE_MAX is far below"),
            u16::try_from(key.len()).expect("KEY_MAX is far below"),
            kind.number(),
            flags,
            0,
        );
        self.headers.push(row.0);
        let end = self.buffer.len() + size;
        self.buffer.reserve(size + TRAILING_PADDING_MAX);
        self.buffer.extend_from_slice(key);
        if !value.is_empty() {
            self.buffer.extend_from_slice(value);
        }
        write(&mut self.buffer);
        if !expected.is_empty() {
            self.buffer.extend_from_slice(expected);
        }
        assert_eq!(self.buffer.len(), end, "a value has the length that was announced");
    }

    /// Adds a read of `key`.
    ///
    /// # Panics
    /// As `push`.
    pub fn push_get(&mut self, key: &[u8]) {
        let (sequence, kind) = (Sequence(0), OperationKind::Get);
        self.push(&Operation { sequence, kind, flags: 0, key, value: &[], expected: &[] });
    }

    /// Adds a call that reads keys of `slot`, and whose reply must fit a frame.
    ///
    /// # Panics
    /// As `push`.
    #[inline]
    pub fn push_read_call(&mut self, slot: Slot, call: &[u8]) {
        let (sequence, kind, key) =
            (Sequence(0), OperationKind::Call, &slot.number().to_le_bytes());
        self.push(&Operation {
            sequence,
            kind,
            flags: super::FLAG_BY_SLOT,
            key,
            value: call,
            expected: &[],
        });
    }

    /// Appends a `Write` frame to `out`. The builder keeps the commands until `clear`.
    pub fn encode_write(
        &self,
        request: u64,
        group: GroupId,
        session: SessionId,
        lowest_awaited: Sequence,
        out: &mut Vec<u8>,
    ) {
        let data = Field::from_bytes(&self.buffer[self.reserved_prefix_bytes..]);
        let fields = fields_of_write(
            request,
            group,
            session,
            lowest_awaited,
            self.atomic,
            &self.headers,
            data,
        );
        self.append(FrameKind::Write, &fields, out);
    }

    /// Appends a `Read` frame to `out`. The builder keeps the commands until `clear`.
    pub fn encode_read(&self, request: u64, group: GroupId, out: &mut Vec<u8>) {
        let data = Field::from_bytes(&self.buffer[self.reserved_prefix_bytes..]);
        let fields = fields_of_read(request, group, &self.headers, data);
        self.append(FrameKind::Read, &fields, out);
    }

    /// Finishes the frame in place: a `Write` if `session` (with its lowest awaited sequence) is given, or else a
    /// `Read`. The builder is cleared, and reuses the buffer of `spare`.
    ///
    /// # Panics
    /// If the frame is larger than `fits_frame` assumes, which would be a bug.
    pub fn seal(
        &mut self,
        request: u64,
        group: GroupId,
        session: Option<(SessionId, Sequence)>,
        spare: SealedRequest,
    ) -> SealedRequest {
        let data = Field::Vector { count: self.data_len(), bytes: &[] };
        let kind = if let Some((session, lowest_awaited)) = session {
            let (atomic, rows) = (self.atomic, &self.headers);
            let fields =
                fields_of_write(request, group, session, lowest_awaited, atomic, rows, data);
            write_prefix(&fields, &mut self.prefix_buffer);
            FrameKind::Write
        } else if let Some(Voucher { node, incarnation, term }) = self.voucher {
            let [request, group, rows, data] = fields_of_read(request, group, &self.headers, data);
            let [node, incarnation, term] = [node.0, incarnation.0, term.0].map(Field::U64);
            let fields = [request, group, rows, data, node, incarnation, term];
            write_prefix(&fields, &mut self.prefix_buffer);
            FrameKind::Read
        } else {
            let fields = fields_of_read(request, group, &self.headers, data);
            write_prefix(&fields, &mut self.prefix_buffer);
            FrameKind::Read
        };
        if self.prefix_buffer.len() > self.reserved_prefix_bytes {
            let more = self.prefix_buffer.len().next_power_of_two() - self.reserved_prefix_bytes;
            self.buffer.splice(..0, iter::repeat_n(0, more));
            self.reserved_prefix_bytes += more;
        }
        let (start_offset, data_length) =
            (self.reserved_prefix_bytes - self.prefix_buffer.len(), self.data_len());
        let mut buffer = mem::replace(&mut self.buffer, spare.buffer);
        buffer[start_offset..self.reserved_prefix_bytes].copy_from_slice(&self.prefix_buffer);
        buffer.push(0);
        finish_frame(kind, &mut buffer, start_offset);
        self.assert_frame_overhead_fits(buffer.len() - start_offset - data_length);
        if self.prefix_buffer.len() * 16 < self.reserved_prefix_bytes {
            self.reserved_prefix_bytes /= 2;
        }
        self.clear();
        SealedRequest { buffer, start_offset, has_checksums: false }
    }

    /// Removes all commands, and keeps the allocated capacity.
    pub fn clear(&mut self) {
        self.headers.clear();
        self.buffer.resize(self.reserved_prefix_bytes, 0);
        self.atomic = false;
        self.voucher = None;
    }

    fn append<const N: usize>(&self, kind: FrameKind, fields: &[Field<'_>; N], out: &mut Vec<u8>) {
        let start = out.len();
        append_flat_frame(kind, fields, out);
        self.assert_frame_overhead_fits(out.len() - start - self.data_len());
    }

    /// Asserts that a frame's overhead is no more than `fits_frame` assumes. An oversized frame would make the server
    /// close the connection.
    fn assert_frame_overhead_fits(&self, frame_without_data: usize) {
        let overhead = frame_without_data - HEADER_LEN - size_of_val(&self.headers[..]);
        assert!(overhead <= BODY_OVERHEAD, "{overhead} bytes beside the commands of a frame");
    }
}

#[inline]
const fn fields_of_write<'a>(
    request: u64,
    group: GroupId,
    session: SessionId,
    lowest_awaited: Sequence,
    atomic: bool,
    rows: &'a [EncodedOperation],
    data: Field<'a>,
) -> [Field<'a>; 7] {
    [
        Field::U64(request),
        Field::U64(session.0),
        Field::U64(lowest_awaited.0),
        Field::U32(group.0),
        Field::from_structs(rows),
        data,
        if atomic { Field::U8(1) } else { Field::Absent },
    ]
}

#[inline]
const fn fields_of_read<'a>(
    request: u64,
    group: GroupId,
    rows: &'a [EncodedOperation],
    data: Field<'a>,
) -> [Field<'a>; 4] {
    [Field::U64(request), Field::U32(group.0), Field::from_structs(rows), data]
}

/// The maximum bytes of a frame after its commands' data: a zero, and padding.
const TRAILING_PADDING_MAX: usize = 8;

/// The maximum bytes of a `Write` or `Read` body besides its command headers and data.
const BODY_OVERHEAD: usize = 128;

const _: () = assert!(
    BODY_OVERHEAD + size_of::<EncodedOperation>() + KEY_MAX + 2 * VALUE_MAX
        <= CLIENT_FRAME_BODY_MAX,
    "any command fits a frame"
);

/// Appends an `OpenSession` frame to `out`.
pub fn encode_open_session(request: u64, group: GroupId, out: &mut Vec<u8>) {
    let fields = [Field::U64(request), Field::U32(group.0)];
    append_flat_frame(FrameKind::OpenSession, &fields, out);
}

/// Appends a gateway's `OpenSession` frame to `out`.
pub fn encode_open_owned_session(
    request: u64,
    group: GroupId,
    owner: SessionOwner,
    out: &mut Vec<u8>,
) {
    let [node, core, started] = owner.to_words().map(Field::U64);
    let fields = [Field::U64(request), Field::U32(group.0), node, core, started];
    append_flat_frame(FrameKind::OpenSession, &fields, out);
}

/// Appends a `CloseSession` frame to `out`.
pub fn encode_close_session(request: u64, group: GroupId, session: SessionId, out: &mut Vec<u8>) {
    let fields = [Field::U64(request), Field::U64(session.0), Field::U32(group.0)];
    append_flat_frame(FrameKind::CloseSession, &fields, out);
}

/// Appends a `MapRequest` frame to `out`.
pub fn encode_map_request(request: u64, out: &mut Vec<u8>) {
    append_flat_frame(FrameKind::MapRequest, &[Field::U64(request)], out);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::operation;

    #[test]
    fn one_frame_of_many_commands_does_not_make_all_later_ones_large() {
        let mut builder = RequestBuilder::new();
        let mut seal = |commands| {
            for sequence in 0..commands {
                builder.push(&operation(sequence, OperationKind::Get, b"k"));
            }
            builder.seal(1, GroupId(1), None, SealedRequest::default()).buffer.len()
        };
        assert!(seal(10_000) > 200_000);
        let sizes: Vec<_> = (0..12).map(|_| seal(1)).collect();
        assert!(sizes[11] < 4_096, "{sizes:?}");
    }
}

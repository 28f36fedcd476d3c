//! Encoding requests: the client's side.

use sunstar_base::limits::{
    CALL_MAX, CLIENT_FRAME_BODY_MAX, FRAME_COMMANDS_MAX, KEY_MAX, VALUE_MAX,
};
use sunstar_base::{GroupId, Sequence, SessionId};

use super::request::Row;
use super::{Operation, OperationKind};
use crate::flat::{Field, append_flat};
use crate::frame::{FrameKind, HEADER};
use crate::generated::client as schema;

/// Gathers commands and encodes them as one frame; used again and again, it allocates nothing.
#[derive(Default)]
pub struct RequestBuilder {
    /// At most `FRAME_COMMANDS_MAX`.
    rows: Vec<Row>,
    /// The commands' bytes: as many as the rows' lengths add up to.
    data: Vec<u8>,
    /// Whether all of the commands are to happen or none; the next `clear` ends it.
    atomic: bool,
}

impl RequestBuilder {
    /// A builder with no commands.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// All of the commands shall happen or none: their sequences must follow one another, and their
    /// keys share one slot.
    pub const fn make_atomic(&mut self) {
        self.atomic = true;
    }

    /// How many commands it holds.
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    /// Whether it holds none.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Bytes of the commands' keys, values and expected values.
    pub fn data_len(&self) -> usize {
        self.data.len()
    }

    /// Whether one more command with this many bytes of key, value and expected value fits the frame.
    pub fn fits(&self, bytes: usize) -> bool {
        Self::holds(self.rows.len() + 1, self.data.len() + bytes)
    }

    /// Whether one frame holds so many commands with so many bytes of keys, values and expected values.
    pub const fn holds(commands: usize, bytes: usize) -> bool {
        let body = BODY_OVERHEAD + commands * size_of::<Row>() + bytes;
        commands <= FRAME_COMMANDS_MAX && body <= CLIENT_FRAME_BODY_MAX
    }

    /// Adds a command.
    ///
    /// # Panics
    /// If the key, value or expected value breaks a limit, or the frame is full: `fits` tells.
    pub fn push(&mut self, operation: &Operation<'_>) {
        let Operation { sequence, kind, flags, key, value, expected } = *operation;
        let lengths = [key.len(), value.len(), expected.len()];
        assert!((1..=KEY_MAX).contains(&key.len()), "a key of {} bytes", key.len());
        let value_max = if kind == OperationKind::Call { CALL_MAX } else { VALUE_MAX };
        assert!(value.len() <= value_max, "a value of {} bytes", value.len());
        assert!(expected.len() <= VALUE_MAX, "an expected value of {} bytes", expected.len());
        assert!(self.fits(lengths.iter().sum()), "{lengths:?} bytes do not fit the frame");
        let row = schema::Operation::new(
            sequence.0,
            u32::try_from(value.len()).expect("VALUE_MAX is far below"),
            u32::try_from(expected.len()).expect("VALUE_MAX is far below"),
            u16::try_from(key.len()).expect("KEY_MAX is far below"),
            kind.number(),
            flags,
            0,
        );
        self.rows.push(row.0);
        for bytes in [key, value, expected] {
            self.data.extend_from_slice(bytes);
        }
    }

    /// Adds a read of `key`.
    ///
    /// # Panics
    /// As `push`.
    pub fn push_get(&mut self, key: &[u8]) {
        let (sequence, kind) = (Sequence(0), OperationKind::Get);
        self.push(&Operation { sequence, kind, flags: 0, key, value: &[], expected: &[] });
    }

    /// Appends a `Write` frame of the commands to `out`. They stay, to be sent again or cleared.
    pub fn encode_write(
        &self,
        request: u64,
        group: GroupId,
        session: SessionId,
        lowest_awaited: Sequence,
        out: &mut Vec<u8>,
    ) {
        let fields = [
            Field::U64(request),
            Field::U64(session.0),
            Field::U64(lowest_awaited.0),
            Field::U32(group.0),
            Field::structs(&self.rows),
            Field::bytes(&self.data),
            if self.atomic { Field::U8(1) } else { Field::Absent },
        ];
        self.append(FrameKind::Write, &fields, out);
    }

    /// Appends a `Read` frame of the commands to `out`. They stay, to be sent again or cleared.
    pub fn encode_read(&self, request: u64, group: GroupId, out: &mut Vec<u8>) {
        let (rows, data) = (Field::structs(&self.rows), Field::bytes(&self.data));
        let fields = [Field::U64(request), Field::U32(group.0), rows, data];
        self.append(FrameKind::Read, &fields, out);
    }

    /// Drops the commands; the storage stays.
    pub fn clear(&mut self) {
        self.rows.clear();
        self.data.clear();
        self.atomic = false;
    }

    #[inline]
    fn append<const N: usize>(&self, kind: FrameKind, fields: &[Field<'_>; N], out: &mut Vec<u8>) {
        let body_start = out.len() + HEADER;
        append_flat(kind, fields, out);
        // `holds` relies on it: a server closes the connection of a frame that is too large.
        let overhead = out.len() - body_start - size_of_val(&self.rows[..]) - self.data.len();
        assert!(overhead <= BODY_OVERHEAD, "{overhead} bytes beside the commands of a {kind:?}");
    }
}

/// Bytes of a `Write` or `Read` body beside its rows and data, at most.
const BODY_OVERHEAD: usize = 128;

const _: () = assert!(
    BODY_OVERHEAD + size_of::<Row>() + KEY_MAX + 2 * VALUE_MAX <= CLIENT_FRAME_BODY_MAX,
    "any command fits a frame"
);

/// Appends an `OpenSession` frame to `out`.
pub fn encode_open_session(request: u64, group: GroupId, out: &mut Vec<u8>) {
    let fields = [Field::U64(request), Field::U32(group.0)];
    append_flat(FrameKind::OpenSession, &fields, out);
}

/// Appends a `CloseSession` frame to `out`.
pub fn encode_close_session(request: u64, group: GroupId, session: SessionId, out: &mut Vec<u8>) {
    let fields = [Field::U64(request), Field::U64(session.0), Field::U32(group.0)];
    append_flat(FrameKind::CloseSession, &fields, out);
}

/// Appends a `MapRequest` frame to `out`.
pub fn encode_map_request(request: u64, out: &mut Vec<u8>) {
    append_flat(FrameKind::MapRequest, &[Field::U64(request)], out);
}

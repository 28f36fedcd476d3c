//! Requests, read in place.

use std::slice;

use sunstar_base::limits::{CALL_MAX, FRAME_COMMANDS_MAX, KEY_MAX, VALUE_MAX};
use sunstar_base::{GroupId, Sequence, SessionId, SessionOwner, Slot};

use crate::WireError;
use crate::flat::FlatTable;
use crate::frame::{Frame, FrameKind};
use crate::generated::client as schema;

/// Operation flag: `Compare` or `CompareAndSet` expects the key to be absent.
pub const FLAG_EXPECT_ABSENT: u8 = 1;

/// Operation flag: the key field of a `Call` holds its slot, as two little-endian bytes.
pub const FLAG_BY_SLOT: u8 = 2;

/// Operation flag: the operation is deferred unless the group has run the previous one (`schema/across.md`).
pub const FLAG_ORDERED: u8 = 4;

/// Operation flag: the operation may overtake earlier ones that wait for a lock.
pub const FLAG_MAY_PASS_LOCK_WAITERS: u8 = 8;

/// Operation flag: a `Get` accepts a value of any length, or a handle for it (`schema/values.md`).
pub const FLAG_LONG_VALUE: u8 = 16;

/// A client's frame after its handshake.
#[derive(Clone, Copy, Debug)]
pub enum Request<'a> {
    /// Commands to be executed exactly once.
    Write(WriteBatch<'a>),
    /// Linearizable reads.
    Read(ReadBatch<'a>),
    /// Opens a session in a group.
    OpenSession {
        /// The request ID, which the reply echoes.
        request: u64,
        /// The target group.
        group: GroupId,
        /// The gateway that opens the session, if the client is a gateway.
        owner: Option<SessionOwner>,
    },
    /// Closes a session of a group.
    CloseSession {
        /// The request ID, which the reply echoes.
        request: u64,
        /// The target group.
        group: GroupId,
        /// The session to close.
        session: SessionId,
    },
    /// Asks for the shard map.
    Map {
        /// The request ID, which the reply echoes.
        request: u64,
    },
}

impl Request<'_> {
    /// Returns the request's ID and group, like [`peek_id_and_group`].
    pub const fn id_and_group(&self) -> (u64, GroupId) {
        match *self {
            Self::Write(WriteBatch { request, group, .. })
            | Self::Read(ReadBatch { request, group, .. })
            | Self::OpenSession { request, group, .. }
            | Self::CloseSession { request, group, .. } => (request, group),
            Self::Map { request } => (request, GroupId(0)),
        }
    }
}

/// Commands of one session for one group.
#[derive(Clone, Copy, Debug)]
pub struct WriteBatch<'a> {
    /// The request ID, which the reply echoes.
    pub request: u64,
    /// The target group.
    pub group: GroupId,
    /// The session that the commands belong to.
    pub session: SessionId,
    /// The client has received the results of all sequence numbers below this one.
    pub lowest_awaited: Sequence,
    /// Whether the commands are all-or-nothing. If so, their sequences are consecutive and their keys share one slot.
    pub atomic: bool,
    batch: OperationBatch<'a>,
}

impl<'a> WriteBatch<'a> {
    /// Returns the number of commands.
    pub fn len(&self) -> usize {
        self.batch.headers.len()
    }

    /// Whether there are no commands.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether there is a command at this position, and it has the flag.
    pub fn has_flag(&self, position: usize, flag: u8) -> bool {
        let header = self.batch.headers.get(position);
        header.is_some_and(|row| schema::Operation(*row).flags() & flag != 0)
    }

    /// The commands in order.
    pub fn operations(&self) -> Operations<'a> {
        self.batch.operations()
    }
}

/// A batch of reads for one group. Each operation is a `Get`, a `Call`, or of an unknown kind.
#[derive(Clone, Copy, Debug)]
pub struct ReadBatch<'a> {
    /// The request ID, which the reply echoes.
    pub request: u64,
    /// The target group.
    pub group: GroupId,
    batch: OperationBatch<'a>,
}

impl<'a> ReadBatch<'a> {
    /// Returns the number of reads.
    pub fn len(&self) -> usize {
        self.batch.headers.len()
    }

    /// Whether there are no reads.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The reads in order.
    pub fn operations(&self) -> Operations<'a> {
        self.batch.operations()
    }
}

/// The type of a native command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OperationKind {
    /// Reads the value.
    Get,
    /// Writes the value.
    Put,
    /// Appends to the value.
    Append,
    /// Removes the key.
    Delete,
    /// Writes the value if the key holds `expected`, or is absent with `FLAG_EXPECT_ABSENT`.
    CompareAndSet,
    /// Adds a signed 64-bit little-endian delta (the 8 value bytes) to a decimal integer value.
    Increment,
    /// Changes nothing; fails unless the key holds `expected`, or is absent with `FLAG_EXPECT_ABSENT`.
    Compare,
    /// Carries out one of Redis' commands: the value is its arguments (`base::call`).
    Call,
    /// An unknown kind from a newer client.
    Unknown(u8),
}

impl OperationKind {
    /// Returns the kind's wire value.
    #[must_use]
    pub const fn number(self) -> u8 {
        match self {
            Self::Get => schema::OperationKind::Get.0,
            Self::Put => schema::OperationKind::Put.0,
            Self::Append => schema::OperationKind::Append.0,
            Self::Delete => schema::OperationKind::Delete.0,
            Self::CompareAndSet => schema::OperationKind::CompareAndSet.0,
            Self::Increment => schema::OperationKind::Increment.0,
            Self::Compare => schema::OperationKind::Compare.0,
            Self::Call => schema::OperationKind::Call.0,
            Self::Unknown(number) => number,
        }
    }

    /// Converts a wire value.
    #[must_use]
    pub const fn from_number(number: u8) -> Self {
        match schema::OperationKind(number) {
            schema::OperationKind::Get => Self::Get,
            schema::OperationKind::Put => Self::Put,
            schema::OperationKind::Append => Self::Append,
            schema::OperationKind::Delete => Self::Delete,
            schema::OperationKind::CompareAndSet => Self::CompareAndSet,
            schema::OperationKind::Increment => Self::Increment,
            schema::OperationKind::Compare => Self::Compare,
            schema::OperationKind::Call => Self::Call,
            _ => Self::Unknown(number),
        }
    }
}

/// One command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation<'a> {
    /// The command's sequence number in its session; 0 for reads.
    pub sequence: Sequence,
    /// The command's type.
    pub kind: OperationKind,
    /// Any of the `FLAG_*` constants.
    pub flags: u8,
    /// The key, `1..=KEY_MAX` bytes; with `FLAG_BY_SLOT` the slot instead.
    pub key: &'a [u8],
    /// The operation's value, or empty if it takes none. The limit is `VALUE_MAX` bytes, or `CALL_MAX` for a `Call`.
    pub value: &'a [u8],
    /// What `Compare` or `CompareAndSet` expects, at most `VALUE_MAX` bytes; empty for the other kinds.
    pub expected: &'a [u8],
}

impl Operation<'_> {
    /// Returns the command's slot, or `None` if it gives an invalid slot number.
    pub fn slot(&self) -> Option<Slot> {
        if self.flags & FLAG_BY_SLOT == 0 {
            return Some(Slot::of_key(self.key));
        }
        Slot::new(u16::from_le_bytes(self.key.try_into().ok()?))
    }
}

/// The commands of a batch, in order.
#[derive(Clone, Debug)]
pub struct Operations<'a> {
    /// The remaining commands.
    headers: slice::Iter<'a, EncodedOperation>,
    /// The concatenated keys and values of the remaining commands.
    data: &'a [u8],
}

impl<'a> Iterator for Operations<'a> {
    type Item = Operation<'a>;

    #[inline]
    fn next(&mut self) -> Option<Operation<'a>> {
        let row = schema::Operation(*self.headers.next()?);
        Some(Operation {
            sequence: Sequence(row.sequence()),
            kind: OperationKind::from_number(row.kind()),
            flags: row.flags(),
            key: self.take_bytes(usize::from(row.key_length())),
            value: self.take_bytes(row.value_length() as usize),
            expected: self.take_bytes(row.expected_length() as usize),
        })
    }

    #[inline]
    fn nth(&mut self, skipped: usize) -> Option<Operation<'a>> {
        let size = |row: &EncodedOperation| {
            let row = schema::Operation(*row);
            usize::from(row.key_length())
                + row.value_length() as usize
                + row.expected_length() as usize
        };
        let (before, rest) = self.headers.as_slice().split_at(skipped.min(self.headers.len()));
        self.take_bytes(before.iter().map(size).sum());
        self.headers = rest.iter();
        self.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.headers.len(), Some(self.headers.len()))
    }
}

impl ExactSizeIterator for Operations<'_> {}

impl<'a> Operations<'a> {
    #[inline]
    fn take_bytes(&mut self, length: usize) -> &'a [u8] {
        let (taken, rest) = self.data.split_at(length);
        self.data = rest;
        taken
    }
}

pub(super) type EncodedOperation = [u8; size_of::<schema::Operation>()];

/// A frame's command headers and data, with validated lengths.
#[derive(Clone, Copy, Debug)]
struct OperationBatch<'a> {
    /// The command headers; at most `FRAME_COMMANDS_MAX`, each within the size limits.
    headers: &'a [EncodedOperation],
    /// The concatenated keys and values of the commands.
    data: &'a [u8],
}

impl<'a> OperationBatch<'a> {
    fn validated(
        headers: &'a [EncodedOperation],
        data: &'a [[u8; 1]],
        check: impl Fn(usize, &schema::Operation) -> Result<(), WireError>,
    ) -> Result<Self, WireError> {
        let (count, max) = (headers.len(), FRAME_COMMANDS_MAX);
        if count > max {
            return Err(WireError::TooManyItems { what: "commands", count, max });
        }
        let mut claimed = 0;
        for (position, &row) in headers.iter().enumerate() {
            let row = schema::Operation(row);
            check(position, &row)?;
            claimed += checked_length(position, &row)?;
        }
        let data = data.as_flattened();
        if claimed != data.len() {
            return Err(WireError::DataLength { claimed, present: data.len() });
        }
        Ok(Self { headers, data })
    }

    fn operations(&self) -> Operations<'a> {
        Operations { headers: self.headers.iter(), data: self.data }
    }
}

/// Checks a command's lengths against the limits, and returns their sum.
fn checked_length(position: usize, row: &schema::Operation) -> Result<usize, WireError> {
    let key = usize::from(row.key_length());
    let (value, expected) = (row.value_length() as usize, row.expected_length() as usize);
    let limited = |what, length, min, max| {
        if (min..=max).contains(&length) {
            return Ok(());
        }
        Err(WireError::BadLength { position, what, length, min, max })
    };
    limited("key", key, 1, KEY_MAX)?;
    let is_call = row.kind() == OperationKind::Call.number();
    if row.flags() & FLAG_BY_SLOT != 0 && !(is_call && key == 2) {
        return Err(WireError::BadSlot { position });
    }
    limited("value", value, 0, if is_call { CALL_MAX } else { VALUE_MAX })?;
    limited("expected value", expected, 0, VALUE_MAX)?;
    Ok(key + value + expected)
}

/// Checks that an atomic batch has one slot and consecutive sequences, so that it is decided and deduplicated as a unit.
fn check_atomic_batch(mut operations: Operations<'_>) -> Result<(), WireError> {
    let Some(first) = operations.next() else { return Ok(()) };
    let slot = first.slot();
    let mut before = first.sequence;
    for (position, operation) in (1..).zip(operations) {
        if operation.slot() != slot {
            return Err(WireError::CrossSlot { position });
        }
        if before.0.checked_add(1) != Some(operation.sequence.0) {
            return Err(WireError::SequenceGap { position });
        }
        before = operation.sequence;
    }
    Ok(())
}

/// Rejects a write inside a `Read` frame: such frames are not replicated, so replicas would diverge. Whether a `Call`
/// writes is checked later, by the state machine.
fn check_is_read(position: usize, row: &schema::Operation) -> Result<(), WireError> {
    match OperationKind::from_number(row.kind()) {
        OperationKind::Get | OperationKind::Call | OperationKind::Unknown(_) => Ok(()),
        _ => Err(WireError::NotARead { position }),
    }
}

/// Parses a client's frame, and validates its structure, lengths and limits.
///
/// # Errors
/// If the frame is no request, or breaks the schema or a limit.
pub fn parse_request<'a>(frame: &Frame<'a>) -> Result<Request<'a>, WireError> {
    match frame.kind {
        FrameKind::Write => parse_write_batch(frame.body).map(Request::Write),
        FrameKind::Read => parse_read_batch(frame.body).map(Request::Read),
        FrameKind::OpenSession => {
            let (request, group) = peek_id_and_group(frame)?;
            let open = FlatTable::root(frame.body)?;
            let owner = SessionOwner::from_words([
                open.u64(schema::OpenSession::VT_NODE)?,
                open.u64(schema::OpenSession::VT_CORE)?,
                open.u64(schema::OpenSession::VT_STARTED)?,
            ]);
            Ok(Request::OpenSession { request, group, owner })
        }
        FrameKind::CloseSession => {
            let (request, group) = peek_id_and_group(frame)?;
            let close = FlatTable::root(frame.body)?;
            let session = SessionId(close.u64(schema::CloseSession::VT_SESSION)?);
            Ok(Request::CloseSession { request, group, session })
        }
        FrameKind::MapRequest => Ok(Request::Map { request: peek_id_and_group(frame)?.0 }),
        other => Err(WireError::UnexpectedKind(other)),
    }
}

fn parse_write_batch(body: &[u8]) -> Result<WriteBatch<'_>, WireError> {
    let write = FlatTable::root(body)?;
    let rows = write.required_vector(schema::Write::VT_OPERATIONS)?;
    let data = write.required_vector(schema::Write::VT_DATA)?;
    let atomic = write.u8(schema::Write::VT_ATOMIC)? != 0;
    let batch = OperationBatch::validated(rows, data, |_, _| Ok(()))?;
    if atomic {
        check_atomic_batch(batch.operations())?;
    }
    Ok(WriteBatch {
        request: write.u64(schema::Write::VT_REQUEST)?,
        group: GroupId(write.u32(schema::Write::VT_GROUP)?),
        session: SessionId(write.u64(schema::Write::VT_SESSION)?),
        lowest_awaited: Sequence(write.u64(schema::Write::VT_LOWEST_AWAITED)?),
        atomic,
        batch,
    })
}

fn parse_read_batch(body: &[u8]) -> Result<ReadBatch<'_>, WireError> {
    let read = FlatTable::root(body)?;
    let rows = read.required_vector(schema::Read::VT_OPERATIONS)?;
    let data = read.required_vector(schema::Read::VT_DATA)?;
    Ok(ReadBatch {
        request: read.u64(schema::Read::VT_REQUEST)?,
        group: GroupId(read.u32(schema::Read::VT_GROUP)?),
        batch: OperationBatch::validated(rows, data, check_is_read)?,
    })
}

/// Returns the request's ID and target group, without parsing its commands.
///
/// A map request is for no group and any core can answer it: it has group 0 here.
///
/// # Errors
/// If the frame is no request or its structure is broken; `parse_request` may still fail where this
/// succeeds.
pub fn peek_id_and_group(frame: &Frame<'_>) -> Result<(u64, GroupId), WireError> {
    let (request, group) = match frame.kind {
        FrameKind::Write => (schema::Write::VT_REQUEST, Some(schema::Write::VT_GROUP)),
        FrameKind::Read => (schema::Read::VT_REQUEST, Some(schema::Read::VT_GROUP)),
        FrameKind::OpenSession => {
            (schema::OpenSession::VT_REQUEST, Some(schema::OpenSession::VT_GROUP))
        }
        FrameKind::CloseSession => {
            (schema::CloseSession::VT_REQUEST, Some(schema::CloseSession::VT_GROUP))
        }
        FrameKind::MapRequest => (schema::MapRequest::VT_REQUEST, None),
        other => return Err(WireError::UnexpectedKind(other)),
    };
    let table = FlatTable::root(frame.body)?;
    let group = group.map_or(Ok(0), |group| table.u32(group))?;
    Ok((table.u64(request)?, GroupId(group)))
}

/// Returns the first command of a `Read` frame if it is a `Call`, without validating the frame. This rules out rare
/// calls at a fraction of the cost of [`parse_request`].
#[inline]
pub fn peek_first_read_call<'a>(frame: &Frame<'a>) -> Option<&'a [u8]> {
    let read = FlatTable::root(frame.body_if_kind_matches(FrameKind::Read).ok()?).ok()?;
    let row = schema::Operation(*read.vector(schema::Read::VT_OPERATIONS).ok()??.first()?);
    if row.kind() != OperationKind::Call.number() {
        return None;
    }
    let data = read.vector::<1>(schema::Read::VT_DATA).ok()??.as_flattened();
    data.get(row.key_length().into()..)?.get(..row.value_length() as usize)
}

/// The [numbers](OperationKind::number) of the kinds of a `Write` or `Read` frame's commands, without validating them.
///
/// # Errors
/// If the frame is of another kind, or its structure is broken.
pub fn operation_kinds(frame: &Frame<'_>) -> Result<Vec<u8>, WireError> {
    let field = match frame.kind {
        FrameKind::Write => schema::Write::VT_OPERATIONS,
        FrameKind::Read => schema::Read::VT_OPERATIONS,
        other => return Err(WireError::UnexpectedKind(other)),
    };
    let rows: &[EncodedOperation] = FlatTable::root(frame.body)?.required_vector(field)?;
    Ok(rows.iter().map(|&row| schema::Operation(row).kind()).collect())
}

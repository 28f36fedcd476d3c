//! Flat tables: `FlatBuffers` whose root holds numbers and vectors of structs or bytes, and no nested tables.
//!
//! Most traffic is flat: commands, replies and the frequent Raft messages. The library's verifier and builder are made
//! for nested and shared tables, and dominate the cost of a small frame. Here a field is checked when it is read,
//! against the ends of its table and of the body, and a frame is written from front to back. The bytes are the same
//! format, for any reader.
//!
//! ```text
//! body │ root │ vtable: lengths, place of each field │ table: numbers, offsets │ count, elements, 0 │ …
//! ```
//!
//! Source: `FlatBuffers`, "Internals".

use flatbuffers::VOffsetT;
use sunstar_base::Bytes;

use super::WireError;
use super::frame::{FrameKind, HEADER_LEN, append_frame_with};

#[derive(Clone, Copy)]
pub(super) struct FlatTable<'a> {
    body: &'a [u8],
    /// The offset of the table in `body`.
    table_offset: usize,
    /// The table's bytes, with the length that its vtable declares.
    table_bytes: &'a [u8],
    /// The vtable: each field's offset in the table, or 0 if the field is absent.
    vtable: &'a [u8],
}

/// The value of a field to be written.
#[derive(Clone, Copy)]
pub(super) enum Field<'a> {
    /// The field is omitted, and reads as 0 or as a missing vector.
    Absent,
    U8(u8),
    U32(u32),
    U64(u64),
    Vector {
        count: usize,
        /// The elements one after another, each a struct as `flatc` lays it out, or a byte.
        bytes: &'a [u8],
    },
    /// A vector of bytes that lie in several buffers.
    ChunkedBytes(&'a [Bytes]),
}

impl<'a> FlatTable<'a> {
    /// The root table of `body`.
    ///
    /// # Errors
    /// If there is none.
    #[inline]
    pub(super) fn root(body: &'a [u8]) -> Result<Self, WireError> {
        Self::find_root(body).ok_or_else(|| malformed_error("it has no root table"))
    }

    /// Reads a `u64` field; 0 if it is absent.
    ///
    /// # Errors
    /// If the field lies outside the table.
    #[inline]
    pub(super) fn u64(&self, field: VOffsetT) -> Result<u64, WireError> {
        self.scalar_bytes(field).map(u64::from_le_bytes)
    }

    #[inline]
    pub(super) fn u32(&self, field: VOffsetT) -> Result<u32, WireError> {
        self.scalar_bytes(field).map(u32::from_le_bytes)
    }

    #[inline]
    pub(super) fn u8(&self, field: VOffsetT) -> Result<u8, WireError> {
        self.scalar_bytes(field).map(u8::from_le_bytes)
    }

    /// The elements of a vector, `SIZE` bytes each; `None` if it is absent.
    ///
    /// # Errors
    /// If it does not lie in the body.
    #[inline]
    pub(super) fn vector<const SIZE: usize>(
        &self,
        field: VOffsetT,
    ) -> Result<Option<&'a [[u8; SIZE]]>, WireError> {
        let Some(offset) = self.field_offset(field) else { return Ok(None) };
        self.vector_elements(offset)
            .map(Some)
            .ok_or_else(|| malformed_error("a vector leads out of it"))
    }

    /// Reads a vector that the schema requires.
    ///
    /// # Errors
    /// If the vector is absent or lies outside the body.
    #[inline]
    pub(super) fn required_vector<const SIZE: usize>(
        &self,
        field: VOffsetT,
    ) -> Result<&'a [[u8; SIZE]], WireError> {
        self.vector(field)?.ok_or_else(|| malformed_error("it lacks a vector"))
    }

    fn find_root(body: &'a [u8]) -> Option<Self> {
        let table_offset = u32::from_le_bytes(bytes_at(body, 0)?) as usize;
        let back = i32::from_le_bytes(bytes_at(body, table_offset)?);
        let at = usize::try_from(i64::try_from(table_offset).ok()? - i64::from(back)).ok()?;
        let length = |at| Some(usize::from(u16::from_le_bytes(bytes_at(body, at)?)));
        let (vtable, table_bytes) = (length(at)?, length(at + size_of::<VOffsetT>())?);
        let (vtable, table_bytes) =
            (body.get(at..at + vtable)?, body.get(table_offset..table_offset + table_bytes)?);
        Some(Self { body, table_offset, table_bytes, vtable })
    }

    #[inline]
    fn scalar_bytes<const SIZE: usize>(&self, field: VOffsetT) -> Result<[u8; SIZE], WireError> {
        let Some(offset) = self.field_offset(field) else { return Ok([0; SIZE]) };
        bytes_at(self.table_bytes, offset)
            .ok_or_else(|| malformed_error("a number leads out of its table"))
    }

    /// Returns a field's offset in the table, if it is present.
    #[inline]
    fn field_offset(&self, field: VOffsetT) -> Option<usize> {
        let offset = u16::from_le_bytes(bytes_at(self.vtable, usize::from(field))?);
        (offset != 0).then_some(usize::from(offset))
    }

    #[inline]
    fn vector_elements<const SIZE: usize>(&self, at: usize) -> Option<&'a [[u8; SIZE]]> {
        let offset = u32::from_le_bytes(bytes_at(self.table_bytes, at)?) as usize;
        let start = self.table_offset + at + offset;
        let count = u32::from_le_bytes(bytes_at(self.body, start)?) as usize;
        let elements =
            self.body.get(start + VECTOR_COUNT_BYTES..)?.get(..count.checked_mul(SIZE)?)?;
        Some(elements.as_chunks().0)
    }
}

impl<'a> Field<'a> {
    pub(super) const fn from_bytes(bytes: &'a [u8]) -> Self {
        Self::Vector { count: bytes.len(), bytes }
    }

    pub(super) const fn from_structs<const SIZE: usize>(structs: &'a [[u8; SIZE]]) -> Self {
        Self::Vector { count: structs.len(), bytes: structs.as_flattened() }
    }

    /// Bytes of a vector's elements; 0 for a number.
    #[inline]
    fn vector_data_bytes(&self) -> usize {
        match self {
            Self::Vector { bytes, .. } => bytes.len(),
            Self::ChunkedBytes(parts) => parts.iter().map(Bytes::len).sum(),
            _ => 0,
        }
    }

    /// Returns the field's inline size in the table.
    #[inline]
    const fn inline_size(&self) -> usize {
        match self {
            Self::Absent => 0,
            Self::U8(_) => 1,
            Self::U32(_) | Self::Vector { .. } | Self::ChunkedBytes(_) => 4,
            Self::U64(_) => 8,
        }
    }
}

/// Appends a frame to `out` whose root table has these fields, in schema order. Trailing fields may be omitted.
///
/// # Panics
/// As [`append_frame`](super::frame::append_frame).
pub(super) fn append_flat_frame<const FIELDS: usize>(
    kind: FrameKind,
    fields: &[Field<'_>; FIELDS],
    out: &mut Vec<u8>,
) {
    const { assert!(FIELDS <= FIELDS_MAX) };
    // A vector also has its count, padding and a final zero.
    let vectors: usize =
        fields.iter().map(|it| it.vector_data_bytes() + 2 * size_of::<u64>()).sum();
    out.reserve(HEADER_LEN + BYTES_BEFORE_VECTORS_MAX + vectors);
    append_frame_with(kind, out, |out| write_flat_body(fields, out));
}

/// Replaces `out` with the start of a frame: a blank header, and everything before its last vector's elements. Give
/// that vector a count but no bytes. The caller must then append the elements and one zero byte.
#[expect(clippy::inline_always, reason = "the caller knows the kinds of the fields")]
#[inline(always)]
pub(super) fn write_prefix<const FIELDS: usize>(fields: &[Field<'_>; FIELDS], out: &mut Vec<u8>) {
    const { assert!(FIELDS <= FIELDS_MAX) };
    out.clear();
    out.extend_from_slice(&[0; HEADER_LEN]);
    write_flat_body(fields, out);
    out.pop();
}

/// Appends a body with these fields to `out`, whose length must be a multiple of eight.
#[expect(clippy::inline_always, reason = "the caller knows the kinds of the fields")]
#[inline(always)]
fn write_flat_body<const FIELDS: usize>(fields: &[Field<'_>; FIELDS], out: &mut Vec<u8>) {
    let body = out.len();
    let vtable = 2 * size_of::<VOffsetT>() + FIELDS * size_of::<VOffsetT>();
    let start = align_for_4_byte_prefix(ROOT_OFFSET_BYTES + vtable);
    let all = |size| size * fields.iter().filter(|field| field.inline_size() == size).count();
    // Place the widest fields first, so that all are aligned.
    let mut long = VTABLE_OFFSET_BYTES;
    let mut word = long + all(8);
    let mut byte = word + all(4);
    let table = byte + all(1);
    let mut head = [0; BYTES_BEFORE_VECTORS_MAX];
    put(&mut head, 0, encode_u32(start));
    put(&mut head, ROOT_OFFSET_BYTES, encode_u16(vtable));
    put(&mut head, ROOT_OFFSET_BYTES + size_of::<VOffsetT>(), encode_u16(table));
    put(&mut head, start, encode_u32(start - ROOT_OFFSET_BYTES));
    let mut end = start + table;
    for (number, field) in fields.iter().enumerate() {
        let place = match *field {
            Field::Absent => continue,
            Field::U8(value) => set_field(&mut head, start, &mut byte, [value]),
            Field::U32(value) => set_field(&mut head, start, &mut word, value.to_le_bytes()),
            Field::U64(value) => set_field(&mut head, start, &mut long, value.to_le_bytes()),
            Field::Vector { .. } | Field::ChunkedBytes(_) => {
                let vector = align_for_4_byte_prefix(end);
                end = vector + VECTOR_COUNT_BYTES + field.vector_data_bytes() + 1;
                let offset = encode_u32(vector - start - word);
                set_field(&mut head, start, &mut word, offset)
            }
        };
        put(&mut head, ROOT_OFFSET_BYTES + (2 + number) * size_of::<VOffsetT>(), encode_u16(place));
    }
    out.reserve(end.next_multiple_of(ALIGNMENT));
    out.extend_from_slice(&head[..start + table]);
    for field in fields {
        let (count, bytes, parts): (_, &[u8], &[Bytes]) = match *field {
            Field::Vector { count, bytes } => (count, bytes, &[]),
            Field::ChunkedBytes(parts) => (field.vector_data_bytes(), &[], parts),
            _ => continue,
        };
        out.resize(body + align_for_4_byte_prefix(out.len() - body), 0);
        out.extend_from_slice(&encode_u32(count));
        out.extend_from_slice(bytes);
        for part in parts {
            out.extend_from_slice(part);
        }
        // `FlatBuffers` strings must end in a zero byte. Add one after every vector, since it does no harm elsewhere.
        out.push(0);
    }
}

/// Returns the first offset from `at` on that lies four bytes before an eight-byte boundary.
#[inline]
const fn align_for_4_byte_prefix(at: usize) -> usize {
    (at + 3) / ALIGNMENT * ALIGNMENT + 4
}

/// `SIZE` bytes of `bytes` from `at` on, if they are there.
#[inline]
fn bytes_at<const SIZE: usize>(bytes: &[u8], at: usize) -> Option<[u8; SIZE]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// Writes `value` at offset `next` of the table at `start`. Returns that offset, and advances `next`.
#[inline]
fn set_field<const SIZE: usize>(
    head: &mut [u8; BYTES_BEFORE_VECTORS_MAX],
    start: usize,
    next: &mut usize,
    value: [u8; SIZE],
) -> usize {
    let offset = *next;
    put(head, start + offset, value);
    *next += SIZE;
    offset
}

#[inline]
fn put<const SIZE: usize>(head: &mut [u8; BYTES_BEFORE_VECTORS_MAX], at: usize, bytes: [u8; SIZE]) {
    head[at..at + SIZE].copy_from_slice(&bytes);
}

#[inline]
fn encode_u32(number: usize) -> [u8; 4] {
    u32::try_from(number).expect("a body has some megabytes at most").to_le_bytes()
}

#[inline]
fn encode_u16(number: usize) -> [u8; 2] {
    u16::try_from(number).expect("a table has some bytes").to_le_bytes()
}

fn malformed_error(reason: &str) -> WireError {
    WireError::Malformed(reason.into())
}

/// Bytes of the offset that a body begins with.
const ROOT_OFFSET_BYTES: usize = 4;

const VTABLE_OFFSET_BYTES: usize = 4;

const VECTOR_COUNT_BYTES: usize = 4;

/// The largest alignment of any number or struct.
const ALIGNMENT: usize = 8;

/// The maximum number of fields in a written table.
const FIELDS_MAX: usize = 10;

/// The maximum size of what precedes a `FlatBuffers` message's vectors: root offset, vtable, padding and table.
const BYTES_BEFORE_VECTORS_MAX: usize =
    ROOT_OFFSET_BYTES + 4 + 2 * FIELDS_MAX + ALIGNMENT + VTABLE_OFFSET_BYTES + 8 * FIELDS_MAX;

// Offsets have 32 bits, so their sums cannot overflow a 64-bit `usize`.
const _: () = assert!(usize::BITS >= 64);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::verify_flatbuffer;
    use crate::generated::client as schema;
    use crate::tests::{encode_aligned, sole_frame};

    /// The `flatbuffers` library, which verifies every offset and alignment, can read this module's output.
    #[test]
    fn flatbuffers_crate_reads_the_hand_encoded_tables() {
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..2_000 {
            let rows: Vec<[u8; 24]> = (0..random.usize(..5)).map(|_| [random.u8(..); 24]).collect();
            let data: Vec<u8> = (0..random.usize(..20)).map(|_| random.u8(..)).collect();
            let (request, group, atomic) = (random.u64(..), random.u32(..), random.bool());
            let frame = encode_aligned(|out| {
                let fields = [
                    Field::U64(request),
                    Field::Absent,
                    Field::U64(3),
                    Field::U32(group),
                    Field::from_structs(&rows),
                    Field::from_bytes(&data),
                    Field::U8(atomic.into()),
                ];
                append_flat_frame(FrameKind::Write, &fields, out);
            });
            let body = sole_frame(&frame).body;
            let write =
                verify_flatbuffer::<schema::Write<'_>>(body).expect("written to the format");
            assert_eq!((write.request(), write.session(), write.lowest_awaited()), (request, 0, 3));
            assert_eq!((write.group(), write.atomic()), (group, atomic));
            assert!(write.operations().iter().map(|row| row.0).eq(rows.iter().copied()));
            assert_eq!(write.data().bytes(), data);

            let flat = FlatTable::root(body).expect("a table");
            assert_eq!(flat.u64(schema::Write::VT_REQUEST), Ok(request));
            assert_eq!(flat.u64(schema::Write::VT_SESSION), Ok(0));
            assert_eq!(flat.u32(schema::Write::VT_GROUP), Ok(group));
            assert_eq!(flat.u8(schema::Write::VT_ATOMIC), Ok(atomic.into()));
            assert_eq!(flat.required_vector(schema::Write::VT_OPERATIONS), Ok(&rows[..]));
            assert_eq!(flat.vector::<1>(schema::Write::VT_SESSION), Ok(None));
            // A field beyond those that were written reads as absent.
            assert_eq!(flat.u64(schema::Reply::VT_DETAIL), Ok(0));
        }
    }
}

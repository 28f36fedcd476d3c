//! Flat tables: `FlatBuffers` whose root holds numbers and vectors of structs or bytes, and nothing that
//! leads further.
//!
//! Most of what a server reads and writes is such: commands, answers, what replicas say all the time. The
//! library's verifier and builder are made for tables of tables, which share, nest and unfold, and cost more
//! than what a small frame carries. Here a field is checked when it is read, against the ends of its table and
//! of the body, and a frame is written from front to back. The bytes are the same format, for any reader.
//!
//! ```text
//! body │ root │ vtable: lengths, place of each field │ table: numbers, offsets │ count, elements, 0 │ …
//! ```
//!
//! Source: `FlatBuffers`, "Internals".

use flatbuffers::VOffsetT;
use sunstar_base::Bytes;

use super::WireError;
use super::frame::{FrameKind, HEADER, append_written};

/// A flat root table, read in place.
#[derive(Clone, Copy)]
pub(super) struct FlatTable<'a> {
    body: &'a [u8],
    /// Where the table begins in it.
    start: usize,
    /// The table's own bytes, as many as it says.
    table: &'a [u8],
    /// Says where in the table each field is; 0 if it is absent.
    vtable: &'a [u8],
}

/// What a field is written as.
#[derive(Clone, Copy)]
pub(super) enum Field<'a> {
    /// Not at all: to be read as 0, or as a vector that is not there.
    Absent,
    U8(u8),
    U32(u32),
    U64(u64),
    Vector {
        /// How many elements.
        count: usize,
        /// The elements one after another, each a struct as `flatc` lays it out, or a byte.
        bytes: &'a [u8],
    },
    /// A vector of bytes that lie in several buffers.
    Joined(&'a [Bytes]),
}

impl<'a> FlatTable<'a> {
    /// The root table of `body`.
    ///
    /// # Errors
    /// If there is none.
    #[inline]
    pub(super) fn root(body: &'a [u8]) -> Result<Self, WireError> {
        Self::find(body).ok_or_else(|| broken("it has no root table"))
    }

    /// A number; 0 if it is absent.
    ///
    /// # Errors
    /// If it does not lie in the table.
    #[inline]
    pub(super) fn u64(&self, field: VOffsetT) -> Result<u64, WireError> {
        self.number(field).map(u64::from_le_bytes)
    }

    /// As [`Self::u64`].
    #[inline]
    pub(super) fn u32(&self, field: VOffsetT) -> Result<u32, WireError> {
        self.number(field).map(u32::from_le_bytes)
    }

    /// As [`Self::u64`].
    #[inline]
    pub(super) fn u8(&self, field: VOffsetT) -> Result<u8, WireError> {
        self.number(field).map(u8::from_le_bytes)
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
        let Some(place) = self.place(field) else { return Ok(None) };
        self.elements(place).map(Some).ok_or_else(|| broken("a vector leads out of it"))
    }

    /// The same of a vector that the schema requires.
    ///
    /// # Errors
    /// Also if it is absent.
    #[inline]
    pub(super) fn required<const SIZE: usize>(
        &self,
        field: VOffsetT,
    ) -> Result<&'a [[u8; SIZE]], WireError> {
        self.vector(field)?.ok_or_else(|| broken("it lacks a vector"))
    }

    fn find(body: &'a [u8]) -> Option<Self> {
        let start = u32::from_le_bytes(bytes_at(body, 0)?) as usize;
        let back = i32::from_le_bytes(bytes_at(body, start)?);
        let at = usize::try_from(i64::try_from(start).ok()? - i64::from(back)).ok()?;
        let length = |at| Some(usize::from(u16::from_le_bytes(bytes_at(body, at)?)));
        let (vtable, table) = (length(at)?, length(at + size_of::<VOffsetT>())?);
        let (vtable, table) = (body.get(at..at + vtable)?, body.get(start..start + table)?);
        Some(Self { body, start, table, vtable })
    }

    #[inline]
    fn number<const SIZE: usize>(&self, field: VOffsetT) -> Result<[u8; SIZE], WireError> {
        let Some(place) = self.place(field) else { return Ok([0; SIZE]) };
        bytes_at(self.table, place).ok_or_else(|| broken("a number leads out of its table"))
    }

    /// Where in the table a field is, if it is there.
    #[inline]
    fn place(&self, field: VOffsetT) -> Option<usize> {
        let place = u16::from_le_bytes(bytes_at(self.vtable, usize::from(field))?);
        (place != 0).then_some(usize::from(place))
    }

    #[inline]
    fn elements<const SIZE: usize>(&self, place: usize) -> Option<&'a [[u8; SIZE]]> {
        let offset = u32::from_le_bytes(bytes_at(self.table, place)?) as usize;
        let start = self.start + place + offset;
        let count = u32::from_le_bytes(bytes_at(self.body, start)?) as usize;
        let elements = self.body.get(start + COUNT_BYTES..)?.get(..count.checked_mul(SIZE)?)?;
        Some(elements.as_chunks().0)
    }
}

impl<'a> Field<'a> {
    /// Bytes, one after another.
    pub(super) const fn bytes(bytes: &'a [u8]) -> Self {
        Self::Vector { count: bytes.len(), bytes }
    }

    /// Structs, one after another.
    pub(super) const fn structs<const SIZE: usize>(structs: &'a [[u8; SIZE]]) -> Self {
        Self::Vector { count: structs.len(), bytes: structs.as_flattened() }
    }

    /// Bytes of a vector's elements; 0 for a number.
    #[inline]
    fn elements_size(&self) -> usize {
        match self {
            Self::Vector { bytes, .. } => bytes.len(),
            Self::Joined(parts) => parts.iter().map(Bytes::len).sum(),
            _ => 0,
        }
    }

    /// Bytes that it takes in the table.
    #[inline]
    const fn size(&self) -> usize {
        match self {
            Self::Absent => 0,
            Self::U8(_) => 1,
            Self::U32(_) | Self::Vector { .. } | Self::Joined(_) => 4,
            Self::U64(_) => 8,
        }
    }
}

/// Appends a frame to `out` whose root table has these fields, which are those of the schema in its order;
/// those at its end may be left out.
///
/// # Panics
/// As [`append_frame`](super::frame::append_frame).
pub(super) fn append_flat<const FIELDS: usize>(
    kind: FrameKind,
    fields: &[Field<'_>; FIELDS],
    out: &mut Vec<u8>,
) {
    const { assert!(FIELDS <= FIELDS_MAX) };
    append_written(kind, out, |out| write_flat(fields, out));
}

/// Replaces `out` by what precedes the elements of a frame's last vector, which is to be given with its count and no
/// bytes. The header is left blank. Behind the elements belongs one zero.
pub(super) fn write_prefix<const FIELDS: usize>(fields: &[Field<'_>; FIELDS], out: &mut Vec<u8>) {
    const { assert!(FIELDS <= FIELDS_MAX) };
    out.clear();
    out.extend_from_slice(&[0; HEADER]);
    write_flat(fields, out);
    out.pop();
}

/// `out`: ends where a body begins, at a multiple of eight bytes.
fn write_flat<const FIELDS: usize>(fields: &[Field<'_>; FIELDS], out: &mut Vec<u8>) {
    let body = out.len();
    let vtable = 2 * size_of::<VOffsetT>() + FIELDS * size_of::<VOffsetT>();
    let start = before_aligned(ROOT_BYTES + vtable);
    let all = |size| size * fields.iter().filter(|field| field.size() == size).count();
    // The widest fields first: then all are aligned.
    let mut long = VTABLE_OFFSET_BYTES;
    let mut word = long + all(8);
    let mut byte = word + all(4);
    let table = byte + all(1);
    let mut head = [0; HEAD_MAX];
    put(&mut head, 0, of_32_bits(start));
    put(&mut head, ROOT_BYTES, of_16_bits(vtable));
    put(&mut head, ROOT_BYTES + size_of::<VOffsetT>(), of_16_bits(table));
    put(&mut head, start, of_32_bits(start - ROOT_BYTES));
    let mut end = start + table;
    for (number, field) in fields.iter().enumerate() {
        let place = match *field {
            Field::Absent => continue,
            Field::U8(value) => set(&mut head, start, &mut byte, [value]),
            Field::U32(value) => set(&mut head, start, &mut word, value.to_le_bytes()),
            Field::U64(value) => set(&mut head, start, &mut long, value.to_le_bytes()),
            Field::Vector { .. } | Field::Joined(_) => {
                let vector = before_aligned(end);
                end = vector + COUNT_BYTES + field.elements_size() + 1;
                let offset = of_32_bits(vector - start - word);
                set(&mut head, start, &mut word, offset)
            }
        };
        put(&mut head, ROOT_BYTES + (2 + number) * size_of::<VOffsetT>(), of_16_bits(place));
    }
    out.reserve(end.next_multiple_of(ALIGNMENT));
    out.extend_from_slice(&head[..start + table]);
    for field in fields {
        let (count, bytes, parts): (_, &[u8], &[Bytes]) = match *field {
            Field::Vector { count, bytes } => (count, bytes, &[]),
            Field::Joined(parts) => (field.elements_size(), &[], parts),
            _ => continue,
        };
        out.resize(body + before_aligned(out.len() - body), 0);
        out.extend_from_slice(&of_32_bits(count));
        out.extend_from_slice(bytes);
        for part in parts {
            out.extend_from_slice(part);
        }
        // A text must have a zero behind it; it does no harm behind others.
        out.push(0);
    }
}

/// The first place from `at` on that is four bytes before one aligned for any field.
#[inline]
const fn before_aligned(at: usize) -> usize {
    (at + 3) / ALIGNMENT * ALIGNMENT + 4
}

/// `SIZE` bytes of `bytes` from `at` on, if they are there.
#[inline]
fn bytes_at<const SIZE: usize>(bytes: &[u8], at: usize) -> Option<[u8; SIZE]> {
    bytes.get(at..)?.first_chunk().copied()
}

/// Sets the field at `next` of the table at `start`. Returns its place, and moves on to the next one.
#[inline]
fn set<const SIZE: usize>(
    head: &mut [u8; HEAD_MAX],
    start: usize,
    next: &mut usize,
    value: [u8; SIZE],
) -> usize {
    let place = *next;
    put(head, start + place, value);
    *next += SIZE;
    place
}

#[inline]
fn put<const SIZE: usize>(head: &mut [u8; HEAD_MAX], at: usize, bytes: [u8; SIZE]) {
    head[at..at + SIZE].copy_from_slice(&bytes);
}

#[inline]
fn of_32_bits(number: usize) -> [u8; 4] {
    u32::try_from(number).expect("a body has some megabytes at most").to_le_bytes()
}

#[inline]
fn of_16_bits(number: usize) -> [u8; 2] {
    u16::try_from(number).expect("a table has some bytes").to_le_bytes()
}

fn broken(how: &str) -> WireError {
    WireError::Structure(how.into())
}

/// Bytes of the offset that a body begins with.
const ROOT_BYTES: usize = 4;

/// Bytes that a table begins with: how far before it its vtable is.
const VTABLE_OFFSET_BYTES: usize = 4;

/// Bytes of the count that a vector begins with.
const COUNT_BYTES: usize = 4;

/// What numbers and structs are aligned to, at most.
const ALIGNMENT: usize = 8;

/// Fields that a table can be written with.
const FIELDS_MAX: usize = 10;

/// Bytes up to the table's end, at most: root, vtable, padding, table.
const HEAD_MAX: usize =
    ROOT_BYTES + 4 + 2 * FIELDS_MAX + ALIGNMENT + VTABLE_OFFSET_BYTES + 8 * FIELDS_MAX;

// Offsets are of 32 bits: their sums do not overflow.
const _: () = assert!(usize::BITS >= 64);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::verified_root;
    use crate::generated::client as schema;
    use crate::tests::{encoded, sole_frame};

    /// The library, which verifies every offset and alignment, reads what is written here.
    #[test]
    fn the_library_reads_the_same() {
        let mut random = fastrand::Rng::with_seed(7);
        for _ in 0..2_000 {
            let rows: Vec<[u8; 24]> = (0..random.usize(..5)).map(|_| [random.u8(..); 24]).collect();
            let data: Vec<u8> = (0..random.usize(..20)).map(|_| random.u8(..)).collect();
            let (request, group, atomic) = (random.u64(..), random.u32(..), random.bool());
            let frame = encoded(|out| {
                let fields = [
                    Field::U64(request),
                    Field::Absent,
                    Field::U64(3),
                    Field::U32(group),
                    Field::structs(&rows),
                    Field::bytes(&data),
                    Field::U8(atomic.into()),
                ];
                append_flat(FrameKind::Write, &fields, out);
            });
            let body = sole_frame(&frame).body;
            let write = verified_root::<schema::Write<'_>>(body).expect("written to the format");
            assert_eq!((write.request(), write.session(), write.lowest_awaited()), (request, 0, 3));
            assert_eq!((write.group(), write.atomic()), (group, atomic));
            assert!(write.operations().iter().map(|row| row.0).eq(rows.iter().copied()));
            assert_eq!(write.data().bytes(), data);

            let flat = FlatTable::root(body).expect("a table");
            assert_eq!(flat.u64(schema::Write::VT_REQUEST), Ok(request));
            assert_eq!(flat.u64(schema::Write::VT_SESSION), Ok(0));
            assert_eq!(flat.u32(schema::Write::VT_GROUP), Ok(group));
            assert_eq!(flat.u8(schema::Write::VT_ATOMIC), Ok(atomic.into()));
            assert_eq!(flat.required(schema::Write::VT_OPERATIONS), Ok(&rows[..]));
            assert_eq!(flat.vector::<1>(schema::Write::VT_SESSION), Ok(None));
            // From another schema's point of view there are more fields.
            assert_eq!(flat.u64(schema::Reply::VT_DETAIL), Ok(0));
        }
    }
}

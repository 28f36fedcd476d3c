//! One piece of a slot's content on its way to another group. The bytes are laid out in
//! `schema/slot.md`.
//!
//! They come from another node: all of them are looked at before the first one counts.

use sunstar_base::limits::{KEY_MAX, LONG_KEY_MAX, LONG_VALUE_MAX, VALUE_MAX};
use sunstar_base::{ClusterVersion, Index, Slot, WallTime};

use crate::collection::{Form, PART_MAX};
use crate::encoding::{CutShort, Reader};
use crate::table::records::WAITER;
use crate::table::{Meta, Name, VERSION_END};

/// Version of the format.
const FORMAT: u16 = 2;

/// That of a piece with collections, waiters, databases or scripts, which came with cluster version 3.
const TYPED_FORMAT: u16 = 3;

/// That of a piece with long keys, strings or elements, which came with cluster version 4.
const LONG_FORMAT: u16 = 4;

/// That of a piece with what came with cluster version 5.
const FIFTH_FORMAT: u16 = 5;

/// That of a piece with streams as cluster version 6 stores them.
const SIXTH_FORMAT: u16 = 6;

/// Where the flags stand.
const FLAGS_AT: usize = 4;

/// Where the time stands.
const TIME_AT: usize = FLAGS_AT + 1 + 4 * size_of::<u64>();

/// Flag: the last piece of its round.
const LAST: u8 = 1;

/// Flag: the source was frozen at the export that the round leads to.
const FINAL: u8 = 2;

/// Kinds of records.
const PUT: u8 = 1;
const REMOVE: u8 = 2;

/// Flag of a record: there is an expiry.
const EXPIRES: u8 = 2;

/// Why bytes are not a piece of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PieceError {
    /// It ends within its header or a record.
    #[error("it is cut short")]
    Truncated,
    /// The format is another version's.
    #[error("it has format {0}; this version reads formats {FORMAT} to {SIXTH_FORMAT}")]
    Format(u16),
    /// There is no such slot.
    #[error("it is of slot {0}, which does not exist")]
    BadSlot(u16),
    /// A flag that is not known.
    #[error("it has unknown flags {0:#04x}")]
    BadFlags(u8),
    /// A record of unknown kind.
    #[error("it has a record of unknown kind {0}")]
    UnknownRecord(u8),
    /// A key or a value exceeds what may be.
    #[error("it has a key or a value of {0} bytes, more than there may be")]
    TooLong(u32),
    /// A key's slot is another one.
    #[error("it has a key that is not of slot {0}")]
    BadKey(Slot),
    /// A collection is malformed.
    #[error("it has a malformed collection")]
    BadCollection,
    /// A version or an expiry that cannot be.
    #[error("it has a key of version {version} and expiry {expiry}, which cannot be")]
    BadMeta {
        /// The version.
        version: u64,
        /// The expiry.
        expiry: u64,
    },
}

impl From<CutShort> for PieceError {
    fn from(_: CutShort) -> Self {
        Self::Truncated
    }
}

/// What a piece begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The slot.
    pub slot: Slot,
    /// Whether the round ends with it.
    pub is_last: bool,
    /// Whether the source was frozen at the export that the round leads to.
    pub is_final: bool,
    /// The name of the arrival that it is for.
    pub arrival: Index,
    /// Its number within that arrival.
    pub number: u64,
    /// The hash of the content that the round begins with.
    pub from: u64,
    /// The hash of the content that the round leads to.
    pub to: u64,
    /// The slot's time when the piece was sent.
    pub time: WallTime,
}

impl Header {
    /// Begins a piece with it; whether it is the last one is said by [`mark_last`].
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&FORMAT.to_le_bytes());
        out.extend_from_slice(&self.slot.number().to_le_bytes());
        out.push(if self.is_final { FINAL } else { 0 });
        for word in [self.arrival.0, self.number, self.from, self.to, self.time.0] {
            out.extend_from_slice(&word.to_le_bytes());
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, PieceError> {
        let format = u16::from_le_bytes(reader.array()?);
        if !(FORMAT..=SIXTH_FORMAT).contains(&format) {
            return Err(PieceError::Format(format));
        }
        let slot = u16::from_le_bytes(reader.array()?);
        let slot = Slot::new(slot).ok_or(PieceError::BadSlot(slot))?;
        let flags = u8::from_le_bytes(reader.array()?);
        if flags & !(LAST | FINAL) != 0 {
            return Err(PieceError::BadFlags(flags));
        }
        let (is_last, is_final) = (flags & LAST != 0, flags & FINAL != 0);
        let (arrival, number) = (Index(reader.word()?), reader.word()?);
        let (from, to) = (reader.word()?, reader.word()?);
        let time = WallTime(reader.word()?);
        Ok(Self { slot, is_last, is_final, arrival, number, from, to, time })
    }
}

/// Where a piece belongs, for who passes it on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PiecePlace {
    /// The slot.
    pub slot: Slot,
    /// The name of the arrival that it is for.
    pub arrival: Index,
    /// Its number within that arrival.
    pub number: u64,
    /// Whether the slot can be served when it is taken in, all those before it having been.
    pub completes: bool,
    /// Whether the slot is served by nobody: it was frozen before the piece was made.
    pub is_final: bool,
}

impl PiecePlace {
    /// Where a piece belongs. What follows its header is not looked at.
    ///
    /// # Errors
    /// If it does not begin as pieces do.
    pub fn of(piece: &[u8]) -> Result<Self, PieceError> {
        let Header { slot, is_last, is_final, arrival, number, .. } =
            Header::read(&mut Reader(piece))?;
        Ok(Self { slot, arrival, number, completes: is_last && is_final, is_final })
    }
}

/// If a piece is the first of a round of a backup: the content hash that the round begins with, which is 0 for nothing.
pub fn round_begun_by(piece: &[u8]) -> Option<u64> {
    let header = Header::read(&mut Reader(piece)).ok()?;
    (header.number == 0).then_some(header.from)
}

/// The format that bytes say they have.
pub fn format_of(piece: &[u8]) -> Option<u16> {
    piece.first_chunk().copied().map(u16::from_le_bytes)
}

/// Says in a piece that was written that it is the last one of its round.
pub(crate) fn mark_last(piece: &mut [u8]) {
    piece[FLAGS_AT] |= LAST;
}

/// Gives a piece that was written another time.
pub fn set_time(piece: &mut [u8], time: WallTime) {
    piece[TIME_AT..][..size_of::<u64>()].copy_from_slice(&time.0.to_le_bytes());
}

/// What becomes of one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change<'a> {
    /// It has this value.
    Put {
        /// The key.
        name: Name<'a>,
        /// Its version and expiry.
        meta: Meta,
        /// How `value` is to be read.
        form: Form,
        /// Its value, or a part of it.
        value: &'a [u8],
    },
    /// It is not there any more.
    Remove {
        /// The key.
        name: Name<'a>,
    },
}

impl<'a> Change<'a> {
    /// Appends its record to a piece.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let length = |length: usize| {
            let length = u32::try_from(length).expect("keys and values are far below 4 GiB");
            length.to_le_bytes()
        };
        let format = self.format().max(format_of(out).expect("the header is written"));
        out[..2].copy_from_slice(&format.to_le_bytes());
        match *self {
            Self::Put { name, meta: Meta { version, expiry }, form, value } => {
                let expires = if expiry == 0 { 0 } else { EXPIRES };
                out.extend_from_slice(&[PUT, name.flags() | expires | form.flags()]);
                out.extend_from_slice(&length(name.written_len()));
                out.extend_from_slice(&length(value.len()));
                out.extend_from_slice(&version.to_le_bytes());
                if expiry != 0 {
                    out.extend_from_slice(&expiry.to_le_bytes());
                }
                name.write(out);
                out.extend_from_slice(value);
            }
            Self::Remove { name } => {
                out.extend_from_slice(&[REMOVE, name.flags()]);
                out.extend_from_slice(&length(name.written_len()));
                name.write(out);
            }
        }
    }

    fn read(reader: &mut Reader<'a>, format: u16) -> Result<Self, PieceError> {
        let (is_typed, is_long) = (format >= TYPED_FORMAT, format >= LONG_FORMAT);
        let [kind, flags] = reader.array()?;
        let known = match kind {
            PUT if is_typed => Name::FLAGS | EXPIRES | Form::FLAGS,
            PUT => Name::OURS | EXPIRES,
            REMOVE if is_typed => Name::FLAGS,
            REMOVE => Name::OURS,
            kind => return Err(PieceError::UnknownRecord(kind)),
        };
        if flags & !known != 0 {
            return Err(PieceError::BadFlags(flags));
        }
        let name_of = |bytes| Name::read(flags, bytes).ok_or(PieceError::BadFlags(flags));
        let key_max = if is_long { LONG_KEY_MAX } else { KEY_MAX };
        let key_length = length(reader, key_max + usize::from(flags & Name::FLAGS > Name::OURS))?;
        if kind == REMOVE {
            return Ok(Self::Remove { name: name_of(reader.take(key_length)?)? });
        }
        let is_string = !is_typed || flags & (Name::OURS | Form::FLAGS) == 0;
        let value_length = length(reader, if is_string { VALUE_MAX } else { PART_MAX })?;
        let version = reader.word()?;
        let expiry = if flags & EXPIRES == 0 { 0 } else { reader.word()? };
        if version >= VERSION_END || (flags & EXPIRES != 0) != (expiry != 0) {
            return Err(PieceError::BadMeta { version, expiry });
        }
        let name = name_of(reader.take(key_length)?)?;
        let meta = Meta { version, expiry };
        let value = reader.take(value_length)?;
        let form = Form::checked(flags, value).filter(|form| is_long || !form.is_long(value));
        let form = form.filter(|form| format >= FIFTH_FORMAT || !form.needs_version_5(value));
        let form = form.filter(|form| format >= SIXTH_FORMAT || !form.needs_version_6(value));
        let form = form.ok_or(PieceError::BadCollection)?;
        if matches!(form, Form::FirstBlocks | Form::NextBlocks) && !name.is_record {
            length(&mut Reader(value), LONG_VALUE_MAX)?;
        }
        Ok(Self::Put { name, meta, form, value })
    }

    /// The oldest format that can hold it.
    fn format(&self) -> u16 {
        match *self {
            Self::Put { form, value, .. } if form.needs_version_6(value) => SIXTH_FORMAT,
            Self::Put { form, value, .. } if form.needs_version_5(value) => FIFTH_FORMAT,
            _ if self.name().key.len() > KEY_MAX => LONG_FORMAT,
            Self::Put { form, value, .. } if form.is_long(value) => LONG_FORMAT,
            _ if self.is_typed() => TYPED_FORMAT,
            _ => FORMAT,
        }
    }

    /// Whether it needs cluster version 3, which also brought the records that never expire.
    fn is_typed(&self) -> bool {
        let Self::Put { name, meta, form, .. } = *self else { return self.name().database != 0 };
        form != Form::String
            || name.database != 0
            || name.is_record && (meta.expiry == 0 || name.key.starts_with(&[WAITER]))
    }

    const fn name(&self) -> Name<'a> {
        match *self {
            Self::Put { name, .. } | Self::Remove { name } => name,
        }
    }
}

/// A length that is not above `max`.
fn length(reader: &mut Reader<'_>, max: usize) -> Result<usize, PieceError> {
    let length = u32::from_le_bytes(reader.array()?);
    match usize::try_from(length) {
        Ok(length) if length <= max => Ok(length),
        _ => Err(PieceError::TooLong(length)),
    }
}

/// A piece all of whose bytes are in order.
pub struct Piece<'a> {
    /// Its slot, and its place in its round.
    pub header: Header,
    format: u16,
    /// Records, one after another.
    records: &'a [u8],
}

impl<'a> Piece<'a> {
    /// Looks at all of a piece.
    ///
    /// # Errors
    /// If it is not one.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, PieceError> {
        let mut reader = Reader(bytes);
        let header = Header::read(&mut reader)?;
        let (records, format) = (reader.0, format_of(bytes).expect("the header was read"));
        while !reader.0.is_empty() {
            let change = Change::read(&mut reader, format)?;
            let name = change.name();
            if !name.is_record && Slot::of_key(name.key) != header.slot {
                return Err(PieceError::BadKey(header.slot));
            }
        }
        Ok(Self { header, format, records })
    }

    /// The cluster version that it needs.
    pub const fn version(&self) -> ClusterVersion {
        match self.format {
            FORMAT => ClusterVersion::FIRST,
            TYPED_FORMAT => ClusterVersion::THIRD,
            LONG_FORMAT => ClusterVersion::FOURTH,
            FIFTH_FORMAT => ClusterVersion::FIFTH,
            _ => ClusterVersion::SIXTH,
        }
    }

    /// What it changes, in order.
    pub fn changes(&self) -> impl Iterator<Item = Change<'a>> {
        let (mut reader, format) = (Reader(self.records), self.format);
        std::iter::from_fn(move || Change::read(&mut reader, format).ok())
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect_file;
    use sunstar_base::hex_dump;

    use super::*;

    fn header() -> Header {
        let (slot, arrival) = (Slot::of_key(b"{a}"), Index(0x42));
        let (from, to) = (0x0102_0304_0506_0708, 0x1112_1314_1516_1718);
        let time = WallTime(0x2122_2324_2526_2728);
        Header { slot, is_last: false, is_final: true, arrival, number: 3, from, to, time }
    }

    const FOR_EVER: Meta = Meta { version: 0x31, expiry: 0 };
    const FOR_A_WHILE: Meta = Meta { version: 0x32, expiry: 0x0196_f8a1_2c00 };

    const CHANGES: [Change<'static>; 4] = [
        Change::Put {
            name: Name::of_key(b"{a}one"),
            meta: FOR_EVER,
            form: Form::String,
            value: b"1",
        },
        Change::Remove { name: Name::of_key(b"{a}two") },
        Change::Put { name: Name::of_key(b"{a}"), meta: FOR_EVER, form: Form::String, value: b"" },
        Change::Put {
            name: Name::of_record(b"told"),
            meta: FOR_A_WHILE,
            form: Form::String,
            value: b"OK",
        },
    ];

    fn written() -> Vec<u8> {
        let mut bytes = Vec::new();
        header().write(&mut bytes);
        for change in CHANGES {
            change.write(&mut bytes);
        }
        mark_last(&mut bytes);
        bytes
    }

    #[test]
    fn the_format_is_the_one_written_down() {
        expect_file!["../../../schema/slot.hex"].assert_eq(&hex_dump::of(&written()));
        let bytes = hex_dump::bytes(include_str!("../../../schema/slot.hex"), written().len());
        let piece = Piece::parse(&bytes).expect("as it was written");
        assert_eq!(piece.header, Header { is_last: true, ..header() });
        assert!(piece.changes().eq(CHANGES));
    }

    #[test]
    fn a_piece_is_whole_or_refused() {
        let bytes = written();
        let error = |bytes: &[u8]| Piece::parse(bytes).err();
        // Cut between records it is a shorter piece: that one is missing is seen by the content's hash.
        let whole = [45, 70, 82, 103];
        assert_eq!(whole.map(|at| error(&bytes[..at])), [None; 4]);
        let cuts = (0..bytes.len()).filter(|at| !whole.contains(at));
        for cut in cuts {
            assert_eq!(error(&bytes[..cut]), Some(PieceError::Truncated), "cut at {cut}");
        }
    }

    #[test]
    fn what_is_wrong_is_named() {
        let error = |at: usize, with: &[u8]| {
            let mut bytes = written();
            bytes[at..at + with.len()].copy_from_slice(with);
            Piece::parse(&bytes).err()
        };
        assert_eq!(error(0, &[1]), Some(PieceError::Format(1)));
        assert_eq!(error(2, &[0, 0x40]), Some(PieceError::BadSlot(16_384)));
        assert_eq!(error(FLAGS_AT, &[4]), Some(PieceError::BadFlags(4)));
        assert_eq!(error(45, &[0]), Some(PieceError::UnknownRecord(0)));
        assert_eq!(error(46, &[4]), Some(PieceError::BadFlags(4)));
        assert_eq!(error(47, &[0xff; 4]), Some(PieceError::TooLong(u32::MAX)));
        assert_eq!(error(51, &[1, 0, 0x10]), Some(PieceError::TooLong((1 << 20) + 1)));
        assert_eq!(error(64, b"b"), Some(PieceError::BadKey(header().slot)));
        let version = 0x4000_0000_0000_0031;
        assert_eq!(error(62, &[0x40]), Some(PieceError::BadMeta { version, expiry: 0 }));
        assert_eq!(error(63, b"b"), Some(PieceError::BadKey(header().slot)));
    }
}

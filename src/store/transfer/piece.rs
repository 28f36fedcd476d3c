//! The format of a *piece*: one part of a slot's content in a transfer. See `schema/slot.md`.
//!
//! Pieces come from another node, so each is validated completely before any of it is applied.

use sunstar_base::limits::{KEY_MAX, LONG_KEY_MAX, LONG_VALUE_MAX, VALUE_MAX};
use sunstar_base::{ClusterVersion, Index, Slot, WallTime};

use crate::collection::{PART_BYTES_MAX, ValueFormat};
use crate::encoding::{Reader, UnexpectedEnd};
use crate::table::records::WAITER_PREFIX;
use crate::table::{KEY_VERSION_END, KeyMeta, Name};

const OLDEST_FORMAT: u16 = 2;

/// The format for collections, blocked clients, databases and scripts, added in cluster version 3.
const FORMAT_V3: u16 = 3;

/// The format for long keys, strings and elements, added in cluster version 4.
const FORMAT_V4: u16 = 4;

/// The format for consumer groups and hash field deadlines, added in cluster version 5.
const FORMAT_V5: u16 = 5;

/// The format for the stream encoding of cluster version 6.
const FORMAT_V6: u16 = 6;

/// The format for feeds, added in cluster version 8.
const FORMAT_V7: u16 = 7;

const FLAGS_OFFSET: usize = 4;

const SLOT_TIME_OFFSET: usize = FLAGS_OFFSET + 1 + 4 * size_of::<u64>();

const LAST_PIECE_FLAG: u8 = 1;

/// The header flag for pieces of a migration's final copy pass, which is exported after the slot is frozen.
const FINAL_ROUND_FLAG: u8 = 2;

/// The type tags of the records in a piece of slot data.
const PUT_TAG: u8 = 1;
const REMOVE_TAG: u8 = 2;

const EXPIRES_FLAG: u8 = 2;

/// Why a piece of slot data is malformed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SlotPieceError {
    /// The piece ends within its header or within a record.
    #[error("it is cut short")]
    Truncated,
    /// The format version is not supported.
    #[error("it has format {0}; this version reads formats {OLDEST_FORMAT} to {FORMAT_V7}")]
    Format(u16),
    /// The slot number is out of range.
    #[error("it is of slot {0}, which does not exist")]
    BadSlot(u16),
    /// The piece of slot data contains an unknown flag.
    #[error("it has unknown flags {0:#04x}")]
    BadFlags(u8),
    /// A record of unknown kind.
    #[error("it has a record of unknown kind {0}")]
    UnknownRecord(u8),
    /// A key or value exceeds its size limit.
    #[error("it has a key or a value of {0} bytes, more than there may be")]
    TooLong(u32),
    /// A key does not belong to the piece's slot.
    #[error("it has a key that is not of slot {0}")]
    BadKey(Slot),
    /// A collection is malformed.
    #[error("it has a malformed collection")]
    BadCollection,
    /// A key has an invalid version or expiry.
    #[error("it has a key of version {version} and expiry {expiry}, which cannot be")]
    InvalidVersionOrExpiry {
        /// The key's version, as found in the piece.
        version: u64,
        /// The key's expiry, as found in the piece.
        expiry: u64,
    },
}

impl From<UnexpectedEnd> for SlotPieceError {
    fn from(_: UnexpectedEnd) -> Self {
        Self::Truncated
    }
}

/// The header of a piece of slot data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotPieceHeader {
    /// The slot whose data the piece carries.
    pub slot: Slot,
    /// Whether this is the last piece of its transfer round.
    pub ends_round: bool,
    /// Whether the piece belongs to the final copy of the slot, which is exported after the source has frozen it.
    pub is_final: bool,
    /// The log index that identifies the migration at the destination.
    pub import_id: Index,
    /// The piece's sequence number within the migration.
    pub sequence: u64,
    /// The slot's content hash before this transfer round.
    pub hash_before: u64,
    /// The slot's content hash after this transfer round.
    pub hash_after: u64,
    /// The time at the source when the piece was sent, on the clock by which the slot's keys expire.
    pub slot_time: WallTime,
}

impl SlotPieceHeader {
    /// Encodes the header without `ends_round`, which [`mark_last_piece`] sets afterwards.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&OLDEST_FORMAT.to_le_bytes());
        out.extend_from_slice(&self.slot.number().to_le_bytes());
        out.push(if self.is_final { FINAL_ROUND_FLAG } else { 0 });
        for word in
            [self.import_id.0, self.sequence, self.hash_before, self.hash_after, self.slot_time.0]
        {
            out.extend_from_slice(&word.to_le_bytes());
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, SlotPieceError> {
        let format = u16::from_le_bytes(reader.take_array()?);
        if !(OLDEST_FORMAT..=FORMAT_V7).contains(&format) {
            return Err(SlotPieceError::Format(format));
        }
        let slot = u16::from_le_bytes(reader.take_array()?);
        let slot = Slot::new(slot).ok_or(SlotPieceError::BadSlot(slot))?;
        let flags = u8::from_le_bytes(reader.take_array()?);
        if flags & !(LAST_PIECE_FLAG | FINAL_ROUND_FLAG) != 0 {
            return Err(SlotPieceError::BadFlags(flags));
        }
        let (ends_round, is_final) = (flags & LAST_PIECE_FLAG != 0, flags & FINAL_ROUND_FLAG != 0);
        let (import_id, sequence) = (Index(reader.u64()?), reader.u64()?);
        let (hash_before, hash_after) = (reader.u64()?, reader.u64()?);
        let slot_time = WallTime(reader.u64()?);
        Ok(Self {
            slot,
            ends_round,
            is_final,
            import_id,
            sequence,
            hash_before,
            hash_after,
            slot_time,
        })
    }
}

/// The header fields needed to forward a piece of slot data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PieceRoutingHeader {
    /// The slot whose data the piece carries.
    pub slot: Slot,
    /// The log index that identifies the migration at the destination.
    pub import_id: Index,
    /// The piece's sequence number within the migration.
    pub sequence: u64,
    /// Whether the slot can be served once this piece and all earlier ones are applied.
    pub makes_slot_servable: bool,
    /// Whether the source group had already stopped serving (frozen) the slot, so that no group serves it now.
    pub is_final: bool,
}

impl PieceRoutingHeader {
    /// Parses only the header of a piece.
    ///
    /// # Errors
    /// If the header is malformed.
    pub fn parse(piece: &[u8]) -> Result<Self, SlotPieceError> {
        let SlotPieceHeader { slot, ends_round, is_final, import_id, sequence, .. } =
            SlotPieceHeader::read(&mut Reader(piece))?;
        Ok(Self {
            slot,
            import_id,
            sequence,
            makes_slot_servable: ends_round && is_final,
            is_final,
        })
    }
}

/// If `piece` begins a slot's backup, returns the hash of the earlier content that it is a diff against (0: none).
pub fn incremental_base_hash(piece: &[u8]) -> Option<u64> {
    let header = SlotPieceHeader::read(&mut Reader(piece)).ok()?;
    (header.sequence == 0).then_some(header.hash_before)
}

/// Returns the format version that an encoded piece declares.
pub fn format_version(piece: &[u8]) -> Option<u16> {
    piece.first_chunk().copied().map(u16::from_le_bytes)
}

/// Declares the newest format, so that neither the piece's writer nor its reader searches its values for what older ones lack.
pub(super) fn use_newest_format(piece: &mut [u8]) {
    set_format(piece, FORMAT_V7);
}

fn set_format(piece: &mut [u8], format: u16) {
    piece[..2].copy_from_slice(&format.to_le_bytes());
}

pub(crate) fn mark_last_piece(piece: &mut [u8]) {
    piece[FLAGS_OFFSET] |= LAST_PIECE_FLAG;
}

pub(super) fn set_hash_after(piece: &mut [u8], hash: u64) {
    piece[SLOT_TIME_OFFSET - size_of::<u64>()..SLOT_TIME_OFFSET]
        .copy_from_slice(&hash.to_le_bytes());
}

/// Overwrites the timestamp in an encoded piece.
pub fn set_piece_slot_time(piece: &mut [u8], time: WallTime) {
    piece[SLOT_TIME_OFFSET..][..size_of::<u64>()].copy_from_slice(&time.0.to_le_bytes());
}

/// A change to one key in a slot transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryChange<'a> {
    /// Sets the key's value, or applies a part of it.
    Put {
        /// The key to set.
        name: Name<'a>,
        /// The key's version and expiry.
        meta: KeyMeta,
        /// The encoding of `value`.
        format: ValueFormat,
        /// The encoded value, or a part of it.
        value: &'a [u8],
    },
    /// Removes a key from the destination's copy of the slot.
    Remove {
        /// The key to remove.
        name: Name<'a>,
    },
}

impl<'a> EntryChange<'a> {
    /// Appends this change to an encoded piece, raising the piece's format version if needed.
    pub(crate) fn write(&self, out: &mut Vec<u8>) {
        let length = |length: usize| {
            let length = u32::try_from(length).expect("keys and values are far below 4 GiB");
            length.to_le_bytes()
        };
        let format = format_version(out).expect("the header is written");
        if format < FORMAT_V7 {
            set_format(out, self.min_format().max(format));
        }
        match *self {
            Self::Put { name, meta: KeyMeta { version, expiry }, format: value_format, value } => {
                let expires = if expiry == 0 { 0 } else { EXPIRES_FLAG };
                let flags = name.encoding_flags() | expires | value_format.flags();
                out.extend_from_slice(&[PUT_TAG, flags]);
                out.extend_from_slice(&length(name.encoded_len()));
                out.extend_from_slice(&length(value.len()));
                out.extend_from_slice(&version.to_le_bytes());
                if expiry != 0 {
                    out.extend_from_slice(&expiry.to_le_bytes());
                }
                name.encode(out);
                out.extend_from_slice(value);
            }
            Self::Remove { name } => {
                out.extend_from_slice(&[REMOVE_TAG, name.encoding_flags()]);
                out.extend_from_slice(&length(name.encoded_len()));
                name.encode(out);
            }
        }
    }

    /// Reads a change without looking into its value.
    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "a call would return the change in memory, which takes as long as reading it"
    )]
    fn read(reader: &mut Reader<'a>, format: u16) -> Result<Self, SlotPieceError> {
        let (is_typed, is_long) = (format >= FORMAT_V3, format >= FORMAT_V4);
        let [kind, flags] = reader.take_array()?;
        let known = match kind {
            PUT_TAG if is_typed => Name::FLAGS_MASK | EXPIRES_FLAG | ValueFormat::FLAGS_MASK,
            PUT_TAG => Name::INTERNAL_RECORD_FLAG | EXPIRES_FLAG,
            REMOVE_TAG if is_typed => Name::FLAGS_MASK,
            REMOVE_TAG => Name::INTERNAL_RECORD_FLAG,
            kind => return Err(SlotPieceError::UnknownRecord(kind)),
        };
        if flags & !known != 0 {
            return Err(SlotPieceError::BadFlags(flags));
        }
        let name_of = |bytes| Name::decode(flags, bytes).ok_or(SlotPieceError::BadFlags(flags));
        let key_max = if is_long { LONG_KEY_MAX } else { KEY_MAX };
        let database_bytes = usize::from(flags & Name::FLAGS_MASK > Name::INTERNAL_RECORD_FLAG);
        let key_length = read_length(reader, key_max + database_bytes)?;
        if kind == REMOVE_TAG {
            return Ok(Self::Remove { name: name_of(reader.take(key_length)?)? });
        }
        let is_string =
            !is_typed || flags & (Name::INTERNAL_RECORD_FLAG | ValueFormat::FLAGS_MASK) == 0;
        let value_length = read_length(reader, if is_string { VALUE_MAX } else { PART_BYTES_MAX })?;
        let version = reader.u64()?;
        let expiry = if flags & EXPIRES_FLAG == 0 { 0 } else { reader.u64()? };
        if version >= KEY_VERSION_END || (flags & EXPIRES_FLAG != 0) != (expiry != 0) {
            return Err(SlotPieceError::InvalidVersionOrExpiry { version, expiry });
        }
        let name = name_of(reader.take(key_length)?)?;
        let meta = KeyMeta { version, expiry };
        let value = reader.take(value_length)?;
        let format = ValueFormat::from_flags(flags).ok_or(SlotPieceError::BadCollection)?;
        Ok(Self::Put { name, meta, format, value })
    }

    /// Checks that the value is well formed, and that a piece of this `format` may have it.
    #[inline]
    fn check_value(&self, format: u16) -> Result<(), SlotPieceError> {
        let Self::Put { name, format: form, value, .. } = *self else { return Ok(()) };
        if !form.is_valid(value)
            || format < FORMAT_V4 && form.needs_cluster_version_4(value)
            || format < FORMAT_V5 && form.needs_cluster_version_5(value)
            || format < FORMAT_V6 && form.needs_cluster_version_6(value)
        {
            return Err(SlotPieceError::BadCollection);
        }
        if matches!(form, ValueFormat::FirstStringPart | ValueFormat::NextStringPart)
            && !name.is_internal
        {
            read_length(&mut Reader(value), LONG_VALUE_MAX)?;
        }
        Ok(())
    }

    fn min_format(&self) -> u16 {
        match *self {
            Self::Put { name, .. } if name.is_feed_record() => FORMAT_V7,
            Self::Put { format, value, .. } if format.needs_cluster_version_6(value) => FORMAT_V6,
            Self::Put { format, value, .. } if format.needs_cluster_version_5(value) => FORMAT_V5,
            _ if self.name().key.len() > KEY_MAX => FORMAT_V4,
            Self::Put { format, value, .. } if format.needs_cluster_version_4(value) => FORMAT_V4,
            _ if self.needs_cluster_version_3() => FORMAT_V3,
            _ => OLDEST_FORMAT,
        }
    }

    /// Returns whether the change needs cluster version 3, as internal records without an expiry do, for example.
    fn needs_cluster_version_3(&self) -> bool {
        let Self::Put { name, meta, format, value } = *self else {
            return self.name().database != 0;
        };
        format != ValueFormat::String
            || name.database != 0
            || value.len() > VALUE_MAX
            || name.is_internal && (meta.expiry == 0 || name.key.starts_with(&[WAITER_PREFIX]))
    }

    const fn name(&self) -> Name<'a> {
        match *self {
            Self::Put { name, .. } | Self::Remove { name } => name,
        }
    }
}

/// Reads a length, and rejects it if it exceeds `max`.
fn read_length(reader: &mut Reader<'_>, max: usize) -> Result<usize, SlotPieceError> {
    let length = u32::from_le_bytes(reader.take_array()?);
    match usize::try_from(length) {
        Ok(length) if length <= max => Ok(length),
        _ => Err(SlotPieceError::TooLong(length)),
    }
}

/// A fully validated piece of slot data.
pub struct SlotPiece<'a> {
    /// The piece's slot and position in the transfer.
    pub header: SlotPieceHeader,
    format: u16,
    /// The concatenated, encoded changes.
    encoded_changes: &'a [u8],
}

impl<'a> SlotPiece<'a> {
    /// Parses and validates a whole piece.
    ///
    /// # Errors
    /// If the piece is malformed.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, SlotPieceError> {
        Self::parse_with(bytes, drop)
    }

    /// Like [`Self::parse`], and passes on each change, although a later one may prove malformed.
    pub(super) fn parse_with(
        bytes: &'a [u8],
        mut visit: impl FnMut(EntryChange<'a>),
    ) -> Result<Self, SlotPieceError> {
        let piece = Self::reread(bytes)?;
        let (mut reader, slot) = (Reader(piece.encoded_changes), piece.header.slot);
        while !reader.0.is_empty() {
            let change = EntryChange::read(&mut reader, piece.format)?;
            change.check_value(piece.format)?;
            let name = change.name();
            if !name.is_internal && Slot::of_key(name.key) != slot {
                return Err(SlotPieceError::BadKey(slot));
            }
            visit(change);
        }
        Ok(piece)
    }

    /// Takes bytes that [`Self::parse`] has accepted before, and reads only their header.
    ///
    /// # Errors
    /// If the header is malformed.
    pub fn reread(bytes: &'a [u8]) -> Result<Self, SlotPieceError> {
        let mut reader = Reader(bytes);
        let header = SlotPieceHeader::read(&mut reader)?;
        let format = format_version(bytes).expect("the header was read");
        Ok(Self { header, format, encoded_changes: reader.0 })
    }

    /// Returns the minimum cluster version that can apply this piece.
    pub const fn min_cluster_version(&self) -> ClusterVersion {
        match self.format {
            OLDEST_FORMAT => ClusterVersion::FIRST,
            FORMAT_V3 => ClusterVersion::THIRD,
            FORMAT_V4 => ClusterVersion::FOURTH,
            FORMAT_V5 => ClusterVersion::FIFTH,
            FORMAT_V6 => ClusterVersion::SIXTH,
            _ => ClusterVersion::EIGHTH,
        }
    }

    /// Returns the piece's changes, in order.
    pub fn entry_changes(&self) -> impl Iterator<Item = EntryChange<'a>> + use<'a> {
        EntryChanges { reader: Reader(self.encoded_changes), format: self.format }
    }
}

struct EntryChanges<'a> {
    reader: Reader<'a>,
    format: u16,
}

impl<'a> Iterator for EntryChanges<'a> {
    type Item = EntryChange<'a>;

    #[inline(always)]
    #[expect(clippy::inline_always, reason = "see `EntryChange::read`")]
    fn next(&mut self) -> Option<EntryChange<'a>> {
        EntryChange::read(&mut self.reader, self.format).ok()
    }
}

#[cfg(test)]
mod tests {
    use expect_test::expect_file;
    use sunstar_base::hex_dump;

    use super::*;

    fn sample_header() -> SlotPieceHeader {
        let (slot, import_id) = (Slot::of_key(b"{a}"), Index(0x42));
        let (hash_before, hash_after) = (0x0102_0304_0506_0708, 0x1112_1314_1516_1718);
        let slot_time = WallTime(0x2122_2324_2526_2728);
        let (ends_round, is_final, sequence) = (false, true, 3);
        SlotPieceHeader {
            slot,
            ends_round,
            is_final,
            import_id,
            sequence,
            hash_before,
            hash_after,
            slot_time,
        }
    }

    const SAMPLE_KEY_META: KeyMeta = KeyMeta { version: 0x31, expiry: 0 };
    const SAMPLE_META_WITH_TTL: KeyMeta = KeyMeta { version: 0x32, expiry: 0x0196_f8a1_2c00 };

    const SAMPLE_KEY_CHANGES: [EntryChange<'static>; 4] = [
        put_string(Name::of_user_key(b"{a}one"), SAMPLE_KEY_META, b"1"),
        EntryChange::Remove { name: Name::of_user_key(b"{a}two") },
        put_string(Name::of_user_key(b"{a}"), SAMPLE_KEY_META, b""),
        put_string(Name::of_internal_record(b"told"), SAMPLE_META_WITH_TTL, b"OK"),
    ];

    const fn put_string<'a>(name: Name<'a>, meta: KeyMeta, value: &'a [u8]) -> EntryChange<'a> {
        EntryChange::Put { name, meta, format: ValueFormat::String, value }
    }

    /// A slot has such a record while a long value is being uploaded to it.
    #[test]
    fn an_expiring_record_that_is_longer_than_any_short_string_is_read_back() {
        for length in [VALUE_MAX, VALUE_MAX + 1, PART_BYTES_MAX] {
            let (mut bytes, value) = (Vec::new(), vec![1; length]);
            let change =
                put_string(Name::of_internal_record(b"told"), SAMPLE_META_WITH_TTL, &value);
            sample_header().write(&mut bytes);
            change.write(&mut bytes);
            assert!(SlotPiece::parse(&bytes).unwrap().entry_changes().eq([change]), "{length}");
        }
    }

    fn sample_encoded_piece() -> Vec<u8> {
        let mut bytes = Vec::new();
        sample_header().write(&mut bytes);
        for change in SAMPLE_KEY_CHANGES {
            change.write(&mut bytes);
        }
        mark_last_piece(&mut bytes);
        bytes
    }

    #[test]
    fn the_encoding_matches_the_schema() {
        expect_file!["../../../schema/slot.hex"].assert_eq(&hex_dump::of(&sample_encoded_piece()));
        let bytes =
            hex_dump::bytes(include_str!("../../../schema/slot.hex"), sample_encoded_piece().len());
        let piece = SlotPiece::parse(&bytes).expect("as it was written");
        assert_eq!(piece.header, SlotPieceHeader { ends_round: true, ..sample_header() });
        assert!(piece.entry_changes().eq(SAMPLE_KEY_CHANGES));
    }

    #[test]
    fn a_piece_truncated_within_a_record_is_rejected() {
        let bytes = sample_encoded_piece();
        let error = |bytes: &[u8]| SlotPiece::parse(bytes).err();
        // Truncation between records gives a valid, shorter piece. The content hash detects the missing records.
        let boundaries = [45, 70, 82, 103];
        assert_eq!(boundaries.map(|at| error(&bytes[..at])), [None; 4]);
        let cuts = (0..bytes.len()).filter(|at| !boundaries.contains(at));
        for cut in cuts {
            assert_eq!(error(&bytes[..cut]), Some(SlotPieceError::Truncated), "cut at {cut}");
        }
    }

    #[test]
    fn each_corruption_gives_its_specific_error() {
        let error = |at: usize, patch: &[u8]| {
            let mut bytes = sample_encoded_piece();
            bytes[at..at + patch.len()].copy_from_slice(patch);
            SlotPiece::parse(&bytes).err()
        };
        assert_eq!(error(0, &[1]), Some(SlotPieceError::Format(1)));
        assert_eq!(error(2, &[0, 0x40]), Some(SlotPieceError::BadSlot(16_384)));
        assert_eq!(error(FLAGS_OFFSET, &[4]), Some(SlotPieceError::BadFlags(4)));
        assert_eq!(error(45, &[0]), Some(SlotPieceError::UnknownRecord(0)));
        assert_eq!(error(46, &[4]), Some(SlotPieceError::BadFlags(4)));
        assert_eq!(error(47, &[0xff; 4]), Some(SlotPieceError::TooLong(u32::MAX)));
        assert_eq!(error(51, &[1, 0, 0x10]), Some(SlotPieceError::TooLong((1 << 20) + 1)));
        assert_eq!(error(64, b"b"), Some(SlotPieceError::BadKey(sample_header().slot)));
        let invalid =
            SlotPieceError::InvalidVersionOrExpiry { version: 0x4000_0000_0000_0031, expiry: 0 };
        assert_eq!(error(62, &[0x40]), Some(invalid));
        assert_eq!(error(63, b"b"), Some(SlotPieceError::BadKey(sample_header().slot)));
    }
}

//! A backup's files (parts), and the consistency checks across them. Writing and reading share these checks.

use std::ops::Range;

use sunstar_base::checksum::crc32c;
use sunstar_base::{ClusterId, SLOT_COUNT, Slot, WallTime};
use sunstar_kv::{SlotPieceError, SlotPieceSummary};
use sunstar_store::transfer::{SlotPiece, SlotPieceHeader};
use sunstar_wire::WireError;
use sunstar_wire::backup::{FieldReader, SlotClockOffsets, push_blob};

use crate::encryption::KeyError;
use crate::restore_marker::RestoreMarkerTracker;

pub(crate) const MAGIC: &[u8; 8] = b"SUNSTARB";
const FORMAT_VERSION: u32 = 1;

const HEADER_BYTES: usize = 40;

/// Where a part's header has the backup's ID, the cluster's ID and the part's number.
pub(crate) const POSITION_FIELDS: Range<usize> = 12..36;

const KIND_PIECE: u8 = 1;
const KIND_RESTORE_POINT: u8 = 2;
const KIND_SETTINGS: u8 = 3;

/// The size at which a backup file is sealed and the next one starts.
pub(crate) const FILE_TARGET_BYTES: usize = 4 << 20;

/// The hard size limit of one backup file, uncompressed.
pub const FILE_BYTES_MAX: u64 = 16 << 20;

/// A placeholder content hash for a partly copied slot, which matches no replica's hash.
const PARTLY_COPIED_SLOT_HASH: u64 = u64::MAX;

/// Returns the name of the backup file with this number.
pub fn file_name(number: u64) -> String {
    format!("{number:010}.backup")
}

/// Parses the number from a backup file's name.
pub fn parse_file_number(name: &str) -> Option<u64> {
    let number = name.strip_suffix(".backup")?.parse().ok()?;
    (file_name(number) == name).then_some(number)
}

/// The IDs that all files of a backup share.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackupIds {
    /// The backup's random ID.
    pub backup_id: u64,
    /// The cluster that was backed up.
    pub cluster: ClusterId,
}

/// A restore point: a position in a backup that holds a consistent state of the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePoint {
    /// The restore point's sequence number, from 1.
    pub number: u64,
    /// The wall-clock time of the restore point. Strictly increasing within a backup.
    pub time: WallTime,
    /// The wrapping sum of all slots' content hashes.
    pub content_hash: u64,
    /// Each slot's offset for converting its expiry times from log time to wall-clock time.
    pub wall_clock_offsets: SlotClockOffsets,
}

/// The decoded contents of one backup file.
#[derive(Debug, Default)]
pub struct BackupFile<'a> {
    /// The encoded pieces of slot data, in the order in which they apply.
    pub pieces: Vec<(Slot, &'a [u8])>,
    /// The cluster's users and settings, if they are new or have changed.
    pub settings: Option<&'a [u8]>,
    /// The restore point at the end of this file, if any.
    pub restore_point: Option<RestorePoint>,
    /// Whether the cluster was in the middle of a restore when this backup file's data was copied from it.
    pub mid_restore: bool,
    /// The file's checksum, which [`BackupFile::reread_pieces`] verifies.
    pub checksum: u32,
}

impl BackupFile<'_> {
    /// Returns the slot pieces of a file that a [`Verifier`] has already checked, without needing earlier files.
    ///
    /// # Errors
    /// If these are not the bytes that had `checksum`.
    pub fn reread_pieces(bytes: &[u8], checksum: u32) -> Result<Vec<(Slot, &[u8])>, FileError> {
        let (body, _) = bytes.split_last_chunk::<4>().ok_or(FileError::BadMagic)?;
        if crc32c(body) != checksum {
            return Err(FileError::BadChecksum);
        }
        Self::verified_pieces(bytes)
    }

    /// Returns the slot pieces of a file that this process has written or verified, and held since.
    ///
    /// # Errors
    /// If it is no such file.
    pub fn verified_pieces(bytes: &[u8]) -> Result<Vec<(Slot, &[u8])>, FileError> {
        pieces_of(bytes).map(|piece| Ok((SlotPiece::reread(piece)?.header.slot, piece))).collect()
    }
}

/// Returns the pieces of a file, up to its first malformed record.
fn pieces_of(file: &[u8]) -> impl Iterator<Item = &[u8]> {
    let records = file.get(HEADER_BYTES..file.len().saturating_sub(size_of::<u32>()));
    let mut fields = FieldReader(records.unwrap_or_default());
    std::iter::from_fn(move || Some((fields.u8().ok()?, fields.blob().ok()?)))
        .filter_map(|(kind, record)| (kind == KIND_PIECE).then_some(record))
}

/// A file whose pieces are checked and hashed. That is most of the work of verifying it, and needs no other file.
pub struct SummarizedFile {
    bytes: Vec<u8>,
    summaries: Vec<Result<SlotPieceSummary, SlotPieceError>>,
}

impl SummarizedFile {
    /// Checks and hashes the pieces. Only a [`Verifier`] reports what is wrong with them.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self { summaries: pieces_of(&bytes).map(SlotPieceSummary::parse).collect(), bytes }
    }

    pub(crate) const fn piece_count(&self) -> usize {
        self.summaries.len()
    }

    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }
}

/// Why a backup file is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FileError {
    /// The file's checksum does not match: bytes were changed, added or lost.
    #[error("its checksum does not match")]
    BadChecksum,
    /// The file is not a Sunstar backup file.
    #[error("it does not begin like a part of a Sunstar backup")]
    BadMagic,
    /// The file has this unknown format version.
    #[error("it has format {0}; this version reads formats 1 to 3")]
    UnknownFormat(u32),
    /// The file does not follow the previous one: it was renamed, or belongs to another backup.
    #[error("it does not follow the part before it: it was renamed or is from another backup")]
    OutOfSequence,
    /// The file has a valid checksum and names a known key, but is not what that key has sealed.
    #[error("it was changed after it was encrypted")]
    NotAuthentic,
    /// The keys do not go with the file, which is no sign of damage.
    #[error("it {0}")]
    Key(#[from] KeyError),
    /// A record cannot be read.
    #[error("a record is malformed")]
    BadRecord,
    /// A piece of a slot cannot be decoded.
    #[error("a piece of a slot is malformed: {0}")]
    BadPiece(#[from] SlotPieceError),
    /// A slot's pieces are out of sequence or do not match their hashes.
    #[error("the pieces of slot {0} do not match their hashes")]
    InconsistentSlot(Slot),
    /// A restore point does not match the data before it.
    #[error("cut {0} does not match the slots before it")]
    BadRestorePoint(u64),
}

impl From<WireError> for FileError {
    fn from(_: WireError) -> Self {
        Self::BadRecord
    }
}

/// What the files of all formats have in common.
pub(crate) struct Envelope<'a> {
    pub(crate) format: u32,
    /// The bytes between the format and the checksum.
    pub(crate) fields: FieldReader<'a>,
    checksum: u32,
}

impl<'a> Envelope<'a> {
    pub(crate) fn verify(bytes: &'a [u8]) -> Result<Self, FileError> {
        let (body, checksum) = bytes.split_last_chunk().ok_or(FileError::BadMagic)?;
        let mut fields = FieldReader(body.strip_prefix(MAGIC).ok_or(FileError::BadMagic)?);
        let checksum = u32::from_le_bytes(*checksum);
        if crc32c(body) != checksum {
            return Err(FileError::BadChecksum);
        }
        let format = fields.u32()?;
        Ok(Self { format, fields, checksum })
    }
}

/// Verifies a backup's files in order, tracking each slot's content hash.
#[derive(Clone, Debug)]
pub struct Verifier {
    backup_ids: BackupIds,
    file_count: u64,
    /// The checksum of the last file.
    last_file_checksum: u32,
    /// The header of each slot's latest piece.
    slot_headers: Vec<Option<SlotPieceHeader>>,
    /// For each slot, the sum of the hashes of the entries since the backup last began to copy it.
    entry_hash_sums: Vec<u64>,
    /// The number and time of the last restore point.
    last_restore_point: (u64, WallTime),
    marker_tracker: RestoreMarkerTracker,
}

impl Default for Verifier {
    fn default() -> Self {
        Self::from_backup_ids(BackupIds::default())
    }
}

impl Verifier {
    pub(crate) fn from_backup_ids(backup_ids: BackupIds) -> Self {
        Self {
            backup_ids,
            file_count: 0,
            last_file_checksum: 0,
            slot_headers: vec![None; SLOT_COUNT.into()],
            entry_hash_sums: vec![0; SLOT_COUNT.into()],
            last_restore_point: (0, WallTime(0)),
            marker_tracker: RestoreMarkerTracker::default(),
        }
    }

    /// Returns the backup and cluster IDs from the first file.
    pub const fn backup_ids(&self) -> BackupIds {
        self.backup_ids
    }

    /// Verifies and decodes the next backup file.
    ///
    /// # Errors
    /// If the file is damaged. The verifier must not be used afterwards.
    pub fn read<'a>(&mut self, bytes: &'a [u8]) -> Result<BackupFile<'a>, FileError> {
        self.read_with(bytes, pieces_of(bytes).map(SlotPieceSummary::parse))
    }

    /// Like [`Self::read`].
    ///
    /// # Errors
    /// See `read`.
    pub fn read_summarized<'a>(
        &mut self,
        file: &'a SummarizedFile,
    ) -> Result<BackupFile<'a>, FileError> {
        self.read_with(&file.bytes, file.summaries.iter().copied())
    }

    fn read_with<'a>(
        &mut self,
        bytes: &'a [u8],
        mut summaries: impl Iterator<Item = Result<SlotPieceSummary, SlotPieceError>>,
    ) -> Result<BackupFile<'a>, FileError> {
        let mut fields = self.verify_header(bytes)?;
        let mut part = BackupFile::default();
        while !fields.0.is_empty() {
            match (fields.u8()?, fields.blob()?) {
                (KIND_PIECE, piece) => {
                    let summary = summaries.next().ok_or(FileError::BadRecord)??;
                    part.pieces.push((self.add_piece(piece)?.slot, piece));
                    self.add_entries(summary)?;
                }
                (KIND_SETTINGS, roster) => part.settings = Some(roster),
                (KIND_RESTORE_POINT, cut) if fields.0.is_empty() => {
                    self.add_restore_point(part.restore_point.insert(RestorePoint::parse(cut)?))?;
                }
                _ => return Err(FileError::BadRecord),
            }
        }
        Ok(BackupFile {
            mid_restore: self.is_restoring(),
            checksum: self.last_file_checksum,
            ..part
        })
    }

    pub(crate) const fn is_restoring(&self) -> bool {
        self.marker_tracker.is_restoring()
    }

    /// Returns the content hash of `slot` after the pieces seen so far.
    pub(crate) fn content_hash(&self, slot: Slot) -> u64 {
        self.slot_headers[slot.position()]
            .map_or(0, |it| if it.ends_round { it.hash_after } else { PARTLY_COPIED_SLOT_HASH })
    }

    fn total_hash(&self) -> u64 {
        Slot::all().map(|slot| self.content_hash(slot)).fold(0, u64::wrapping_add)
    }

    /// Checks header and checksum, and returns the records.
    fn verify_header<'a>(&mut self, bytes: &'a [u8]) -> Result<FieldReader<'a>, FileError> {
        let Envelope { format, mut fields, checksum } = Envelope::verify(bytes)?;
        if format != FORMAT_VERSION {
            return Err(FileError::UnknownFormat(format));
        }
        let identity = BackupIds { backup_id: fields.u64()?, cluster: ClusterId(fields.u64()?) };
        let follows = (fields.u64()?, fields.u32()?) == (self.file_count, self.last_file_checksum);
        if !follows || self.file_count > 0 && identity != self.backup_ids {
            return Err(FileError::OutOfSequence);
        }
        (self.backup_ids, self.file_count, self.last_file_checksum) =
            (identity, self.file_count + 1, checksum);
        Ok(fields)
    }

    fn encode_header(&self) -> Vec<u8> {
        let mut out = MAGIC.to_vec();
        out.extend(FORMAT_VERSION.to_le_bytes());
        for word in [self.backup_ids.backup_id, self.backup_ids.cluster.0, self.file_count] {
            out.extend(word.to_le_bytes());
        }
        out.extend(self.last_file_checksum.to_le_bytes());
        assert_eq!(out.len(), HEADER_BYTES);
        out
    }

    /// Records a slot's next piece, if its header follows that of the last one. Changes nothing on failure.
    fn add_piece(&mut self, bytes: &[u8]) -> Result<SlotPieceHeader, FileError> {
        let header = SlotPiece::reread(bytes)?.header;
        let SlotPieceHeader { slot, sequence, hash_before, hash_after, .. } = header;
        let follows = match self.slot_headers[slot.position()] {
            _ if sequence == 0 => hash_before == 0 || hash_before == self.content_hash(slot),
            Some(last) => {
                !last.ends_round
                    && (last.sequence + 1, last.hash_before, last.hash_after)
                        == (sequence, hash_before, hash_after)
            }
            None => false,
        };
        if !follows {
            return Err(FileError::InconsistentSlot(slot));
        }
        self.marker_tracker.apply_piece(slot, bytes)?;
        self.slot_headers[slot.position()] = Some(header);
        Ok(header)
    }

    /// Verifies the entries of a piece. The pieces must come in the order in which `add_piece` has taken them.
    fn add_entries(&mut self, piece: SlotPieceSummary) -> Result<(), FileError> {
        let sum = &mut self.entry_hash_sums[piece.slot.position()];
        *sum = if piece.sequence == 0 { 0 } else { *sum }.wrapping_add(piece.written_entries_hash);
        // Check the slot's hash only after a full copy. A copy of just the changes lacks the keys needed to compute it.
        if piece.is_last_in_round && piece.hash_before == 0 && *sum != piece.hash_after {
            return Err(FileError::InconsistentSlot(piece.slot));
        }
        Ok(())
    }

    /// Verifies and records a restore point. Changes nothing on failure.
    fn add_restore_point(&mut self, cut: &RestorePoint) -> Result<(), FileError> {
        let (number, time) = self.last_restore_point;
        let is_whole = self.slot_headers.iter().flatten().all(|piece| piece.ends_round);
        if !is_whole
            || cut.number != number + 1
            || cut.time <= time
            || cut.content_hash != self.total_hash()
        {
            return Err(FileError::BadRestorePoint(cut.number));
        }
        self.last_restore_point = (cut.number, cut.time);
        Ok(())
    }
}

impl RestorePoint {
    fn encode(&self) -> Vec<u8> {
        let mut out = [self.number, self.time.0, self.content_hash].map(u64::to_le_bytes).concat();
        self.wall_clock_offsets.encode(&mut out);
        out
    }

    fn parse(bytes: &[u8]) -> Result<Self, WireError> {
        let mut fields = FieldReader(bytes);
        let (number, time, content_hash) = (fields.u64()?, WallTime(fields.u64()?), fields.u64()?);
        let wall_clock_offsets = SlotClockOffsets::parse(&mut fields)?;
        Ok(Self { number, time, content_hash, wall_clock_offsets })
    }
}

/// Builds the next file of a backup.
pub(crate) struct BackupWriter {
    /// Checks and tracks everything written to the backup, including the records still buffered for the next file.
    verifier: Verifier,
    buffer: Vec<u8>,
}

impl BackupWriter {
    pub(crate) fn new(verifier: Verifier) -> Self {
        Self { buffer: verifier.encode_header(), verifier }
    }

    pub(crate) const fn verifier(&self) -> &Verifier {
        &self.verifier
    }

    pub(crate) const fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Appends a piece after a look at its header. Its entries are left to [`Self::verify_sealed`].
    pub(crate) fn push_piece(&mut self, bytes: &[u8]) -> Result<SlotPieceHeader, FileError> {
        let piece = self.verifier.add_piece(bytes)?;
        // A file that grows beyond a few changes will most likely fill up.
        if self.buffer.len() > FILE_TARGET_BYTES / 64 {
            self.buffer
                .reserve_exact((FILE_TARGET_BYTES * 5 / 4).saturating_sub(self.buffer.len()));
        }
        self.buffer.push(KIND_PIECE);
        push_blob(&mut self.buffer, bytes);
        Ok(piece)
    }

    pub(crate) fn push_settings(&mut self, roster: &[u8]) {
        self.buffer.push(KIND_SETTINGS);
        push_blob(&mut self.buffer, roster);
    }

    /// Appends a restore point. The caller must call `seal` next.
    pub(crate) fn push_restore_point(
        &mut self,
        time: WallTime,
        wall_clock_offsets: SlotClockOffsets,
    ) -> Result<RestorePoint, FileError> {
        let (number, last) = self.verifier.last_restore_point;
        // Force increasing times, because the clock may have been set back.
        let time = time.max(WallTime(last.0.saturating_add(1)));
        let content_hash = self.verifier.total_hash();
        let cut = RestorePoint { number: number + 1, time, content_hash, wall_clock_offsets };
        self.verifier.add_restore_point(&cut)?;
        self.buffer.push(KIND_RESTORE_POINT);
        push_blob(&mut self.buffer, &cut.encode());
        Ok(cut)
    }

    /// Verifies the entries of the oldest sealed file that has not been verified. An error has the number of its piece.
    pub(crate) fn verify_sealed(
        &mut self,
        file: &SummarizedFile,
    ) -> Result<(), (usize, FileError)> {
        let mut verify = |summary: Result<_, SlotPieceError>| self.verifier.add_entries(summary?);
        let mut summaries = file.summaries.iter().copied().enumerate();
        summaries.try_for_each(|(at, summary)| verify(summary).map_err(|error| (at, error)))
    }

    /// Finishes the current file and starts the next. Returns the finished file's number and bytes.
    pub(crate) fn seal(&mut self) -> (u64, Vec<u8>) {
        let (number, checksum) = (self.verifier.file_count, crc32c(&self.buffer));
        self.buffer.extend(checksum.to_le_bytes());
        (self.verifier.file_count, self.verifier.last_file_checksum) = (number + 1, checksum);
        (number, std::mem::replace(&mut self.buffer, self.verifier.encode_header()))
    }
}

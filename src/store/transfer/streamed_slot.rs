//! Writes a slot to an RDB file straight from its transfer pieces, without rebuilding its keys in memory.
//!
//! A node that answers `SYNC` may lack memory for a second copy, since one slot may hold nearly all its data. Only
//! internal records are rebuilt. A large value's parts are consecutive, and are read twice: to count and to write.

use std::io::{self, ErrorKind, Write};

use sunstar_base::Slot;
use sunstar_base::limits::DATABASES;
use sunstar_rdb::Writer;

use super::piece::{EntryChange, SlotPiece, SlotPieceError};
use super::slot_content::SlotContent;
use crate::collection::{ForEachValuePartFn, ValueFormat, write_collection, write_packed};
use crate::indexes::DatabaseMap;
use crate::string::StringPart;
use crate::table::KeyMeta;
use crate::tree::LazyFreeHandle;

/// How much of a slot stays in memory after the first scan, so that most slots are read only once.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// A repeatable callback that returns an exported slot's piece by number, or `None` after the last.
pub type SlotPieceSource<'a> = &'a dyn Fn(usize) -> io::Result<Option<Vec<u8>>>;

/// A full slot export whose keys are streamed from its pieces instead of being loaded into memory.
pub struct StreamingSlotExport<'a> {
    piece_source: SlotPieceSource<'a>,
    first_pieces: Vec<Vec<u8>>,
    internal_records: SlotContent,
    key_count: usize,
    restorable_digest: u64,
}

impl<'a> StreamingSlotExport<'a> {
    /// Scans the pieces once to load the internal records and count the keys. They and their hashes must have been checked.
    ///
    /// # Errors
    /// If a piece cannot be read.
    pub fn from_pieces(slot: Slot, piece_source: SlotPieceSource<'a>) -> io::Result<Self> {
        let mut export = Self {
            piece_source,
            first_pieces: Vec::new(),
            internal_records: SlotContent::new(slot),
            key_count: 0,
            restorable_digest: 0,
        };
        let mut bytes_read = 0;
        for number in 0.. {
            let Some(bytes) = piece_source(number)? else { break };
            let piece = SlotPiece::reread(&bytes).map_err(invalid_data)?;
            piece.entry_changes().for_each(|it| export.scan(it));
            if piece.header.ends_round {
                export.restorable_digest =
                    export.restorable_digest.wrapping_add(piece.header.hash_after);
            }
            bytes_read += bytes.len();
            if bytes_read <= KEPT_BYTES_MAX {
                export.first_pieces.push(bytes);
            }
        }
        Ok(export)
    }

    /// Hashes add up, so the digest is the slot's hash less what a restore drops. No key's value is hashed again.
    fn scan(&mut self, change: EntryChange<'_>) {
        let EntryChange::Put { name, meta, format, value } = change else { return };
        if name.is_internal {
            let records = &mut self.internal_records;
            records.put(name, |it| it.load(format, value, meta, LazyFreeHandle::default()));
        } else if !format.is_continuation() {
            self.key_count += 1;
        }
        let dropped = if name.is_transient_record() {
            name.content_hash_delta(format, value, meta)
        } else if format.is_continuation() {
            0
        } else {
            name.version_hash_delta(meta)
        };
        self.restorable_digest = self.restorable_digest.wrapping_sub(dropped);
    }

    /// Returns the slot that is exported.
    pub const fn slot(&self) -> Slot {
        self.internal_records.slot()
    }

    /// Returns the slot's internal records, without its user keys.
    pub const fn internal_records(&self) -> &SlotContent {
        &self.internal_records
    }

    /// Returns the number of user keys.
    pub const fn key_count(&self) -> usize {
        self.key_count
    }

    /// Returns the hash of the restorable content, like [`SlotContent::restorable_digest`].
    pub const fn restorable_digest(&self) -> u64 {
        self.restorable_digest
    }

    /// Writes all keys as RDB, adding `ahead_ms` to expiry times to get Unix times. Calls `on_versioned` with the key
    /// of each stream whose encoding depends on the Redis version ([`sunstar_rdb::Element::differs_by_redis_version`]).
    ///
    /// # Errors
    /// If a piece cannot be read, or the writer fails.
    pub fn write_rdb(
        &self,
        writer: &mut Writer<impl Write>,
        ahead_ms: i64,
        mut on_versioned: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let order = DatabaseMap::from_table(self.internal_records.key_table());
        self.for_each_piece(0, |number, changes| {
            for (at, &change) in changes.iter().enumerate() {
                let EntryChange::Put { name, meta: KeyMeta { expiry, .. }, format, value } = change
                else {
                    continue;
                };
                let database = (0..DATABASES).find(|&it| order.stored_number(it) == name.database);
                let Some(database) = database.filter(|_| !name.is_internal) else { continue };
                let unix_expiry = (expiry != 0).then(|| ahead_ms.saturating_add_unsigned(expiry));
                let parts: ForEachValuePartFn<'_> = &|visit| {
                    visit(value)?;
                    if visit_continuation_parts(format, &changes[at + 1..], visit)? {
                        self.for_each_piece(number + 1, |_, later| {
                            visit_continuation_parts(format, later, visit)
                        })?;
                    }
                    Ok(())
                };
                writer.select_database(database);
                match format {
                    ValueFormat::String => writer.write_string(name.key, value, unix_expiry)?,
                    ValueFormat::Packed(kind) => {
                        write_packed(writer, name.key, unix_expiry, kind, value)?;
                    }
                    ValueFormat::FirstPart(kind) => {
                        if write_collection(writer, name.key, unix_expiry, kind, parts, ahead_ms)? {
                            on_versioned(name.key);
                        }
                    }
                    ValueFormat::FirstStringPart => {
                        write_long_string(writer, name.key, unix_expiry, parts)?;
                    }
                    ValueFormat::NextPart(_) | ValueFormat::NextStringPart => {}
                }
            }
            Ok(true)
        })
    }

    /// Passes each piece's number and changed keys to `visit`, starting at piece `first`, until it returns false.
    pub(super) fn for_each_piece(
        &self,
        first: usize,
        mut visit: impl FnMut(usize, &[EntryChange<'_>]) -> io::Result<bool>,
    ) -> io::Result<()> {
        for number in first.. {
            let kept = self.first_pieces.get(number);
            let read = if kept.is_some() { None } else { (self.piece_source)(number)? };
            let Some(bytes) = kept.or(read.as_ref()) else { break };
            let changes: Vec<_> =
                SlotPiece::reread(bytes).map_err(invalid_data)?.entry_changes().collect();
            if !visit(number, &changes)? {
                break;
            }
        }
        Ok(())
    }
}

fn invalid_data(error: SlotPieceError) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}

/// A large value is split over consecutive changes; `first` is the format of its first part. Calls `visit` on its
/// further parts at the start of `changes`. Returns whether all of `changes` belong to the value.
fn visit_continuation_parts(
    first: ValueFormat,
    changes: &[EntryChange<'_>],
    visit: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<bool> {
    let next = match first {
        ValueFormat::FirstPart(kind) => ValueFormat::NextPart(kind),
        _ => ValueFormat::NextStringPart,
    };
    for change in changes {
        match *change {
            EntryChange::Put { format, value, .. } if format == next => visit(value)?,
            _ => return Ok(false),
        }
    }
    Ok(true)
}

fn write_long_string(
    writer: &mut Writer<impl Write>,
    key: &[u8],
    expiry_ms: Option<i64>,
    parts: ForEachValuePartFn<'_>,
) -> io::Result<()> {
    let (mut length, mut written) = (0, 0);
    parts(&mut |part| {
        length = length.max(StringPart::parse_trusted(part).string_len());
        Ok(())
    })?;
    writer.begin_string(key, length, expiry_ms);
    let mut write_at = |offset: usize, bytes: &[u8]| -> io::Result<()> {
        static ZEROS: [u8; 4 << 10] = [0; _];
        let disorder = || io::Error::new(ErrorKind::InvalidData, "blocks are out of order");
        let gap = offset.checked_sub(written).ok_or_else(disorder)?;
        for start in (0..gap).step_by(ZEROS.len()) {
            writer.append_raw_bytes(&ZEROS[..ZEROS.len().min(gap - start)])?;
        }
        written = offset + bytes.len();
        writer.append_raw_bytes(bytes)
    };
    parts(&mut |part| {
        StringPart::parse_trusted(part)
            .slices_with_offsets()
            .try_for_each(|(at, bytes)| write_at(at, bytes))
    })?;
    write_at(length, &[])
}

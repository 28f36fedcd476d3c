//! Writes a slot to an RDB file straight from its transfer pieces, without rebuilding its keys in memory.
//!
//! A node that answers `SYNC` may lack memory for a second copy, since one slot may hold nearly all its data. Only
//! internal records are rebuilt. A large value's parts are consecutive, and are read twice: to count and to write.

use std::io::{self, ErrorKind, Write};

use sunstar_base::Slot;
use sunstar_base::limits::DATABASES;
use sunstar_rdb::Writer;

use super::piece::{EntryChange, SlotPiece};
use super::slot_content::SlotContent;
use crate::collection::{ForEachValuePartFn, ValueFormat, write_collection};
use crate::indexes::DatabaseMap;
use crate::string::StringPart;
use crate::table::{Entry, KeyMeta};
use crate::tree::LazyFreeHandle;

/// A repeatable callback that returns an exported slot's piece by number, or `None` after the last.
pub type SlotPieceSource<'a> = &'a dyn Fn(usize) -> io::Result<Option<Vec<u8>>>;

/// A full slot export whose keys are streamed from its pieces instead of being loaded into memory.
pub struct StreamingSlotExport<'a> {
    pub(super) piece_source: SlotPieceSource<'a>,
    internal_records: SlotContent,
    key_count: usize,
    restorable_digest: u64,
}

impl<'a> StreamingSlotExport<'a> {
    /// Scans the pieces once to load the internal records and count the keys. Their hashes must have been checked.
    ///
    /// # Errors
    /// If a piece cannot be read.
    pub fn from_pieces(slot: Slot, piece_source: SlotPieceSource<'a>) -> io::Result<Self> {
        let mut round = Self {
            piece_source,
            internal_records: SlotContent::new(slot),
            key_count: 0,
            restorable_digest: 0,
        };
        for_each_slot_piece(piece_source, 0, |_, changes| {
            for &change in changes {
                let EntryChange::Put { name, meta, format, value } = change else { continue };
                if name.is_internal {
                    let records = &mut round.internal_records;
                    records.put(name, |it| it.load(format, value, meta, LazyFreeHandle::default()));
                } else if !format.is_continuation() {
                    round.key_count += 1;
                }
                if !name.is_transient_record() {
                    let hash =
                        name.content_hash_delta(format, value, KeyMeta { version: 0, ..meta });
                    round.restorable_digest = round.restorable_digest.wrapping_add(hash);
                }
            }
            Ok(true)
        })?;
        Ok(round)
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
        for_each_slot_piece(self.piece_source, 0, |number, changes| {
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
                        for_each_slot_piece(self.piece_source, number + 1, |_, later| {
                            visit_continuation_parts(format, later, visit)
                        })?;
                    }
                    Ok(())
                };
                writer.select_database(database);
                match format {
                    ValueFormat::String => writer.write_string(name.key, value, unix_expiry)?,
                    ValueFormat::Packed(_) => {
                        let entry = Entry::from_part(format, value);
                        let small = entry.collection().expect("it is packed").to_rdb();
                        writer.write_collection(name.key, &small, unix_expiry)?;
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
}

/// Passes each piece's number and changed keys to `visit`, starting at piece `first`, until it returns false.
pub(super) fn for_each_slot_piece(
    pieces: SlotPieceSource<'_>,
    first: usize,
    mut visit: impl FnMut(usize, &[EntryChange<'_>]) -> io::Result<bool>,
) -> io::Result<()> {
    let mut number = first;
    while let Some(bytes) = pieces(number)? {
        let piece =
            SlotPiece::parse(&bytes).map_err(|it| io::Error::new(ErrorKind::InvalidData, it))?;
        if !visit(number, &piece.entry_changes().collect::<Vec<_>>())? {
            break;
        }
        number += 1;
    }
    Ok(())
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
            writer.append_string_bytes(&ZEROS[..ZEROS.len().min(gap - start)])?;
        }
        written = offset + bytes.len();
        writer.append_string_bytes(bytes)
    };
    parts(&mut |part| {
        StringPart::parse_trusted(part)
            .slices_with_offsets()
            .try_for_each(|(at, bytes)| write_at(at, bytes))
    })?;
    write_at(length, &[])
}

//! Writes a slot to an RDB file straight from the pieces of a round that begins with nothing.
//!
//! A node does this for `SYNC`, beside its own data, and one slot may hold nearly all of those. So only the slot's records
//! are rebuilt. The parts of a large value follow each other, and are read once to count and once to write.

use std::io::{self, ErrorKind, Write};

use sunstar_base::Slot;
use sunstar_base::limits::DATABASES;
use sunstar_rdb::Writer;

use super::piece::{Change, Piece};
use super::slot_content::SlotContent;
use crate::collection::{Form, Parts, write_parts};
use crate::indexes::Order;
use crate::string::StringPart;
use crate::table::{Entry, Meta};
use crate::tree::LazyFree;

/// Reads a round's piece of this number, as often as it is asked; `None` after the last.
pub type Pieces<'a> = &'a dyn Fn(usize) -> io::Result<Option<Vec<u8>>>;

/// A slot whose keys stay in their pieces.
pub struct WholeRound<'a> {
    pieces: Pieces<'a>,
    records: SlotContent,
    key_count: usize,
    digest: u64,
}

impl<'a> WholeRound<'a> {
    /// Reads the pieces once. Their hashes must have been checked.
    ///
    /// # Errors
    /// If a piece cannot be read.
    pub fn read(slot: Slot, pieces: Pieces<'a>) -> io::Result<Self> {
        let mut round = Self { pieces, records: SlotContent::new(slot), key_count: 0, digest: 0 };
        for_each_piece(pieces, 0, |_, changes| {
            for &change in changes {
                let Change::Put { name, meta, form, value } = change else { continue };
                if name.is_record {
                    round.records.put(name, |it| it.load(form, value, meta, LazyFree::default()));
                } else if !form.is_further() {
                    round.key_count += 1;
                }
                if !name.is_mark() {
                    let hash = name.record_hash(form, value, Meta { version: 0, ..meta });
                    round.digest = round.digest.wrapping_add(hash);
                }
            }
            Ok(true)
        })?;
        Ok(round)
    }

    /// The slot without its keys.
    pub const fn records(&self) -> &SlotContent {
        &self.records
    }

    /// As [`SlotContent::key_count`].
    pub const fn key_count(&self) -> usize {
        self.key_count
    }

    /// As [`SlotContent::digest`].
    pub const fn digest(&self) -> u64 {
        self.digest
    }

    /// Writes all keys. `ahead_ms` turns the slot's time into dates. `disputed` hears the key of each
    /// [disputed](sunstar_rdb::Element::is_disputed) stream.
    ///
    /// # Errors
    /// If a piece cannot be read, or the writer fails.
    pub fn write(
        &self,
        writer: &mut Writer<impl Write>,
        ahead_ms: i64,
        mut disputed: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        let order = Order::of(self.records.table());
        for_each_piece(self.pieces, 0, |number, changes| {
            for (at, &change) in changes.iter().enumerate() {
                let Change::Put { name, meta: Meta { expiry, .. }, form, value } = change else {
                    continue;
                };
                let database = (0..DATABASES).find(|&it| order.stored(it) == name.database);
                let Some(database) = database.filter(|_| !name.is_record) else { continue };
                let date = (expiry != 0).then(|| ahead_ms.saturating_add_unsigned(expiry));
                let parts: Parts<'_> = &|visit| {
                    visit(value)?;
                    if visit_further(form, &changes[at + 1..], visit)? {
                        for_each_piece(self.pieces, number + 1, |_, later| {
                            visit_further(form, later, visit)
                        })?;
                    }
                    Ok(())
                };
                writer.select(database);
                match form {
                    Form::String => writer.string(name.key, value, date)?,
                    Form::Packed(_) => {
                        let entry = Entry::of_part(form, value);
                        let small = entry.collection().expect("it is packed").to_rdb();
                        writer.collection(name.key, &small, date)?;
                    }
                    Form::FirstPart(kind) => {
                        if write_parts(writer, name.key, date, kind, parts, ahead_ms)? {
                            disputed(name.key);
                        }
                    }
                    Form::FirstBlocks => write_blocks(writer, name.key, date, parts)?,
                    Form::NextPart(_) | Form::NextBlocks => {}
                }
            }
            Ok(true)
        })
    }
}

/// Gives `visit` the number and the changes of each piece from `first` on, while it returns true.
fn for_each_piece(
    pieces: Pieces<'_>,
    first: usize,
    mut visit: impl FnMut(usize, &[Change<'_>]) -> io::Result<bool>,
) -> io::Result<()> {
    let mut number = first;
    while let Some(bytes) = pieces(number)? {
        let piece =
            Piece::parse(&bytes).map_err(|it| io::Error::new(ErrorKind::InvalidData, it))?;
        if !visit(number, &piece.changes().collect::<Vec<_>>())? {
            break;
        }
        number += 1;
    }
    Ok(())
}

/// Shows `visit` the leading changes that continue a value whose first part has the form `first`. Returns whether all do.
fn visit_further(
    first: Form,
    changes: &[Change<'_>],
    visit: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<bool> {
    let next =
        if let Form::FirstPart(kind) = first { Form::NextPart(kind) } else { Form::NextBlocks };
    for change in changes {
        match *change {
            Change::Put { form, value, .. } if form == next => visit(value)?,
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// Writes a long string.
fn write_blocks(
    writer: &mut Writer<impl Write>,
    key: &[u8],
    expiry_ms: Option<i64>,
    parts: Parts<'_>,
) -> io::Result<()> {
    let (mut length, mut written) = (0, 0);
    parts(&mut |part| {
        length = length.max(StringPart::of(part).string_len());
        Ok(())
    })?;
    writer.begin_string(key, length, expiry_ms);
    let mut write_at = |offset: usize, bytes: &[u8]| -> io::Result<()> {
        static ZEROS: [u8; 4 << 10] = [0; _];
        let disorder = || io::Error::new(ErrorKind::InvalidData, "blocks are out of order");
        let gap = offset.checked_sub(written).ok_or_else(disorder)?;
        for start in (0..gap).step_by(ZEROS.len()) {
            writer.string_bytes(&ZEROS[..ZEROS.len().min(gap - start)])?;
        }
        written = offset + bytes.len();
        writer.string_bytes(bytes)
    };
    parts(&mut |part| StringPart::of(part).runs().try_for_each(|(at, bytes)| write_at(at, bytes)))?;
    write_at(length, &[])
}

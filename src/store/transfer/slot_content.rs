//! A slot's content outside any Raft group, rebuilt from the pieces in a backup.

use std::borrow::Cow;
use std::cell::RefCell;
use std::io;

use sunstar_base::call::arguments_of;
use sunstar_base::limits::DATABASES;
use sunstar_base::{Index, Slot};

use super::error::SlotError;
use super::export::SlotExport;
use super::piece::{EntryChange, SlotPiece, SlotPieceError, SlotPieceHeader};
use crate::indexes::DatabaseMap;
use crate::slots::SlotTables;
use crate::table::records::LIBRARIES_RECORD_NAME;
use crate::table::{Entry, KeyMeta, Name, Table};
use crate::tree::LazyFreeHandle;

/// A summary of a piece of slot data, computed without the slot's earlier content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SlotPieceSummary {
    /// The slot whose data the piece carries.
    pub slot: Slot,
    /// The piece's sequence number.
    pub sequence: u64,
    /// Whether this is the last piece of its transfer round (one full or incremental copy of the slot).
    pub is_last_in_round: bool,
    /// The hash of the slot's content before this piece's full or incremental backup is applied; 0 for an empty slot.
    pub hash_before: u64,
    /// The slot's content hash after the full or incremental copy that this piece is part of.
    pub hash_after: u64,
    /// The wrapping sum of the hashes of the entries that the piece writes.
    pub written_entries_hash: u64,
}

impl SlotPieceSummary {
    /// Validates and summarises a piece of slot data.
    ///
    /// # Errors
    /// If the piece is malformed.
    pub fn parse(bytes: &[u8]) -> Result<Self, SlotPieceError> {
        let mut written_entries_hash = 0_u64;
        let piece = SlotPiece::parse_with(bytes, |change| {
            if let EntryChange::Put { name, meta, format, value } = change {
                let hash = name.content_hash_delta(format, value, meta);
                written_entries_hash = written_entries_hash.wrapping_add(hash);
            }
        })?;
        let SlotPieceHeader {
            slot, sequence, ends_round: is_last, hash_before, hash_after, ..
        } = piece.header;
        Ok(Self {
            slot,
            sequence,
            is_last_in_round: is_last,
            hash_before,
            hash_after,
            written_entries_hash,
        })
    }
}

/// The keys and records of one slot.
pub struct SlotContent {
    slot: Slot,
    /// The slot's entries. The table's content hash is kept up to date, but its counts and sizes are not.
    key_table: Table,
}

impl SlotContent {
    /// An empty slot.
    pub fn new(slot: Slot) -> Self {
        Self { slot, key_table: Table::new() }
    }

    /// Returns the slot that this content belongs to.
    pub const fn slot(&self) -> Slot {
        self.slot
    }

    /// The content that `slot` has in `tables`.
    pub fn from_tables(tables: &SlotTables, slot: Slot) -> Self {
        Self { slot, key_table: tables.standalone_table(slot) }
    }

    /// Returns the table of the slot's entries.
    pub const fn key_table(&self) -> &Table {
        &self.key_table
    }

    /// Applies the next piece of a full or incremental copy of the slot. A full copy replaces the content.
    ///
    /// # Errors
    /// If the piece is malformed, or it is the copy's last and the content hash is then wrong.
    pub fn apply(&mut self, bytes: &[u8]) -> Result<(), SlotError> {
        let piece = SlotPiece::parse(bytes)?;
        if (piece.header.sequence, piece.header.hash_before) == (0, 0) {
            self.key_table = Table::new();
        }
        for change in piece.entry_changes() {
            match change {
                EntryChange::Put { name, meta, format, value } => {
                    self.put(name, |entry| {
                        entry.load(format, value, meta, LazyFreeHandle::default());
                    });
                }
                EntryChange::Remove { name } => self.remove(name),
            }
        }
        let (expected, found) = (piece.header.hash_after, self.content_hash());
        if piece.header.ends_round && found != expected {
            return Err(SlotError::WrongContent { slot: self.slot, expected, found });
        }
        Ok(())
    }

    /// Returns the content hash, as a group would compute it for this slot.
    pub fn content_hash(&self) -> u64 {
        self.key_table.totals().content_hash
    }

    /// Hashes the data that a restore preserves: keys, values, expiries and the results of at-most-once (`ONCE`) calls.
    pub fn restorable_digest(&self) -> u64 {
        let hash = |it: &Entry| clone_with_key_version(it, 0).content_hash();
        self.non_transient_entries().map(hash).fold(0, u64::wrapping_add)
    }

    /// Returns the number of user keys.
    pub fn key_count(&self) -> usize {
        self.key_table.entries().filter(|entry| !entry.is_internal_record()).count()
    }

    /// Returns the databases that have keys in this slot, in ascending order.
    pub fn databases(&self) -> impl Iterator<Item = u8> {
        let keys = self.key_table.entries().filter(|entry| !entry.is_internal_record());
        let stored = keys.fold(0_u16, |all, entry| all | 1 << entry.name().database);
        let order = DatabaseMap::from_table(&self.key_table);
        (0..DATABASES).filter(move |&database| stored >> order.stored_number(database) & 1 == 1)
    }

    /// Returns the code of each function library, if this is the slot that stores the cluster's libraries.
    pub fn libraries(&self) -> Vec<&[u8]> {
        let record = self.key_table.get(Name::of_internal_record(LIBRARIES_RECORD_NAME));
        let parts = record.and_then(|it| arguments_of(it.short_value())).unwrap_or_default();
        parts.into_iter().skip(1).filter_map(|it| arguments_of(it)?.get(1).copied()).collect()
    }

    /// Returns each collection in `database` as (key, RDB copy, expiry or 0). All deadlines use the slot's clock.
    pub fn collections(
        &self,
        database: u8,
    ) -> impl Iterator<Item = (&[u8], sunstar_rdb::Collection, u64)> {
        let keys = self.keys_in(database);
        keys.filter_map(|entry| Some((entry.key(), entry.collection()?.to_rdb(), entry.expiry())))
    }

    /// The keys of a database that hold strings, each with its value and its expiry in the slot's time, or 0.
    pub fn strings(&self, database: u8) -> impl Iterator<Item = (&[u8], Cow<'_, [u8]>, u64)> {
        let keys = self.keys_in(database);
        keys.filter_map(|entry| Some((entry.key(), entry.as_string()?.bytes(), entry.expiry())))
    }

    /// Returns a [source](super::SlotPieceSource) of this content's pieces, which encodes each when it is asked for.
    pub fn piece_source(
        &self,
        about_bytes: usize,
    ) -> impl Fn(usize) -> io::Result<Option<Vec<u8>>> + use<> {
        let export = SlotExport::for_backup(self.slot, Some(&self.key_table));
        // Where each piece starts. None is asked for before its predecessor.
        let starts = RefCell::new(vec![export.all_pieces(Index::ZERO)]);
        move |number| {
            let mut starts = starts.borrow_mut();
            let mut rest = starts[number].clone();
            let piece = rest.next_piece(about_bytes);
            if number + 1 == starts.len() {
                starts.push(rest);
            }
            Ok(piece)
        }
    }

    fn keys_in(&self, database: u8) -> impl Iterator<Item = &Entry> {
        let stored = DatabaseMap::from_table(&self.key_table).stored_number(database);
        self.key_table.entries().filter(move |entry| entry.is_user_key_in_database(stored))
    }

    /// Returns all entries except transient records, such as watch marks and waiters, which belong to connections.
    fn non_transient_entries(&self) -> impl Iterator<Item = &Entry> {
        self.key_table.entries().filter(|entry| !entry.name().is_transient_record())
    }

    pub(super) fn put(&mut self, name: Name<'_>, write: impl FnOnce(&mut Entry)) {
        let found = self.key_table.find(name.hash(), name);
        let position = found.unwrap_or_else(|| self.key_table.push(name, &[], KeyMeta::default()));
        let (entry, sums) = self.key_table.entry_mut(position);
        let before = found.map_or(0, |_| entry.content_hash());
        let old = entry.deadlines().earliest();
        write(entry);
        sums.replace_hash(before, entry.content_hash());
        let new = entry.deadlines().earliest();
        self.key_table.update_deadline(position, name.hash(), old, new);
    }

    fn remove(&mut self, name: Name<'_>) {
        let Some(position) = self.key_table.find(name.hash(), name) else { return };
        let (entry, sums) = self.key_table.entry_mut(position);
        sums.replace_hash(entry.content_hash(), 0);
        self.key_table.remove(position);
    }
}

fn clone_with_key_version(entry: &Entry, version: u64) -> Entry {
    let mut entry = entry.clone();
    entry.set_version(version);
    entry
}

//! A slot's content outside any Raft group, rebuilt from the chunks in a backup.

use std::borrow::Cow;

use sunstar_base::call::arguments_of;
use sunstar_base::limits::DATABASES;
use sunstar_base::{Slot, WallTime};

use super::error::SlotError;
use super::export::SlotExport;
use super::piece::{EntryChange, Piece, PieceError, PieceHeader};
use crate::indexes::{DB_MAP, DatabaseMap};
use crate::slots::SlotTables;
use crate::table::records::LIBRARIES_RECORD;
use crate::table::{Entry, KeyMeta, Name, Table};
use crate::tree::LazyFreeHandle;

/// Key versions below this have the old format without a group ID, which no write since cluster version 2 produces.
const LEGACY_KEY_VERSION_END: u64 = 1 << 42;

/// A summary of a chunk of slot data, computed without the slot's earlier content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PieceSummary {
    /// The slot whose data the chunk carries.
    pub slot: Slot,
    /// The chunk's sequence number.
    pub sequence: u64,
    /// Whether this is the last chunk of its transfer round (one full or incremental copy of the slot).
    pub ends_round: bool,
    /// The slot's content hash before the full or incremental copy that this chunk is part of. Zero if empty.
    pub old_hash: u64,
    /// The slot's content hash after the full or incremental copy that this chunk is part of.
    pub new_hash: u64,
    /// The wrapping sum of the hashes of the entries that the chunk writes.
    pub written_entries_hash: u64,
}

impl PieceSummary {
    /// Validates and summarises a chunk of slot data.
    ///
    /// # Errors
    /// If the chunk is malformed.
    pub fn parse(bytes: &[u8]) -> Result<Self, PieceError> {
        let piece = Piece::parse(bytes)?;
        let hashes = piece.changes().map(|change| match change {
            EntryChange::Put { name, meta, format, value } => name.record_hash(format, value, meta),
            EntryChange::Remove { .. } => 0,
        });
        let PieceHeader { slot, sequence, is_last, old_hash, new_hash, .. } = piece.header;
        let written_entries_hash = hashes.fold(0, u64::wrapping_add);
        Ok(Self { slot, sequence, ends_round: is_last, old_hash, new_hash, written_entries_hash })
    }
}

/// The keys and records of one slot.
pub struct SlotContent {
    slot: Slot,
    /// The slot's entries. Of the table's totals, only the content hash is maintained.
    table: Table,
}

impl SlotContent {
    /// An empty slot.
    pub fn new(slot: Slot) -> Self {
        Self { slot, table: Table::new() }
    }

    /// Returns the slot that this content belongs to.
    pub const fn slot(&self) -> Slot {
        self.slot
    }

    /// The content that `slot` has in `tables`.
    pub fn from_tables(tables: &SlotTables, slot: Slot) -> Self {
        Self { slot, table: tables.share_table(slot) }
    }

    /// Returns the table of the slot's entries.
    pub const fn table(&self) -> &Table {
        &self.table
    }

    /// Applies the slot's next chunk. A round that starts from empty replaces the content.
    ///
    /// # Errors
    /// If the chunk is malformed, or the content hash is wrong at the end of its round.
    pub fn apply(&mut self, bytes: &[u8]) -> Result<(), SlotError> {
        let piece = Piece::parse(bytes)?;
        if (piece.header.sequence, piece.header.old_hash) == (0, 0) {
            self.table = Table::new();
        }
        for change in piece.changes() {
            match change {
                EntryChange::Put { name, meta, format, value } => {
                    self.put(name, |entry| {
                        entry.load(format, value, meta, LazyFreeHandle::default());
                    });
                }
                EntryChange::Remove { name } => self.remove(name),
            }
        }
        let (expected, found) = (piece.header.new_hash, self.content_hash());
        if piece.header.is_last && found != expected {
            return Err(SlotError::WrongContent { slot: self.slot, expected, found });
        }
        Ok(())
    }

    /// Returns the content hash, as a group would compute it for this slot.
    pub fn content_hash(&self) -> u64 {
        self.table.totals().content_hash
    }

    /// Hashes the data that a restore preserves: keys, values, expiries and the results of at-most-once (`ONCE`) calls.
    pub fn digest(&self) -> u64 {
        let hash = |it: &Entry| with_version(it, 0).content_hash();
        self.persistent_entries().map(hash).fold(0, u64::wrapping_add)
    }

    /// Returns the number of user keys.
    pub fn key_count(&self) -> usize {
        self.table.entries().filter(|entry| !entry.is_record()).count()
    }

    /// Returns the databases that have keys in this slot, in ascending order.
    pub fn databases(&self) -> impl Iterator<Item = u8> {
        let keys = self.table.entries().filter(|entry| !entry.is_record());
        let stored = keys.fold(0_u16, |all, entry| all | 1 << entry.name().database);
        let order = DatabaseMap::from_table(&self.table);
        (0..DATABASES).filter(move |&database| stored >> order.stored_number(database) & 1 == 1)
    }

    /// Returns the code of each function library, if this is the slot that stores the cluster's libraries.
    pub fn libraries(&self) -> Vec<&[u8]> {
        let record = self.table.get(Name::of_record(LIBRARIES_RECORD));
        let parts = record.and_then(|it| arguments_of(it.value())).unwrap_or_default();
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
        keys.filter_map(|entry| Some((entry.key(), entry.text()?.bytes(), entry.expiry())))
    }

    /// The earliest expiry of any key, field or record, in the slot's time.
    pub fn first_expiry(&self) -> Option<u64> {
        let deadlines =
            self.persistent_entries().flat_map(|it| [it.expiry(), it.first_field_deadline()]);
        deadlines.filter(|&expiry| expiry != 0).min()
    }

    /// Returns an export for restoring this slot into a cluster. The key and value `first` come first.
    ///
    /// All entries get one version, derived from `salt`. Their old versions could equal those of later writes in
    /// the new cluster, and `WATCH` would miss such a write.
    pub fn export_for_restore(&self, salt: u64, first: Option<(&[u8], &[u8])>) -> SlotExport {
        let version = (salt % LEGACY_KEY_VERSION_END).max(1);
        let database = DatabaseMap::from_table(&self.table).stored_number(0);
        let first = first.map(|(key, value)| (Name { database, ..Name::of_key(key) }, value));
        let mut restored = Self::new(self.slot);
        // Store the `SWAPDB` mapping before the key `first`, or that key is in the wrong database until the last chunk.
        if let Some(order) = self.table.get(DB_MAP) {
            restored.put(DB_MAP, |new| *new = with_version(order, version));
        }
        if let Some((name, value)) = first {
            restored.put(name, |entry| entry.set(value, KeyMeta { version, expiry: 0 }));
        }
        for entry in
            self.persistent_entries().filter(|it| first.is_none_or(|(name, _)| name != it.name()))
        {
            restored.put(entry.name(), |new| *new = with_version(entry, version));
        }
        SlotExport::new(self.slot, restored.table, false, WallTime(0))
    }

    fn keys_in(&self, database: u8) -> impl Iterator<Item = &Entry> {
        let stored = DatabaseMap::from_table(&self.table).stored_number(database);
        self.table.entries().filter(move |entry| entry.is_key_in(stored))
    }

    /// Returns all entries except transient records, such as watch marks and waiters, which belong to connections.
    fn persistent_entries(&self) -> impl Iterator<Item = &Entry> {
        self.table.entries().filter(|entry| !entry.name().is_transient())
    }

    pub(super) fn put(&mut self, name: Name<'_>, write: impl FnOnce(&mut Entry)) {
        let found = self.table.find(name.hash(), name);
        let position = found.unwrap_or_else(|| self.table.push(name, &[], KeyMeta::default()));
        let (entry, sums) = self.table.entry_mut(position);
        let before = found.map_or(0, |_| entry.content_hash());
        let old = entry.deadlines().earliest();
        write(entry);
        sums.replace_hash(before, entry.content_hash());
        let new = entry.deadlines().earliest();
        self.table.update_deadline(position, name.hash(), old, new);
    }

    fn remove(&mut self, name: Name<'_>) {
        let Some(position) = self.table.find(name.hash(), name) else { return };
        let (entry, sums) = self.table.entry_mut(position);
        sums.replace_hash(entry.content_hash(), 0);
        self.table.remove(position);
    }
}

fn with_version(entry: &Entry, version: u64) -> Entry {
    let mut entry = entry.clone();
    entry.set_version(version);
    entry
}

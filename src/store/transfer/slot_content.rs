//! A slot outside any group, rebuilt from the pieces in a backup.

use std::borrow::Cow;

use sunstar_base::call::arguments_of;
use sunstar_base::limits::DATABASES;
use sunstar_base::{Slot, WallTime};

use super::error::SlotError;
use super::export::SlotExport;
use super::piece::{Change, Header, Piece, PieceError};
use crate::indexes::{ORDER, Order};
use crate::slots::SlotTables;
use crate::table::records::LIBRARIES;
use crate::table::{Entry, Meta, Name, Table};
use crate::tree::LazyFree;

/// Versions below this name no group, so no write under cluster version 2 or later gives one of them.
const UNNAMED_VERSIONS: u64 = 1 << 42;

/// What can be told of a piece without the slot's earlier content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PieceSummary {
    /// The slot.
    pub slot: Slot,
    /// The piece's number.
    pub number: u64,
    /// Whether its round ends with it.
    pub is_last: bool,
    /// The content hash that its round begins with; 0 for an empty slot.
    pub from: u64,
    /// The content hash that its round leads to.
    pub to: u64,
    /// The wrapping sum of the hashes of the entries that it puts.
    pub puts: u64,
}

impl PieceSummary {
    /// Checks and summarises a piece.
    ///
    /// # Errors
    /// If the bytes are not a piece.
    pub fn of(bytes: &[u8]) -> Result<Self, PieceError> {
        let piece = Piece::parse(bytes)?;
        let hashes = piece.changes().map(|change| match change {
            Change::Put { name, meta, form, value } => name.record_hash(form, value, meta),
            Change::Remove { .. } => 0,
        });
        let Header { slot, number, is_last, from, to, .. } = piece.header;
        Ok(Self { slot, number, is_last, from, to, puts: hashes.fold(0, u64::wrapping_add) })
    }
}

/// The keys and records of one slot.
pub struct SlotContent {
    slot: Slot,
    /// Of its sums, only the content hash is kept up to date.
    table: Table,
}

impl SlotContent {
    /// An empty slot.
    pub fn new(slot: Slot) -> Self {
        Self { slot, table: Table::new() }
    }

    /// The slot.
    pub const fn slot(&self) -> Slot {
        self.slot
    }

    /// The content that `slot` has in `tables`.
    pub fn of(tables: &SlotTables, slot: Slot) -> Self {
        Self { slot, table: tables.share_table(slot) }
    }

    /// Its entries.
    pub const fn table(&self) -> &Table {
        &self.table
    }

    /// Applies the slot's next piece. A round that begins with nothing replaces the content.
    ///
    /// # Errors
    /// If the bytes are not a piece, or its round ends with other content than the source had.
    pub fn apply(&mut self, bytes: &[u8]) -> Result<(), SlotError> {
        let piece = Piece::parse(bytes)?;
        if (piece.header.number, piece.header.from) == (0, 0) {
            self.table = Table::new();
        }
        for change in piece.changes() {
            match change {
                Change::Put { name, meta, form, value } => {
                    self.put(name, |entry| entry.load(form, value, meta, LazyFree::default()));
                }
                Change::Remove { name } => self.remove(name),
            }
        }
        let (expected, found) = (piece.header.to, self.content_hash());
        if piece.header.is_last && found != expected {
            return Err(SlotError::WrongContent { slot: self.slot, expected, found });
        }
        Ok(())
    }

    /// The hash that a group has for this content.
    pub fn content_hash(&self) -> u64 {
        self.table.sums().content
    }

    /// A hash of what a restore preserves: keys, values, expiries and the results of `ONCE`.
    pub fn digest(&self) -> u64 {
        let hash = |it: &Entry| with_version(it, 0).content_hash();
        self.lasting().map(hash).fold(0, u64::wrapping_add)
    }

    /// How many keys clients have in it.
    pub fn key_count(&self) -> usize {
        self.table.entries().filter(|entry| !entry.is_record()).count()
    }

    /// The databases that have keys in it, in ascending order.
    pub fn databases(&self) -> impl Iterator<Item = u8> {
        let keys = self.table.entries().filter(|entry| !entry.is_record());
        let stored = keys.fold(0_u16, |all, entry| all | 1 << entry.name().database);
        let order = Order::of(&self.table);
        (0..DATABASES).filter(move |&database| stored >> order.stored(database) & 1 == 1)
    }

    /// The code of each function library, if it is the slot that holds those of the cluster.
    pub fn libraries(&self) -> Vec<&[u8]> {
        let record = self.table.named(Name::of_record(LIBRARIES));
        let parts = record.and_then(|it| arguments_of(it.value())).unwrap_or_default();
        parts.into_iter().skip(1).filter_map(|it| arguments_of(it)?.get(1).copied()).collect()
    }

    /// The keys of a database that hold collections, each with a copy of it and its expiry or 0. Expiries and the deadlines of
    /// fields are in the slot's time.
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
        let deadlines = self.lasting().flat_map(|it| [it.expiry(), it.first_field_deadline()]);
        deadlines.filter(|&expiry| expiry != 0).min()
    }

    /// The content to load into a cluster. It begins with the key and value `first`.
    ///
    /// All entries get one version, derived from `salt`. Their old versions could equal those of later writes in
    /// the new cluster, and `WATCH` would miss such a write.
    pub fn to_restore(&self, salt: u64, first: Option<(&[u8], &[u8])>) -> SlotExport {
        let version = (salt % UNNAMED_VERSIONS).max(1);
        let database = Order::of(&self.table).stored(0);
        let first = first.map(|(key, value)| (Name { database, ..Name::of_key(key) }, value));
        let mut restored = Self::new(self.slot);
        // Without the order, `first` would be in another database until the last piece has come.
        if let Some(order) = self.table.named(ORDER) {
            restored.put(ORDER, |new| *new = with_version(order, version));
        }
        if let Some((name, value)) = first {
            restored.put(name, |entry| entry.set(value, Meta { version, expiry: 0 }));
        }
        for entry in self.lasting().filter(|it| first.is_none_or(|(name, _)| name != it.name())) {
            restored.put(entry.name(), |new| *new = with_version(entry, version));
        }
        SlotExport::new(self.slot, restored.table, false, WallTime(0))
    }

    fn keys_in(&self, database: u8) -> impl Iterator<Item = &Entry> {
        let stored = Order::of(&self.table).stored(database);
        self.table.entries().filter(move |entry| entry.is_key_in(stored))
    }

    /// Everything but the marks of `WATCH` and the waiters, which belong to connections.
    fn lasting(&self) -> impl Iterator<Item = &Entry> {
        self.table.entries().filter(|entry| !entry.name().is_mark())
    }

    pub(super) fn put(&mut self, name: Name<'_>, write: impl FnOnce(&mut Entry)) {
        let found = self.table.find(name.hash(), name);
        let position = found.unwrap_or_else(|| self.table.push(name, &[], Meta::default()));
        let (entry, sums) = self.table.entry_mut(position);
        let before = found.map_or(0, |_| entry.content_hash());
        let old = entry.deadlines().first();
        write(entry);
        sums.replace(Default::default(), (before, entry.content_hash()));
        let new = entry.deadlines().first();
        self.table.refile(position, name.hash(), old, new);
    }

    fn remove(&mut self, name: Name<'_>) {
        let Some(position) = self.table.find(name.hash(), name) else { return };
        let (entry, sums) = self.table.entry_mut(position);
        sums.replace(Default::default(), (entry.content_hash(), 0));
        self.table.remove(position);
    }
}

fn with_version(entry: &Entry, version: u64) -> Entry {
    let mut entry = entry.clone();
    entry.set_version(version);
    entry
}

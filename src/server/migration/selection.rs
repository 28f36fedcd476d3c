//! Decides what is imported and what is skipped.

use sunstar_cli::failure::Failure;
use sunstar_rdb::{Collection, Item, Kind, Record, Value};

use super::options::Databases;
use super::skipped::{Reason, Skip};
use super::target::{Content, Sizes, Write};

/// What becomes of something that the source holds.
pub(super) enum Selected {
    Write(Write),
    /// The code of a library of functions.
    Library(Vec<u8>),
    Skip(Skip),
}

/// What the user wants and the target can hold.
#[derive(Clone, Copy)]
pub(super) struct Selection {
    pub(super) databases: Databases,
    pub(super) sizes: Sizes,
}

impl Selection {
    /// Selects an item of a snapshot.
    pub(super) fn item(self, item: Item) -> Result<Selected, Failure> {
        let (reason, name) = match item {
            Item::Key(Record { key: None, .. }) => {
                (Reason::KeyTooLong(self.sizes.key_max), b"(too long to show)".to_vec())
            }
            Item::Key(Record { key: Some(key), database, value, expiry_ms }) => {
                if let Some(database) = self.databases.find(database) {
                    let write = self.key(database, key, value, expiry_ms);
                    return Ok(write.map_or_else(Selected::Skip, Selected::Write));
                }
                (Reason::Database(database), key)
            }
            Item::Library(code) => return Ok(Selected::Library(code)),
            Item::Functions(name) => (Reason::Functions, name),
            Item::ModuleData(kind) => (Reason::ModuleData, kind.0.into_bytes()),
            Item::SlotImport => {
                return Err(Failure::failed(
                    "the snapshot was taken during a slot migration and holds incomplete slots: \
                     finish or cancel the migration, and take another",
                ));
            }
        };
        Ok(Selected::Skip(Skip { reason, name }))
    }

    /// Selects a key of an imported database.
    pub(super) fn key(
        self,
        database: u8,
        key: Vec<u8>,
        value: Value,
        expiry_ms: Option<i64>,
    ) -> Result<Write, Skip> {
        let write = |key, content| Ok(Write { database, key, content, expiry_ms });
        let value_max = self.sizes.value_max;
        let fits = |all: &Collection| all.elements().flatten().all(|it| it.len() <= value_max);
        let reason = match (self.key_fault(&key), value) {
            (Some(reason), _) => reason,
            (None, value)
                if !self.sizes.has_types
                    && (database != 0 || matches!(value, Value::Collection(_))) =>
            {
                Reason::OldTarget
            }
            (None, Value::Collection(stream))
                if !stream.stream_state().groups.is_empty()
                    && !self.sizes.version.rules().has_consumer_groups() =>
            {
                Reason::Type(Kind(
                    "stream with consumer groups (needs cluster version 5)".to_owned(),
                ))
            }
            (None, Value::Collection(hash))
                if hash.has_deadlines() && !self.sizes.version.rules().has_expiring_fields() =>
            {
                Reason::Type(Kind("hash with expiring fields (needs cluster version 5)".to_owned()))
            }
            (None, Value::String(value)) if value.len() <= value_max => {
                return write(key, Content::String(value));
            }
            (None, Value::Collection(value)) if value.size() <= value_max || fits(&value) => {
                return write(key, Content::Collection(value));
            }
            (None, Value::Unsupported(kind)) => Reason::Type(kind),
            (None, Value::String(_) | Value::Collection(_) | Value::TooLarge) => {
                Reason::ValueTooLarge(value_max)
            }
        };
        Err(Skip { reason, name: key })
    }

    /// Why the target cannot have a key of this name, if it cannot.
    pub(super) const fn key_fault(self, key: &[u8]) -> Option<Reason> {
        match key.len() {
            0 if !self.sizes.has_empty_key => Some(Reason::EmptyKey),
            length if length > self.sizes.key_max => Some(Reason::KeyTooLong(self.sizes.key_max)),
            _ => None,
        }
    }
}

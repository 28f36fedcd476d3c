//! Decides what is imported and what is skipped.

use sunstar_rdb::{Item, Record, Value};

use super::options::Databases;
use super::skipped::{Reason, Skip};
use super::target::{Content, Write};
use crate::base::limits::{KEY_MAX, VALUE_MAX};
use crate::server::failure::Failure;

/// What becomes of something that the source holds.
pub(super) enum Selected {
    Write(Write),
    Skip(Skip),
}

/// Selects an item of a snapshot.
pub(super) fn select_item(item: Item, databases: Databases) -> Result<Selected, Failure> {
    let (reason, name) = match item {
        Item::Key(Record { key: None, .. }) => (Reason::KeyTooLong, b"(too long to show)".to_vec()),
        Item::Key(Record { key: Some(key), database, value, expiry_ms }) => {
            if let Some(database) = databases.find(database) {
                return Ok(select(database, key, value, expiry_ms));
            }
            (Reason::Database(database), key)
        }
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
pub(super) fn select(database: u8, key: Vec<u8>, value: Value, expiry_ms: Option<i64>) -> Selected {
    let write = |key, content| Selected::Write(Write { database, key, content, expiry_ms });
    let reason = match (key_fault(&key), value) {
        (Some(reason), _) => reason,
        (None, Value::String(value)) if value.len() <= VALUE_MAX => {
            return write(key, Content::String(value));
        }
        (None, Value::Collection(value)) => return write(key, Content::Collection(value)),
        (None, Value::String(_) | Value::TooLarge) => Reason::ValueTooLarge,
        (None, Value::Unsupported(kind)) => Reason::Type(kind),
    };
    Selected::Skip(Skip { reason, name: key })
}

/// Why Sunstar cannot have a key of this name, if it cannot.
pub(super) fn key_fault(key: &[u8]) -> Option<Reason> {
    match key.len() {
        0 => Some(Reason::EmptyKey),
        1..=KEY_MAX => None,
        _ => Some(Reason::KeyTooLong),
    }
}

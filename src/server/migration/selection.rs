//! Decides what is imported and what is skipped.

use sunstar_base::Rules;
use sunstar_base::limits::{KEY_MAX, LONG_KEY_MAX, LONG_VALUE_MAX, VALUE_MAX};
use sunstar_cli::failure::Failure;
use sunstar_rdb::{Collection, Item, Record, TypeName, Value};

use super::options::DatabaseFilter;
use super::skipped::{SkipReason, SkippedItem};
use super::target::{KeyContent, KeyWrite};

/// The decision on one item of the source: write a key, load a library, or skip the item.
pub(super) enum ImportAction {
    Write(KeyWrite),
    /// The code of a library of functions.
    Library(Vec<u8>),
    Skip(SkippedItem),
}

/// The import filter: the databases that the user selected, and the target's limits.
#[derive(Clone, Copy)]
pub(super) struct ImportFilter {
    pub(super) database_filter: DatabaseFilter,
    /// The rules of the target's cluster version, which say what types and sizes it holds.
    pub(super) rules: Rules,
}

impl ImportFilter {
    pub(super) fn action_for_item(self, item: Item) -> Result<ImportAction, Failure> {
        let (reason, name) = match item {
            Item::Key(Record { key: None, .. }) => {
                (SkipReason::KeyTooLong(self.key_bytes_max()), b"(too long to show)".to_vec())
            }
            Item::Key(Record { key: Some(key), database, value, expiry_ms }) => {
                if let Some(database) = self.database_filter.find(database) {
                    let write = self.action_for_key(database, key, value, expiry_ms);
                    return Ok(write.map_or_else(ImportAction::Skip, ImportAction::Write));
                }
                (SkipReason::OtherDatabase(database), key)
            }
            Item::Library(code) => return Ok(ImportAction::Library(code)),
            Item::SkippedLibrary(name) => (SkipReason::UnreadableLibrary, name),
            Item::ModuleData(kind) => (SkipReason::ModuleData, kind.0.into_bytes()),
            Item::SlotImport => {
                return Err(Failure::general(
                    "the snapshot was taken during a slot migration and holds incomplete slots: \
                     finish or cancel the migration, and take another",
                ));
            }
        };
        Ok(ImportAction::Skip(SkippedItem { reason, name }))
    }

    /// Decides whether to import or skip a key of a selected database.
    pub(super) fn action_for_key(
        self,
        database: u8,
        key: Vec<u8>,
        value: Value,
        expiry_ms: Option<i64>,
    ) -> Result<KeyWrite, SkippedItem> {
        let write = |key, content| Ok(KeyWrite { database, key, content, expiry_ms });
        let (rules, value_bytes_max) = (self.rules, self.value_bytes_max());
        let unsupported = |name: &str| SkipReason::UnsupportedType(TypeName(name.to_owned()));
        let fits =
            |all: &Collection| all.elements().flatten().all(|it| it.len() <= value_bytes_max);
        let reason = match (self.key_skip_reason(&key), value) {
            (Some(reason), _) => reason,
            (None, value)
                if !rules.has_collections()
                    && (database != 0 || matches!(value, Value::Collection(_))) =>
            {
                SkipReason::TargetTooOld
            }
            (None, Value::Collection(stream))
                if !stream.stream_state().groups.is_empty() && !rules.has_consumer_groups() =>
            {
                unsupported("stream with consumer groups (needs cluster version 5)")
            }
            (None, Value::Collection(hash))
                if hash.has_field_ttls() && !rules.has_expiring_fields() =>
            {
                unsupported("hash with expiring fields (needs cluster version 5)")
            }
            (None, Value::String(value)) if value.len() <= value_bytes_max => {
                return write(key, KeyContent::String(value));
            }
            (None, Value::Collection(value))
                if value.memory_bytes() <= value_bytes_max || fits(&value) =>
            {
                return write(key, KeyContent::Collection(value));
            }
            (None, Value::Unsupported(kind)) => SkipReason::UnsupportedType(kind),
            (None, Value::String(_) | Value::Collection(_) | Value::TooLarge) => {
                SkipReason::ValueTooLarge(value_bytes_max)
            }
        };
        Err(SkippedItem { reason, name: key })
    }

    /// Returns why the target cannot store a key with this name, or `None` if it can.
    pub(super) const fn key_skip_reason(self, key: &[u8]) -> Option<SkipReason> {
        match key.len() {
            0 if !self.rules.has_long_values() => Some(SkipReason::EmptyKey),
            length if length > self.key_bytes_max() => {
                Some(SkipReason::KeyTooLong(self.key_bytes_max()))
            }
            _ => None,
        }
    }

    const fn key_bytes_max(self) -> usize {
        if self.rules.has_long_values() { LONG_KEY_MAX } else { KEY_MAX }
    }

    pub(super) const fn value_bytes_max(self) -> usize {
        if self.rules.has_long_values() { LONG_VALUE_MAX } else { VALUE_MAX }
    }
}

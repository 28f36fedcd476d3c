//! Decides what is imported and what is skipped.

use sunstar_base::limits::{LONG_KEY_MAX, LONG_VALUE_MAX};
use sunstar_cli::failure::Failure;
use sunstar_rdb::{Collection, Decoding, Item, Record, Value};

use super::collections::repeats_a_name;
use super::options::DatabaseFilter;
use super::skipped::{SkipReason, SkippedItem, quote_key};
use super::target::{KeyContent, KeyWrite};

/// The decision on one item of the source: write a key, load a library, or skip the item.
pub(super) enum ImportAction {
    Write(KeyWrite),
    /// The code of a library of functions.
    Library(Vec<u8>),
    Skip(SkippedItem),
}

impl DatabaseFilter {
    /// Checks the value too, unless the `decoding` is that of a file which has been checked.
    pub(super) fn action_for_item(
        self,
        item: Item,
        decoding: Decoding,
    ) -> Result<ImportAction, Failure> {
        let (reason, name) = match item {
            Item::Key(Record { key: None, .. }) => {
                (SkipReason::KeyTooLong, b"(too long to show)".to_vec())
            }
            Item::Key(Record { key: Some(key), database, value, expiry_ms }) => {
                if let Some(database) = self.find(database) {
                    if decoding == Decoding::Whole
                        && matches!(&value, Value::Collection(it) if repeats_a_name(it))
                    {
                        return Err(Failure::general(format!(
                            "the snapshot is damaged: {} has a field or member twice; save it again",
                            quote_key(&key)
                        )));
                    }
                    let write = action_for_key(database, key, value, expiry_ms);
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
}

/// Decides whether to import or skip a key of a selected database.
pub(super) fn action_for_key(
    database: u8,
    key: Vec<u8>,
    value: Value,
    expiry_ms: Option<i64>,
) -> Result<KeyWrite, SkippedItem> {
    let write = |key, content| Ok(KeyWrite { database, key, content, expiry_ms });
    let fits = |all: &Collection| all.elements().flatten().all(|it| it.len() <= LONG_VALUE_MAX);
    let reason = match (key_skip_reason(&key), value) {
        (Some(reason), _) => reason,
        (None, Value::String(value)) if value.len() <= LONG_VALUE_MAX => {
            return write(key, KeyContent::String(value));
        }
        (None, Value::Collection(value))
            if value.memory_bytes() <= LONG_VALUE_MAX || fits(&value) =>
        {
            return write(key, KeyContent::Collection(value));
        }
        (None, Value::Dump(payload)) => return write(key, KeyContent::Dump(payload)),
        (None, Value::Unsupported(kind)) => SkipReason::UnsupportedType(kind),
        (None, Value::String(_) | Value::Collection(_) | Value::TooLarge) => {
            SkipReason::ValueTooLarge
        }
    };
    Err(SkippedItem { reason, name: key })
}

/// Returns why a key with this name cannot be stored, or `None` if it can.
pub(super) fn key_skip_reason(key: &[u8]) -> Option<SkipReason> {
    (key.len() > LONG_KEY_MAX).then_some(SkipReason::KeyTooLong)
}

#[cfg(test)]
mod tests {
    use sunstar_rdb::Type;

    use super::*;

    #[test]
    fn a_repeated_field_or_member_is_refused_before_anything_is_written() {
        let is_refused = |kind, names: [&[u8]; 3]| {
            let mut collection = Collection::new(kind);
            for name in names {
                collection.push(name, &[0; 8]);
            }
            let (key, value) = (Some(b"k".to_vec()), Value::Collection(collection));
            let item = Item::Key(Record { database: 0, key, value, expiry_ms: None });
            DatabaseFilter(None)
                .action_for_item(item, Decoding::Whole)
                .is_err_and(|it| it.text.contains("damaged"))
        };
        for kind in [Type::Hash, Type::Set, Type::SortedSet] {
            assert!(is_refused(kind, [b"a", b"b", b"a"]) && !is_refused(kind, [b"a", b"b", b"c"]));
        }
        assert!(!is_refused(Type::List, [&[]; 3]));
    }
}

//! Reduces a section of the replication stream to the last change of each key.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::decimal;
use sunstar_commands::{Command, Id};
use sunstar_rdb::Value;

use super::error::{LiveError, LiveResult};
use crate::options::DatabaseFilter;
use crate::skipped::{SkipReason, SkippedItem};
use crate::write_batch::{BATCH_BYTES_MAX, BATCH_KEYS_MAX};

/// The state of one key in the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeyState {
    Absent,
    Present { value: Value, expiry_ms: Option<i64> },
}

/// Changes not yet applied to the target. They are kept across reconnects, since the stream resumes after them.
#[derive(Default)]
pub(super) struct PendingChanges {
    database_filter: DatabaseFilter,
    /// The database that the replication stream has selected.
    pub(super) current_db: u64,
    /// The databases that were flushed before the pending key changes.
    pub(super) flushed_dbs: BTreeSet<u8>,
    /// The new state of each changed key, by database and name. `None` if it must be read from the source.
    pub(super) key_states: BTreeMap<(u8, Vec<u8>), Option<KeyState>>,
    pub(super) skipped_items: Vec<SkippedItem>,
    /// The total size of the commands added since the last `clear`.
    command_bytes: usize,
}

impl PendingChanges {
    pub(super) fn new(database_filter: DatabaseFilter) -> Self {
        Self { database_filter, ..Self::default() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.key_states.len() >= BATCH_KEYS_MAX || self.command_bytes >= BATCH_BYTES_MAX
    }

    pub(super) fn clear(&mut self) {
        *self = Self { current_db: self.current_db, ..Self::new(self.database_filter) };
    }

    /// Records a replicated command, and returns whether it is a write. Calls `keys` to get its keys if needed.
    pub(super) fn record_command(
        &mut self,
        command: &[Vec<u8>],
        keys: impl FnOnce() -> LiveResult<Vec<Vec<u8>>>,
    ) -> LiveResult<bool> {
        self.command_bytes += command.iter().map(Vec::len).sum::<usize>();
        let words: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        let unsupported = || {
            let name = words[0].escape_ascii();
            LiveError::source_changed(&format!("it ran {name}, which cannot be followed"))
        };
        let number = |text| decimal::read(text).ok_or_else(unsupported);
        let database = |text| number(text).map(i64::cast_unsigned);
        let here = self.current_db;
        match (Command::for_client(words[0]).map(|it| it.id), &words[1..]) {
            (
                Some(Id::PING | Id::MULTI | Id::EXEC | Id::PUBLISH | Id::SPUBLISH | Id::SCRIPT),
                _,
            ) => return Ok(false),
            // `REPLCONF` and `RESTORE-ASKING` are internal to Redis, so they are not in Sunstar's command table.
            (None, _) if words[0] == b"REPLCONF" => return Ok(false),
            (None, _) if words[0] == b"RESTORE-ASKING" => return Err(LiveError::resharded()),
            (Some(Id::SELECT), &[selected]) => {
                self.current_db = database(selected)?;
                return Ok(false);
            }
            (Some(Id::SET), &[key, value]) => self.record_set_command(key, value, None),
            (Some(Id::SET), &[key, value, b"PXAT", expiry]) => {
                self.record_set_command(key, value, Some(number(expiry)?));
            }
            (Some(Id::MSET), pairs) => {
                for [key, value] in pairs.as_chunks::<2>().0 {
                    self.record_set_command(key, value, None);
                }
            }
            (Some(Id::DEL | Id::UNLINK), keys) => {
                for key in keys {
                    self.record_key_state(here, key, Some(KeyState::Absent));
                }
            }
            (Some(Id::MOVE), &[key, to, ..]) => {
                self.record_key_state(here, key, Some(KeyState::Absent));
                self.record_key_state(database(to)?, key, None);
            }
            (Some(Id::COPY), &[_, key, ref options @ ..]) => {
                let to = options.windows(2).rfind(|pair| pair[0].eq_ignore_ascii_case(b"DB"));
                self.record_key_state(to.map_or(Ok(here), |pair| database(pair[1]))?, key, None);
            }
            (Some(Id::FLUSHDB), _) => {
                self.database_filter.find(here).into_iter().for_each(|it| self.record_flushdb(it));
            }
            (Some(Id::FLUSHALL), _) => {
                self.database_filter.databases().for_each(|it| self.record_flushdb(it));
            }
            (Some(Id::SWAPDB), &[one, other])
                if [database(one)?, database(other)?].map(|it| self.database_filter.find(it))
                    == [None; 2] => {}
            // `FUNCTION` changes no key. Function libraries are tracked separately.
            (Some(Id::FUNCTION), _) => {}
            // A script that is replicated verbatim may write keys that it does not declare.
            (Some(Id::SWAPDB | Id::EVAL | Id::EVALSHA), _) => return Err(unsupported()),
            _ => match &keys()?[..] {
                [] => return Err(unsupported()),
                keys => keys.iter().for_each(|key| self.record_key_state(here, key, None)),
            },
        }
        Ok(true)
    }

    /// Records a keyspace event. Even a removed key is reread, since the event of its re-creation may have been lost.
    pub(super) fn add_keyspace_event(&mut self, database: u64, key: &[u8], is_removal: bool) {
        self.command_bytes += key.len();
        if !is_removal || self.database_filter.find(database).is_some() {
            self.record_key_state(database, key, None);
        }
    }

    fn record_flushdb(&mut self, database: u8) {
        self.flushed_dbs.insert(database);
        self.key_states.retain(|(own, _), _| *own != database);
    }

    fn record_set_command(&mut self, key: &[u8], value: &[u8], expiry_ms: Option<i64>) {
        let value = Value::String(value.to_vec());
        self.record_key_state(self.current_db, key, Some(KeyState::Present { value, expiry_ms }));
    }

    fn record_key_state(&mut self, database: u64, key: &[u8], state: Option<KeyState>) {
        if let Some(database) = self.database_filter.find(database) {
            self.key_states.insert((database, key.to_vec()), state);
        } else if state != Some(KeyState::Absent) {
            let reason = SkipReason::OtherDatabase(database);
            self.skipped_items.push(SkippedItem { reason, name: key.to_vec() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_changes(stream: &str) -> LiveResult<PendingChanges> {
        parse_filtered_changes(DatabaseFilter(Some(0)), stream)
    }

    fn parse_filtered_changes(
        imported: DatabaseFilter,
        stream: &str,
    ) -> LiveResult<PendingChanges> {
        let mut changes = PendingChanges::new(imported);
        for line in stream.split("; ") {
            let command: Vec<Vec<u8>> = line.split(' ').map(Into::into).collect();
            changes
                .record_command(&command, || Ok(command.get(1).cloned().into_iter().collect()))?;
        }
        Ok(changes)
    }

    #[test]
    fn only_the_last_change_of_a_key_is_kept() {
        let stream = "SET z 0; FLUSHALL; MSET a 1 b 2; INCR a; DEL b; INCR c; SET c 3 PXAT 9";
        let changes = parse_changes(stream).unwrap();
        let present = KeyState::Present { value: Value::String(b"3".into()), expiry_ms: Some(9) };
        assert_eq!(changes.flushed_dbs, [0].into());
        let states: Vec<_> = changes.key_states.into_values().collect();
        assert_eq!(states, [None, Some(KeyState::Absent), Some(present)]);
    }

    #[test]
    fn unselected_databases_are_skipped_except_for_move_and_copy() {
        let stream = "SELECT 1; SET a 1; DEL b; MOVE c 0; COPY a d db 0; FLUSHDB; SWAPDB 1 2";
        let changes = parse_changes(stream).unwrap();
        assert!(changes.flushed_dbs.is_empty());
        let keys: Vec<_> = changes.key_states.into_keys().collect();
        assert_eq!(keys, [(0, b"c".into()), (0, b"d".into())]);
        let reason = SkipReason::OtherDatabase(1);
        assert_eq!(changes.skipped_items, [SkippedItem { reason, name: b"a".into() }]);
    }

    #[test]
    fn each_database_keeps_its_own_changes() {
        let stream = "SET a 0; SELECT 1; SET a 1; MOVE a 2; FLUSHDB; SET b 1; SELECT 16; SET c 1";
        let changes = parse_filtered_changes(DatabaseFilter(None), stream).unwrap();
        assert_eq!(changes.flushed_dbs, [1].into());
        let keys = [(0, b"a".into()), (1, b"b".into()), (2, b"a".into())];
        assert_eq!(changes.key_states.into_keys().collect::<Vec<_>>(), keys);
        let reason = SkipReason::OtherDatabase(16);
        assert_eq!(changes.skipped_items, [SkippedItem { reason, name: b"c".into() }]);
    }

    #[test]
    fn a_write_to_unknown_keys_stops_the_import() {
        for stream in ["SWAPDB 1 0", "EVAL script 0", "KEYLESS", "RESTORE-ASKING a 0 payload"] {
            assert!(matches!(parse_changes(stream), Err(LiveError::SourceChanged(_))), "{stream}");
        }
    }
}

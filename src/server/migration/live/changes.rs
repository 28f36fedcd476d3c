//! Reduces a stretch of the replication stream to the last change of each key.

use std::collections::{BTreeMap, BTreeSet};

use sunstar_base::decimal;
use sunstar_commands::{Command, Id};
use sunstar_rdb::Value;

use super::trouble::Trouble;
use crate::options::Databases;
use crate::skipped::{Reason, Skip};
use crate::target::{BATCH_BYTES_MAX, BATCH_KEYS_MAX};

/// What a key of the source holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    Absent,
    Present { value: Value, expiry_ms: Option<i64> },
}

/// Changes that have not reached the target. They outlive a connection, since the stream resumes after them.
#[derive(Default)]
pub(super) struct Changes {
    imported: Databases,
    /// The database that the stream has selected.
    pub(super) selected: u64,
    /// Databases that were emptied before the keys below changed.
    pub(super) flushed: BTreeSet<u8>,
    /// By database and name. `None`: the state has to be read from the source.
    pub(super) keys: BTreeMap<(u8, Vec<u8>), Option<State>>,
    pub(super) skips: Vec<Skip>,
    /// Of all commands since the last `clear`.
    bytes: usize,
}

impl Changes {
    pub(super) fn new(imported: Databases) -> Self {
        Self { imported, ..Self::default() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.keys.len() >= BATCH_KEYS_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    pub(super) fn clear(&mut self) {
        *self = Self { selected: self.selected, ..Self::new(self.imported) };
    }

    /// Adds a command, and returns whether it is a write. `keys` finds its keys, if they are needed.
    pub(super) fn add(
        &mut self,
        command: &[Vec<u8>],
        keys: impl FnOnce() -> Result<Vec<Vec<u8>>, Trouble>,
    ) -> Result<bool, Trouble> {
        self.bytes += command.iter().map(Vec::len).sum::<usize>();
        let words: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        let unfollowable = || {
            Trouble::changed(&format!(
                "it ran {}, which cannot be followed",
                words[0].escape_ascii()
            ))
        };
        let number = |text| decimal::read(text).ok_or_else(unfollowable);
        let database = |text| number(text).map(i64::cast_unsigned);
        let here = self.selected;
        match (Command::named(words[0]).map(|it| it.id), &words[1..]) {
            (
                Some(Id::PING | Id::MULTI | Id::EXEC | Id::PUBLISH | Id::SPUBLISH | Id::SCRIPT),
                _,
            ) => return Ok(false),
            // These two belong to replication and resharding, so Sunstar has no rows for them.
            (None, _) if words[0] == b"REPLCONF" => return Ok(false),
            (None, _) if words[0] == b"RESTORE-ASKING" => return Err(Trouble::resharded()),
            (Some(Id::SELECT), &[selected]) => {
                self.selected = database(selected)?;
                return Ok(false);
            }
            (Some(Id::SET), &[key, value]) => self.set(key, value, None),
            (Some(Id::SET), &[key, value, b"PXAT", date]) => {
                self.set(key, value, Some(number(date)?));
            }
            (Some(Id::MSET), pairs) => {
                pairs.as_chunks().0.iter().for_each(|[key, value]| self.set(key, value, None));
            }
            (Some(Id::DEL | Id::UNLINK), keys) => {
                for key in keys {
                    self.note(here, key, Some(State::Absent));
                }
            }
            (Some(Id::MOVE), &[key, to, ..]) => {
                self.note(here, key, Some(State::Absent));
                self.note(database(to)?, key, None);
            }
            (Some(Id::COPY), &[_, key, ref options @ ..]) => {
                let to = options.windows(2).rfind(|pair| pair[0].eq_ignore_ascii_case(b"DB"));
                self.note(to.map_or(Ok(here), |pair| database(pair[1]))?, key, None);
            }
            (Some(Id::FLUSHDB), _) => {
                self.imported.find(here).into_iter().for_each(|it| self.flush(it));
            }
            (Some(Id::FLUSHALL), _) => self.imported.all().for_each(|it| self.flush(it)),
            (Some(Id::SWAPDB), &[one, other])
                if [database(one)?, database(other)?].map(|it| self.imported.find(it))
                    == [None; 2] => {}
            // The follower keeps track of libraries.
            (Some(Id::FUNCTION), _) => {}
            // A script that is replicated verbatim may write keys that it does not declare.
            (Some(Id::SWAPDB | Id::EVAL | Id::EVALSHA), _) => return Err(unfollowable()),
            _ => match &keys()?[..] {
                [] => return Err(unfollowable()),
                keys => keys.iter().for_each(|key| self.note(here, key, None)),
            },
        }
        Ok(true)
    }

    /// Adds a keyspace event. Even a key that was removed is read again, since the event of its return may be lost.
    pub(super) fn touch(&mut self, database: u64, key: &[u8], is_removal: bool) {
        self.bytes += key.len();
        if !is_removal || self.imported.find(database).is_some() {
            self.note(database, key, None);
        }
    }

    fn flush(&mut self, database: u8) {
        self.flushed.insert(database);
        self.keys.retain(|(own, _), _| *own != database);
    }

    fn set(&mut self, key: &[u8], value: &[u8], expiry_ms: Option<i64>) {
        let value = Value::String(value.to_vec());
        self.note(self.selected, key, Some(State::Present { value, expiry_ms }));
    }

    fn note(&mut self, database: u64, key: &[u8], state: Option<State>) {
        if let Some(database) = self.imported.find(database) {
            self.keys.insert((database, key.to_vec()), state);
        } else if state != Some(State::Absent) {
            self.skips.push(Skip { reason: Reason::Database(database), name: key.to_vec() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(stream: &str) -> Result<Changes, Trouble> {
        after_in(Databases(Some(0)), stream)
    }

    fn after_in(imported: Databases, stream: &str) -> Result<Changes, Trouble> {
        let mut changes = Changes::new(imported);
        for line in stream.split("; ") {
            let command: Vec<Vec<u8>> = line.split(' ').map(Into::into).collect();
            changes.add(&command, || Ok(command.get(1).cloned().into_iter().collect()))?;
        }
        Ok(changes)
    }

    #[test]
    fn the_last_change_of_a_key_counts() {
        let changes =
            after("SET z 0; FLUSHALL; MSET a 1 b 2; INCR a; DEL b; INCR c; SET c 3 PXAT 9")
                .unwrap();
        let present = State::Present { value: Value::String(b"3".into()), expiry_ms: Some(9) };
        assert_eq!(changes.flushed, [0].into());
        assert_eq!(
            changes.keys.into_values().collect::<Vec<_>>(),
            [None, Some(State::Absent), Some(present)]
        );
    }

    #[test]
    fn other_databases_matter_only_where_keys_cross_over() {
        let changes =
            after("SELECT 1; SET a 1; DEL b; MOVE c 0; COPY a d db 0; FLUSHDB; SWAPDB 1 2")
                .unwrap();
        assert!(changes.flushed.is_empty());
        assert_eq!(
            changes.keys.into_keys().collect::<Vec<_>>(),
            [(0, b"c".into()), (0, b"d".into())]
        );
        assert_eq!(changes.skips, [Skip { reason: Reason::Database(1), name: b"a".into() }]);
    }

    #[test]
    fn each_database_keeps_its_own_changes() {
        let stream = "SET a 0; SELECT 1; SET a 1; MOVE a 2; FLUSHDB; SET b 1; SELECT 16; SET c 1";
        let changes = after_in(Databases(None), stream).unwrap();
        assert_eq!(changes.flushed, [1].into());
        let keys = [(0, b"a".into()), (1, b"b".into()), (2, b"a".into())];
        assert_eq!(changes.keys.into_keys().collect::<Vec<_>>(), keys);
        assert_eq!(changes.skips, [Skip { reason: Reason::Database(16), name: b"c".into() }]);
    }

    #[test]
    fn a_write_to_unknown_keys_stops_the_import() {
        for stream in ["SWAPDB 1 0", "EVAL script 0", "KEYLESS", "RESTORE-ASKING a 0 payload"] {
            assert!(matches!(after(stream), Err(Trouble::Outrun(_))), "{stream}");
        }
    }
}
